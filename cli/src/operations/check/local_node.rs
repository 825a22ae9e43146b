//! Checks the local node's configuration, secrets and service, and diagnoses an outage.

use std::io::ErrorKind;
use std::net::UdpSocket;
use std::os::unix::net::UnixStream;

use node::config::{Config, KeystoreConfig, PasswordSource};
use node::keys::{Keyring, credential};
use status::{Code, Headline, Outlook, Severity, Status};

use super::finding::{Finding, LocalCode};
use super::report::Report;
use crate::Result;
use crate::local::machine::{Machine, PERMANENT_EXIT_CODES, systemctl};
use crate::local::user;
use crate::local::worker::Task;
use crate::operations::downgrade::{REINSTALL_ADVICE, is_data_too_new};
use crate::ui::Progress;

const FREE_BYTES_MIN: u64 = 256 << 20;
const FREE_INODES_MIN: u64 = 32;

/// The lowest safe value for each of the service's resource limits.
const SERVICE_LIMITS: [(&str, u64); 3] = [
    ("LimitMEMLOCK", 64 << 20),
    ("LimitNOFILE", 16_384),
    ("MemoryMax", 256 << 20),
];

/// Returns the node's status if it is running.
pub(crate) async fn check(report: &mut Report, machine: &Machine) -> Option<Status> {
    // `Progress` runs a thread that would remain root if this process became the node's user. That
    // doesn't happen here: only a child process and the thread for `open_secrets` switch users.
    let _progress = Progress::start("Checking this node");

    let is_config_valid = check_config(report, machine);

    // The check above has already reported a configuration that can't be loaded.
    let config = machine.config().ok()?;
    let status = machine.status().await.ok();
    if status.is_none() {
        report.set_headline(outage_headline());
    }
    if status.is_none() && machine.was_removed() {
        // Any other advice would be about keeping this node running.
        report.add(removed());
        return None;
    }

    // Decrypting key files is slow, so prefer to ask the node, which only decrypts changed ones.
    let node_opens_files = if status.is_some() {
        // Fetching the status has just built the same client, so this isn't expected to fail.
        let node = machine.admin_client().ok()?;
        node.can_open_key_files(&config.keystores).await == Ok(true)
    } else {
        false
    };
    // Only root can decrypt systemd credentials, so cache them before dropping privileges.
    credential::load(&config.keystores);
    let secrets = user::on_own_thread(|| open_secrets(&config, node_opens_files));

    if status.is_some() {
        report.record("this node is running", None);
    } else {
        let setup = if is_config_valid && secrets.is_ok() {
            NodeSetup::Verified
        } else {
            NodeSetup::Unverified
        };
        report.add(diagnose_outage(machine, &config, setup));
    }

    let unreadable = secrets.err().map(|error| {
        let diagnosis = "This node won't be able to sign after a restart";
        Finding::new(LocalCode::SecretsUnreadable, Severity::Later, diagnosis)
            .with_fix(error.to_string())
    });
    report.record(
        "the node can read its passwords, PINs and key files",
        unreadable,
    );

    if machine.is_service() {
        check_service(report);
    }
    status
}

/// Returns whether the configuration is valid, which includes that the data directory and the
/// rollback guard are on disks that would survive a power failure.
fn check_config(report: &mut Report, machine: &Machine) -> bool {
    let invalid_config = Task::CheckConfig
        .run::<()>(&machine.config_file)
        .err()
        .map(|error| {
            let diagnosis = "This node cannot start with its current configuration";
            Finding::new(LocalCode::ConfigInvalid, Severity::Later, diagnosis)
                .with_fix(error.to_string())
        });
    let is_config_valid = invalid_config.is_none();
    report.record(
        "the configuration is valid, and the disk is durable",
        invalid_config,
    );
    is_config_valid
}

/// Whether the node's configuration, passwords and PINs are known to work.
#[derive(Clone, Copy, Eq, PartialEq)]
pub(crate) enum NodeSetup {
    Verified,
    Unverified,
}

/// Explains why the node isn't responding.
///
/// A wrong setting or password can look like damaged data, so this advises replacing the node only
/// if the caller has verified its setup.
///
/// The causes that we can observe right now come first, because each has its own fix. The last exit
/// error is the fallback, since it says nothing about a node that is hung or was never created.
pub(crate) fn diagnose_outage(machine: &Machine, config: &Config, setup: NodeSetup) -> Finding {
    if machine.was_removed() {
        return removed();
    }
    if UnixStream::connect(config.admin_socket()).is_ok() {
        return unresponsive(machine);
    }
    if !machine.has_node() {
        return Finding::new(
            LocalCode::NoNode,
            Severity::Now,
            "No node is set up on this host",
        )
        .with_command(
            "To join an existing cluster, run `quorate invite` on a working node. To create a \
             cluster, run",
            "quorate setup",
        );
    }

    let ip = config.peers_listen.ip();
    if UdpSocket::bind((ip, 0)).is_err_and(|error| error.kind() == ErrorKind::AddrNotAvailable) {
        let diagnosis = format!("This host no longer has the node's address, {ip}");
        return Finding::cluster(Code::NewAddress, Severity::Now, diagnosis).with_command(
            "If the network is up and the address has changed, run",
            "quorate setup",
        );
    }

    let error = machine.last_exit_error();
    let reason = error.message;
    if is_data_too_new(&reason) {
        return downgraded(machine, &reason);
    }
    if !PERMANENT_EXIT_CODES.contains(&error.exit) || setup == NodeSetup::Unverified {
        return stopped(machine, config, &reason);
    }
    let diagnosis = format!("This node cannot start: {reason}");
    Finding::new(LocalCode::NodeDamaged, Severity::Now, diagnosis).with_command(
        "If no node can start, shut down all the others permanently, then run `quorate recover \
         --backup FILE` on one host only.\n\
         Otherwise, replace this node, on the same host or a new one. On a working node, run",
        "quorate invite",
    )
}

pub(crate) fn outage_headline() -> Headline {
    Headline::new(
        Outlook::Bad,
        "this node is down",
        "the other nodes may still be signing. Run `quorate status` on one of them, or on the \
         baker host",
    )
}

fn removed() -> Finding {
    let diagnosis = "This node was removed from its cluster and cannot rejoin it";
    Finding::cluster(Code::Removed, Severity::Now, diagnosis).with_command(
        "To delete the node and its secret keys from this host, run",
        "quorate erase",
    )
}

fn unresponsive(machine: &Machine) -> Finding {
    let fix = "Its disk may have stalled, or it may need a restart after an upgrade. If this \
               persists, check `dmesg` and restart the node";
    let finding = Finding::new(
        LocalCode::NodeUnresponsive,
        Severity::Now,
        "This node is running but not responding",
    );
    if machine.is_service() {
        finding.with_command(fix, "systemctl restart quorate")
    } else {
        finding.with_fix(format!("{fix}."))
    }
}

fn downgraded(machine: &Machine, reason: &str) -> Finding {
    let diagnosis = format!("This node stopped at data from a newer version: {reason}");
    Finding::new(LocalCode::NodeDowngraded, Severity::Now, diagnosis).with_command(
        format!("{REINSTALL_ADVICE}\nAfter reinstalling, run"),
        start_command(machine),
    )
}

fn start_command(machine: &Machine) -> &'static str {
    if machine.is_service() {
        "systemctl reset-failed quorate; systemctl start quorate"
    } else {
        "quorate node"
    }
}

fn stopped(machine: &Machine, config: &Config, reason: &str) -> Finding {
    let mut diagnosis = "This node is not running".to_owned();
    if machine.is_service()
        && let Some(time) = service_property("ExecMainExitTimestamp")
    {
        diagnosis.push_str(&format!(" (since {time})"));
    }

    let fix = match rustix::fs::statvfs(&config.data_dir) {
        Ok(disk) if disk.f_bavail.saturating_mul(disk.f_frsize) < FREE_BYTES_MIN => {
            "Its disk is full. Free up some space, then run"
        }
        Ok(disk) if disk.f_files > 0 && disk.f_favail < FREE_INODES_MIN => {
            "Its disk has no inodes left; see `df -i`. Delete files that don't belong to \
             Quorate, then run"
        }
        Ok(_) | Err(_) => "To start it, run",
    };
    Finding::new(
        LocalCode::NodeStopped,
        Severity::Now,
        format!("{diagnosis}: {reason}"),
    )
    .with_command(fix, start_command(machine))
}

/// Reads the secrets as the node would at startup. This drops the calling thread's privileges.
fn open_secrets(config: &Config, node_opens_files: bool) -> Result<()> {
    user::become_owner(config)?;

    for keystore in &config.keystores {
        match (keystore, keystore.secret()) {
            // We can't see the service's environment.
            (_, None | Some(PasswordSource::Variable(_))) => {}
            // The node's answer counts only for a password file. It sees a systemd credential as it
            // was when the service started, which may not be what the next start provides.
            (KeystoreConfig::File { .. }, Some(PasswordSource::File(_))) if node_opens_files => {}
            (KeystoreConfig::File { dir, .. }, Some(secret)) if dir.exists() => {
                secret.read()?;
                Keyring::load(std::slice::from_ref(keystore))?;
            }
            // There are no key files to decrypt, so check only that the secret is readable.
            (_, Some(secret)) => drop(secret.read()?),
        }
    }
    Ok(())
}

fn check_service(report: &mut Report) {
    let no_restart = Finding::new(
        LocalCode::NodeDisabled,
        Severity::Later,
        "This node won't start after a reboot",
    );
    report.record(
        "the node starts at boot",
        if_disabled("quorate", no_restart),
    );

    let no_backups = Finding::new(
        LocalCode::BackupTimerDisabled,
        Severity::Little,
        "Automatic backups are disabled on this node",
    );
    report.record(
        "the backup timer is enabled",
        if_disabled("quorate-backup.timer", no_backups),
    );

    let low_limits = SERVICE_LIMITS
        .into_iter()
        .filter_map(|(limit, minimum)| low_limit(limit, minimum));
    report.record(
        "the service's memory and file limits are sufficient",
        low_limits,
    );
}

fn if_disabled(unit: &str, finding: Finding) -> Option<Finding> {
    if systemctl(&format!("is-enabled {unit}")).is_ok() {
        return None;
    }
    Some(finding.with_command("Run", format!("systemctl enable --now {unit}")))
}

fn low_limit(limit: &str, minimum: u64) -> Option<Finding> {
    let value: u64 = service_property(limit)?.parse().ok()?;
    if value >= minimum {
        return None;
    }

    let diagnosis = format!("This node may stop under load, because {limit} is too low");
    Some(
        Finding::new(LocalCode::ServiceLimit, Severity::Later, diagnosis).with_command(
            format!("Set {limit}={minimum} or more with"),
            "systemctl edit quorate; systemctl restart quorate",
        ),
    )
}

fn service_property(name: &str) -> Option<String> {
    systemctl(&format!("show --value -p {name} quorate"))
        .ok()
        .filter(|value| !value.is_empty())
}
