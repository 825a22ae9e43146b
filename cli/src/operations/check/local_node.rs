//! The checks of this machine. They need no running node.

use std::io::ErrorKind;
use std::net::UdpSocket;
use std::os::unix::net::UnixStream;

use node::config::{Config, KeystoreConfig, PasswordSource};
use node::exit::ExitError;
use node::keys::{Keyring, credential};
use status::{Cost, Problem, Status};

use super::findings::{Findings, found};
use crate::Result;
use crate::local::machine::{Machine, NEVER_RETURNS, systemctl};
use crate::local::user;
use crate::local::worker::Task;

/// Returns the status of the node, if it runs.
pub(crate) async fn check(findings: &mut Findings, machine: &Machine) -> Option<Status> {
    let invalid = Task::CheckConfig.run::<()>(&machine.file).err();
    let is_valid = invalid.is_none();
    let invalid = invalid
        .map(|error| found(Cost::Later, "This node cannot start as it is set up").next(error.what));
    findings.add(
        "the configuration is valid, and the disk keeps what is written",
        invalid,
    );
    let config = machine.config().ok()?;
    let status = machine.status().await;
    if let Some(problem) = status.is_err().then(|| retired(machine)).flatten() {
        // Any other advice would keep this node going.
        findings.add("", [problem]);
        return None;
    }

    // The node decrypts only the files that have changed.
    let is_proven =
        status.is_ok() && machine.node().ok()?.files_open(&config.keystores).await == Ok(true);
    credential::load(&config.keystores);
    let unreadable = user::on_own_thread(|| open_secrets(&config, is_proven)).err();
    let is_set_up = is_valid && unreadable.is_none();
    findings.add(
        "this node runs",
        status
            .as_ref()
            .err()
            .map(|error| off(machine, &config, error, is_set_up)),
    );
    let unreadable = unreadable
        .map(|error| found(Cost::Later, "After a restart, this node cannot sign").next(error.what));
    findings.add(
        "the node can read its passwords, PINs and key files",
        unreadable,
    );
    if machine.is_service() {
        service(findings);
    }
    status.ok()
}

/// Says what to do with a machine whose node was removed from its cluster.
fn retired(machine: &Machine) -> Option<Problem> {
    let problem = found(
        Cost::Now,
        "This node was removed from its cluster, and can never return",
    );
    let next = "To delete it and its secret keys from this machine, run";
    machine
        .was_removed()
        .then(|| problem.run(next, "quorate erase"))
}

/// Finds out why the node does not answer. Unless it `is_set_up` correctly, that may be why it has ended.
fn off(machine: &Machine, config: &Config, error: &ExitError, is_set_up: bool) -> Problem {
    let problem = |what: String| found(Cost::Now, what);
    if UnixStream::connect(config.admin_socket()).is_ok() {
        let restart = if machine.is_service() {
            "with `systemctl restart quorate`"
        } else {
            "its process"
        };
        let next = format!(
            "If this stays, read `dmesg`, and restart {restart}.\nThe request has failed with: {error}"
        );
        return problem("This node runs, but does not answer".to_owned()).next(next);
    }
    if !machine.has_node() {
        let next = "If you have a cluster, run `quorate invite` on a node that works. If this is your first machine, run";
        return problem("This machine has no node".to_owned()).run(next, "quorate setup");
    }
    let old = config.peers_listen.ip();
    if UdpSocket::bind((old, 0)).is_err_and(|error| error.kind() == ErrorKind::AddrNotAvailable) {
        let what = format!("This machine has a new address, and its node still waits for {old}");
        return problem(what).run("If the network is up, run", "quorate setup");
    }
    let (why, exit) = machine.why_off();
    if is_set_up && NEVER_RETURNS.contains(&exit) {
        let next = "If no node can start, switch all others off permanently, then run `quorate recover --backup FILE` on one machine only.\n\
                    Otherwise, replace it with this or another machine. On a node that works, run";
        return problem(format!("This node cannot start: {why}")).run(next, "quorate invite");
    }
    let (since, start) = match machine.is_service() {
        true => (
            systemctl("show --value -p ExecMainExitTimestamp quorate").ok(),
            "systemctl reset-failed quorate; systemctl start quorate",
        ),
        false => (None, "quorate node"),
    };
    let since = since
        .filter(|time| !time.is_empty())
        .map(|time| format!(" since {time}"))
        .unwrap_or_default();
    let next = match rustix::fs::statvfs(&config.data_dir) {
        Ok(disk) if disk.f_bavail.saturating_mul(disk.f_frsize) < 1 << 28 => {
            "Its disk is full. Make room, then run"
        }
        Ok(disk) if disk.f_files > 0 && disk.f_favail < 32 => {
            "Its disk has no inodes left; see `df -i`. Delete files of other programs, then run"
        }
        Ok(_) | Err(_) => "To start it, run",
    };
    problem(format!("This node is off{since}: {why}")).run(next, start)
}

fn open_secrets(config: &Config, is_proven: bool) -> Result<()> {
    user::become_owner(config)?;
    for keystore in &config.keystores {
        match (keystore, keystore.secret()) {
            // Only the service has its variables.
            (_, None | Some(PasswordSource::Variable(_))) => {}
            (KeystoreConfig::File { .. }, Some(PasswordSource::File(_))) if is_proven => {}
            (KeystoreConfig::File { dir, .. }, Some(secret)) if dir.exists() => {
                secret.read()?;
                Keyring::load(std::slice::from_ref(keystore))?;
            }
            (_, Some(secret)) => drop(secret.read()?),
        }
    }
    Ok(())
}

fn service(findings: &mut Findings) {
    for (fine, cost, unit, effect) in [
        (
            "the node starts with the machine",
            Cost::Later,
            "quorate",
            "This node stays off after a reboot",
        ),
        (
            "a timer makes backups",
            Cost::Little,
            "quorate-backup.timer",
            "This node makes no backups",
        ),
    ] {
        let off = systemctl(&format!("is-enabled {unit}")).err();
        findings.add(
            fine,
            off.map(|_| found(cost, effect).run("Run", format!("systemctl enable --now {unit}"))),
        );
    }
    let limits = [
        ("LimitMEMLOCK", 64 << 20),
        ("LimitNOFILE", 16_384),
        ("MemoryMax", 256 << 20),
    ];
    let low = limits.into_iter().filter_map(|(limit, least)| {
        let value: u64 = systemctl(&format!("show --value -p {limit} quorate"))
            .ok()?
            .parse()
            .ok()?;
        let problem = found(Cost::Later, "This node may stop under load");
        (value < least).then(|| {
            problem.run(
                format!("Set {limit}={least} or more, with"),
                "systemctl edit quorate; systemctl restart quorate",
            )
        })
    });
    findings.add("the service has enough memory and files", low);
}
