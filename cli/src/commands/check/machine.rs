//! The checks of this machine. They need no running node.

use std::panic::resume_unwind;
use std::{fs, thread};

use node::admin::Status;
use node::config::{Config, KeystoreConfig, PasswordSource};
use node::exit::ExitError;
use node::keys::{Keyring, credential};

use super::findings::{Cost, Findings};
use crate::local::machine::{Machine, run, systemctl};
use crate::local::user;

/// Returns the status of the node, if it runs.
pub(super) async fn look(findings: &mut Findings, machine: &Machine) -> Option<Status> {
    let no_start = |error: ExitError| format!("This node cannot start as it is set up:\n{error}");
    let invalid = run(&mut machine.quorate("config check")).err().map(no_start);
    findings.add("the configuration is valid, and the disk keeps what is written", Cost::RewardsLater, invalid);
    let config = machine.config().ok()?;
    let status = machine.status().await;
    findings.add("this node runs", Cost::RewardsNow, status.as_ref().err().map(|error| off(machine, &config, error)));

    credential::load(&config.keystores);
    // Only this thread becomes the user of the node.
    let opened = thread::scope(|scope| scope.spawn(|| open_secrets(&config)).join());
    let unreadable = opened.unwrap_or_else(|panic| resume_unwind(panic)).err();
    let unreadable = unreadable.map(|error| format!("After a restart, this node cannot sign:\n{error}"));
    findings.add("the node can read its passwords, PINs and key files", Cost::RewardsLater, unreadable);
    if machine.is_service() {
        service(findings);
    }
    status.ok()
}

fn off(machine: &Machine, config: &Config, error: &ExitError) -> String {
    if !error.what.starts_with("no node runs") {
        return error.what.clone();
    }
    if !machine.has_node() {
        return "This machine has no node. If it is your first, run `quorate setup`.\nOtherwise run `quorate invite` on a node that works.".to_owned();
    }
    let (since, start) = match machine.is_service() {
        true => (
            systemctl("show --value -p ExecMainExitTimestamp quorate").ok(),
            "systemctl reset-failed quorate; systemctl start quorate",
        ),
        false => (None, "quorate node"),
    };
    let since = since.filter(|time| !time.is_empty()).map(|time| format!(" since {time}")).unwrap_or_default();
    let why = machine.why_off();
    if why.contains("quorate init --again") || why.contains("leave it stopped") {
        return format!(
            "This node cannot start: {why}\nTo replace it with this or another machine, run on a node that works:\n  quorate invite\nIf no node can start, switch all others off permanently, then run on one machine only:\n  quorate setup --backup FILE"
        );
    }
    let is_full =
        rustix::fs::statvfs(&config.data_dir).is_ok_and(|disk| disk.f_bavail.saturating_mul(disk.f_frsize) < 1 << 28);
    let next = match is_full {
        true => "Its disk is full. Make room, then run",
        false if why.contains("No space left") || why.contains("is full") => "Now it has room. Run",
        false => "To start it, run",
    };
    format!("This node is off{since}: {why}.\n{next}:\n  {start}")
}

fn open_secrets(config: &Config) -> Result<(), ExitError> {
    user::become_owner(config)?;
    for keystore in &config.keystores {
        match (keystore, keystore.secret()) {
            // Only the service has its variables.
            (_, None | Some(PasswordSource::Variable(_))) => {}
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
        ("the node starts with the machine", Cost::RewardsLater, "quorate", "This node stays off after a reboot"),
        ("a timer makes backups", Cost::Little, "quorate-backup.timer", "This node makes no backups"),
    ] {
        let off = systemctl(&format!("is-enabled {unit}")).err();
        findings.add(fine, cost, off.map(|_| format!("{effect}. Run:\n  systemctl enable --now {unit}")));
    }
    let limits = [("LimitMEMLOCK", 64 << 20), ("LimitNOFILE", 16_384), ("MemoryMax", 256 << 20)];
    let low = limits.into_iter().filter_map(|(limit, least)| {
        let value: u64 = systemctl(&format!("show --value -p {limit} quorate")).ok()?.parse().ok()?;
        (value < least).then(|| format!("This node may stop under load. Set {limit}={least} or more, with:\n  systemctl edit quorate; systemctl restart quorate"))
    });
    findings.add("the service has enough memory and files", Cost::RewardsLater, low);
    let processes = fs::read_dir("/proc").into_iter().flatten().flatten();
    let mut signers = processes.filter_map(|process| {
        let name = fs::read_to_string(process.path().join("comm")).ok()?;
        let name = ["octez-signer", "tezos-signer", "signatory"].into_iter().find(|signer| *signer == name.trim())?;
        Some(format!("{name} runs on this machine. If it signs with your key, you get slashed. Run:\n  systemctl disable --now {name}"))
    });
    findings.add("no other signer runs on this machine", Cost::Stake, signers.next());
}
