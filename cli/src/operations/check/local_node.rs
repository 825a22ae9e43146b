//! Checks the local node's configuration, files, secrets and service.

use node::config::{Config, PasswordSource};
use node::keys::{Keyring, credential};
use status::{Severity, Status};

use super::finding::{Finding, LocalCode};
use super::report::Report;
use super::{outage, restart};
use crate::Result;
use crate::local::machine::{Machine, service_property, systemctl};
use crate::local::user;
use crate::local::worker::Task;
use crate::ui::Progress;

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

    check_config(report, machine);

    // The check above has already reported a configuration that can't be loaded.
    let config = machine.config().ok()?;
    let mut status = machine.status().await.ok();
    if status
        .as_ref()
        .is_some_and(Status::is_from_supported_version)
    {
        check_files(report, machine).await;
        status = machine.status().await.ok();
    }
    if status.is_none() {
        report.set_headline(outage::headline());
    }
    if status.is_none() && machine.was_removed() {
        // Any other advice would be about keeping this node running.
        report.add(outage::removed());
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
        report.extend(restart::pending(machine));
    } else {
        report.add(outage::diagnose(machine, &config));
    }

    let unreadable = secrets.err().map(|error| {
        let diagnosis = if status.is_some() {
            "This node won't be able to sign after a restart"
        } else {
            "This node can't read its secrets, so fix that before you start it"
        };
        Finding::new(LocalCode::SecretsUnreadable, Severity::Later, diagnosis)
            .with_fix(error.to_string())
    });
    report.record(
        "the node can read its passwords, PINs and key files",
        unreadable,
    );

    // The fixes for the service's settings would start the node.
    let must_stay_stopped = status.is_none() && machine.warning_before_start().is_some();
    if machine.is_service() && !must_stay_stopped {
        check_service(report);
    }
    status
}

/// Has the running node repeat its startup checks. It reports any damage in its problem list.
async fn check_files(report: &mut Report, machine: &Machine) {
    let is_intact = async { machine.admin_client()?.check_files().await };
    match is_intact.await {
        Ok(true) => report.record("the node's files are intact", None),
        Ok(false) => {}
        Err(_) => {
            let diagnosis = "The node did not finish checking its files";
            let finding = Finding::new(LocalCode::NotInspected, Severity::Later, diagnosis);
            report.add(finding.with_command("Its disk may be slow or failing. Run", "dmesg"));
        }
    }
}

/// Checks that the configuration is valid, which includes that the data directory and the
/// rollback guard are on disks that would survive a power failure.
fn check_config(report: &mut Report, machine: &Machine) {
    let invalid_config = Task::CheckConfig
        .run::<()>(&machine.config_file)
        .err()
        .map(|error| {
            let diagnosis = "This node cannot start with its current configuration";
            Finding::new(LocalCode::ConfigInvalid, Severity::Later, diagnosis)
                .with_fix(error.to_string())
        });
    report.record(
        "the configuration is valid, and the disk is durable",
        invalid_config,
    );
}

/// Reads the secrets as the node would at startup. This drops the calling thread's privileges.
fn open_secrets(config: &Config, node_opens_files: bool) -> Result<()> {
    user::become_owner(config)?;

    for keystore in &config.keystores {
        match (keystore.key_files(), keystore.secret()) {
            // We can't see the service's environment.
            (_, None | Some(PasswordSource::Variable(_))) => {}
            // The node's answer counts only for a password file. It sees a systemd credential as it
            // was when the service started, which may not be what the next start provides.
            (Some(_), Some(PasswordSource::File(_))) if node_opens_files => {}
            (Some((dir, _)), Some(secret)) if dir.exists() => {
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
