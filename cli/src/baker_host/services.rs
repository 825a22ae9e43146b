//! Runs HAProxy and the follower, as systemd units where possible.
//!
//! The follower is `quorate connect --follow`, which updates HAProxy when the nodes change. Each
//! cluster has its own HAProxy, whose files and unit a `ConnectionSlot` names.

use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use node::exit::ExitError;
use rustix::process::{Pid, Signal, kill_process};
use tezos::sanitize::shell_quote;

use super::slot::{ConnectionSlot, unit_file, write};
use super::{haproxy_unit, reload};
use crate::Result;
use crate::local::machine::{Machine, systemctl};
use crate::local::process::Process;
use crate::local::shell_command::run;
use crate::local::systemd::{Unit, has_systemd};

pub(crate) const HAPROXY: &str = "/usr/sbin/haproxy";
pub(crate) const FOLLOWER_UNIT: &str = "quorate-follow.service";
const FOLLOWER_PID_FILE: &str = "follow.pid";

pub(crate) fn uses_systemd(machine: &Machine) -> bool {
    machine.uses_standard_paths() && has_systemd()
}

pub(super) fn validate(config: &Path) -> Result<()> {
    const OTHERS_READ: u32 = 0o004;

    let Err(error) = run(Command::new(HAPROXY).args(["-c", "-f"]).arg(config)) else {
        return Ok(());
    };

    // HAProxy quotes a mistyped word, which could be a password.
    let is_private = config
        .metadata()
        .is_ok_and(|file| file.mode() & OTHERS_READ == 0);
    let details = if is_private {
        format!(
            "Its message could quote that private file. To see it, run `{HAPROXY} -c -f {}`.",
            shell_quote(config)
        )
    } else {
        error.to_string()
    };
    Err(ExitError::failed(format!(
        "HAProxy cannot start or reload with {}:\n{details}",
        config.display()
    )))
}

/// Explains how to find out why HAProxy has failed to load a valid file.
pub(crate) fn how_to_diagnose(machine: &Machine, slot: &ConnectionSlot) -> String {
    if uses_systemd(machine) {
        return format!("to see why, run `journalctl -u {}`", slot.unit_name());
    }

    // The daemon has no log. With `-dR`, a second instance can't take a share of its connections.
    format!(
        "to see why, run `{HAPROXY} -dR -f {}`, and ignore that its own ports are in use",
        shell_quote(slot.haproxy_file("cfg.failed"))
    )
}

/// Starts a load balancer, or reloads it if it is running.
pub(crate) fn start_haproxy(machine: &Machine, slot: &ConnectionSlot) -> Result<()> {
    reload::record(slot, || {
        check_can_reload(machine, slot)?;
        let advice = how_to_diagnose(machine, slot);
        reload::confirm(haproxy_master(machine, slot), &advice, || {
            start_or_reload(machine, slot)
        })
    })
}

fn start_or_reload(machine: &Machine, slot: &ConnectionSlot) -> Result<()> {
    if !uses_systemd(machine) {
        return start_daemon(slot);
    }

    haproxy_unit::install(slot)?;
    enable(&slot.unit_name(), "reload-or-restart")
}

/// Makes a running HAProxy load its configuration, and waits until it has. A unit is never
/// restarted, and one that the operator has stopped stays stopped.
pub(crate) fn reload_haproxy(machine: &Machine, slot: &ConnectionSlot) -> Result<()> {
    let master = haproxy_master(machine, slot);
    let advice = how_to_diagnose(machine, slot);
    if !uses_systemd(machine) {
        return reload::confirm(master, &advice, || start_daemon(slot));
    }

    // It will read the file when it starts. Until then, nothing disproves an earlier failure.
    let unit = slot.unit_name();
    if master.is_none() && matches!(Unit::system(&unit).is_active(), Ok(false)) {
        return reload::last_outcome(slot);
    }
    reload::confirm(master, &advice, || {
        systemctl(&format!("reload {unit}")).map(drop)
    })
}

/// Checks that a reload would succeed, as far as that is possible without trying it.
pub(crate) fn check_can_reload(machine: &Machine, slot: &ConnectionSlot) -> Result<()> {
    validate(&slot.haproxy_file("cfg"))?;
    match haproxy_master(machine, slot).zip(slot.our_config()) {
        Some((master, config)) => reload::check_ports(master, &config),
        None => Ok(()),
    }
}

fn haproxy_master(machine: &Machine, slot: &ConnectionSlot) -> Option<Process> {
    if !uses_systemd(machine) {
        return haproxy_daemon(slot);
    }

    let pid = systemctl(&format!("show --value -p MainPID {}", slot.unit_name())).ok()?;
    pid.parse().ok().filter(|pid| *pid != 0).map(Process::new)
}

/// Returns whether we have ever started a load balancer for this slot.
pub(super) fn was_started(slot: &ConnectionSlot) -> bool {
    slot.haproxy_file("pid").exists() || unit_file(&slot.unit_name()).exists()
}

/// Finds a load balancer that was started without systemd.
pub(crate) fn haproxy_daemon(slot: &ConnectionSlot) -> Option<Process> {
    let pid_file = slot.haproxy_file("pid");
    Process::from_pid_file(&pid_file, &pid_file.to_string_lossy())
}

fn start_daemon(slot: &ConnectionSlot) -> Result<()> {
    let config = slot.haproxy_file("cfg");
    let pid_file = slot.haproxy_file("pid");

    // Without `-n`, HAProxy allocates memory for as many connections as it can open files.
    let mut haproxy = Command::new(HAPROXY);
    haproxy
        .args(["-W", "-D", "-n", "1000", "-f"])
        .arg(&config)
        .arg("-p")
        .arg(&pid_file);

    if let Some(running) = haproxy_daemon(slot) {
        // A master process hands its listening sockets to the new worker, so that no connection is
        // lost.
        if running.argv().iter().any(|word| word == "-W")
            && let Some(master) = running.pid.try_into().ok().and_then(Pid::from_raw)
        {
            return kill_process(master, Signal::USR2).map_err(|error| {
                ExitError::io(format!("cannot reload HAProxy (process {master}): {error}"))
            });
        }
        // Without a master, a new process has to take over.
        haproxy.args(["-sf", &running.pid.to_string()]);
    }

    let status = haproxy.stdout(Stdio::null()).stderr(Stdio::null()).status();
    if !status.is_ok_and(|status| status.success()) {
        return Err(ExitError::failed(format!(
            "HAProxy failed to start; to see why, run `{HAPROXY} -f {}`",
            config.display()
        )));
    }
    Ok(())
}

/// Brings the units up to date after a package upgrade. The restarted follower then updates the
/// configurations.
pub(crate) fn update_units(machine: &Machine) -> Result<()> {
    if !uses_systemd(machine) {
        return Ok(());
    }

    // One failure must not keep the other units from being updated.
    let mut results = Vec::from_iter(
        ConnectionSlot::used(machine)
            .iter()
            .map(haproxy_unit::update),
    );
    results.push(start_follower());
    results.into_iter().collect()
}

pub(crate) fn is_follower_masked() -> bool {
    unit_file(FOLLOWER_UNIT).is_symlink()
}

/// Installs and restarts the follower's unit, unless the operator has masked it.
pub(crate) fn start_follower() -> Result<()> {
    if is_follower_masked() {
        return Ok(());
    }

    let program = installed_program()?;
    if !program.ancestors().all(is_protected) {
        return Err(ExitError::failed(format!(
            "{FOLLOWER_UNIT} was not installed, because it would run {} as root, and other users \
             can write to that path.\n\
             Install the package, or copy the program to /usr/local/bin, and run `quorate \
             connect` again.",
            program.display()
        )));
    }

    // Unlike HAProxy's unit, this one is always rewritten, because it contains this program's path,
    // which can change. Operators customize it with `systemctl edit` instead.
    let template = include_str!("../../../deploy/quorate-follow.service");
    write(
        &unit_file(FOLLOWER_UNIT),
        &template.replace("/usr/bin/quorate", &program.to_string_lossy()),
    )?;
    enable(FOLLOWER_UNIT, "restart")
}

/// Returns the path at which this program is installed.
fn installed_program() -> Result<PathBuf> {
    let path = std::env::current_exe()
        .map_err(|error| ExitError::io(format!("cannot find the quorate executable: {error}")))?;
    // Linux adds this suffix if an upgrade replaces the executable while we wait at a prompt.
    let replaced = path
        .to_str()
        .and_then(|path| path.strip_suffix(" (deleted)"))
        .map(PathBuf::from);
    Ok(replaced.unwrap_or(path))
}

/// Returns whether only root and its group can write to a path. Rejecting world-writable
/// directories also rules out those that a reboot empties, such as `/tmp`.
fn is_protected(path: &Path) -> bool {
    const GROUP_WRITE: u32 = 0o020;
    const OTHERS_WRITE: u32 = 0o002;

    let Ok(metadata) = path.metadata() else {
        return false;
    };
    let forbidden = if metadata.gid() == 0 {
        OTHERS_WRITE
    } else {
        GROUP_WRITE | OTHERS_WRITE
    };
    metadata.uid() == 0 && metadata.mode() & forbidden == 0
}

/// Lets other commands find this process with [`is_follower_running`].
pub(crate) fn register_follower(machine: &Machine) -> Result<()> {
    write(
        &machine.path_in_config_dir(FOLLOWER_PID_FILE),
        &format!("{}\n", std::process::id()),
    )
}

pub(crate) fn is_follower_running(machine: &Machine) -> bool {
    Process::from_pid_file(&machine.path_in_config_dir(FOLLOWER_PID_FILE), "--follow").is_some()
}

fn enable(unit: &str, start_verb: &str) -> Result<()> {
    // This also makes systemd reload its unit files.
    systemctl(&format!("enable {unit}"))?;
    systemctl(&format!("{start_verb} {unit}")).map(drop)
}

/// Explains how to make this host forget the slot's cluster.
pub(crate) fn how_to_disconnect(slot: &ConnectionSlot, machine: &Machine) -> String {
    let mut commands = vec![format!(
        "`rm -f {}* {} {}`",
        shell_quote(slot.haproxy_file("cfg")),
        shell_quote(slot.record_file()),
        shell_quote(slot.additions_file())
    )];
    if uses_systemd(machine) {
        commands.push(format!("`systemctl disable --now {}`", slot.unit_name()));
    } else if let Some(daemon) = haproxy_daemon(slot) {
        commands.push(format!("`kill {}`", daemon.pid));
    }
    format!(
        "If you have retired that cluster, disconnect it with {}.",
        commands.join(" and ")
    )
}

#[cfg(test)]
mod tests {
    use std::{env, fs};

    use super::*;

    #[test]
    fn the_installed_path_survives_an_upgrade() {
        const LINK: &str = "QUORATE_TEST_EXECUTABLE_LINK";

        if let Some(link) = env::var_os(LINK) {
            fs::remove_file(&link).unwrap();
            assert_eq!(installed_program().unwrap(), PathBuf::from(link));
            return;
        }

        // Run this test again through a hard link, which it can safely remove.
        let executable = env::current_exe().unwrap();
        let dir = tempfile::tempdir_in(executable.parent().unwrap()).unwrap();
        let link = dir.path().join("quorate");
        fs::hard_link(&executable, &link).unwrap();
        let output = Command::new(&link)
            .arg("the_installed_path_survives_an_upgrade")
            .env(LINK, &link)
            .output()
            .unwrap();
        assert!(output.status.success() && !link.exists(), "{output:?}");
    }
}
