//! Explains why the local node isn't responding, with one piece of advice for each cause.

use std::os::unix::net::UnixStream;

use node::config::Config;
use node::exit::{Cause, Exit, ExitError};
use node::own_address::is_own;
use raft_store::data_dir::REPLACE_ADVICE;
use status::phrasing::{MISSING_ADDRESS_ADVICE, REINSTALL_ADVICE};
use status::{Code, Headline, Outlook, Severity, manual};
use tezos::sanitize::shell_quote;

use super::finding::{Finding, LocalCode};
use crate::local::machine::{Machine, service_property};
use crate::local::worker::Task;

const FREE_BYTES_MIN: u64 = 256 << 20;
const FREE_INODES_MIN: u64 = 32;

/// The causes that we can observe right now come first, because each has its own fix. The last exit
/// error is the fallback, since it says nothing about a node that is hung or was never created.
pub(crate) fn diagnose(machine: &Machine, config: &Config) -> Finding {
    if machine.was_removed() {
        return removed();
    }
    if UnixStream::connect(config.admin_socket()).is_ok() {
        return unresponsive(machine);
    }
    if !machine.has_node() {
        return no_node(config);
    }

    let ip = config.peers_listen.ip();
    if matches!(is_own(ip), Ok(false)) {
        let diagnosis = format!("This host no longer has the node's address, {ip}");
        return Finding::cluster(Code::NewAddress, Severity::Now, diagnosis)
            .with_command(format!("{MISSING_ADDRESS_ADVICE}, run"), "quorate setup");
    }

    let inspected = Task::InspectData.run(&machine.config_file);
    let logged = machine.last_exit_error();
    let error = match inspected {
        Ok(()) if logged.cause == Cause::DataDamaged => return possibly_restored(machine),
        Ok(()) => logged,
        Err(found) if found.cause == Cause::Other && logged.cause == Cause::DataDamaged => {
            return not_inspected(&found);
        }
        // The log can be outdated, so it counts only if it has the more specific cause.
        Err(found) if found.cause == Cause::Other && logged.cause != Cause::Other => logged,
        Err(found) => found,
    };
    match error.cause {
        Cause::DataDamaged | Cause::Distrusted => damaged(&error.message),
        Cause::Removed => removed(),
        Cause::HistoryLost => lost_history(config),
        Cause::NewerFormat => downgraded(machine, &error.message),
        Cause::Other => stopped(machine, config, &error),
    }
}

pub(crate) fn headline() -> Headline {
    Headline::new(
        Outlook::Bad,
        "this node is down",
        "the other nodes may still be signing. Run `quorate status` on one of them, or on the \
         baker host",
    )
}

pub(super) fn removed() -> Finding {
    let diagnosis = "This node was removed from its cluster and cannot rejoin it";
    Finding::cluster(Code::Removed, Severity::Now, diagnosis).with_command(
        "To delete the node and its secret keys from this host, run",
        "quorate erase",
    )
}

/// Highlights no command, because the wrong one would create a second cluster.
fn no_node(config: &Config) -> Finding {
    let fix = format!(
        "If this host had a node, check that the disk with {} is mounted. To join an existing \
         cluster, run `quorate invite` on a working node. Run `quorate setup` only if you have no \
         cluster yet.",
        config.data_dir.display()
    );
    Finding::new(
        LocalCode::NoNode,
        Severity::Now,
        "No node is set up on this host",
    )
    .with_fix(fix)
}

fn damaged(reason: &str) -> Finding {
    let diagnosis = format!("This node cannot start: {reason}");
    Finding::new(LocalCode::NodeDamaged, Severity::Now, diagnosis).with_command(
        "Never restore its data directory, because that can lead to double signing.\n\
         If too few nodes can start to form a quorum, shut down the damaged ones permanently. Then \
         run `quorate recover` on one intact node or, if there is none, `quorate recover --backup \
         FILE` in a terminal on one host only.\n\
         Otherwise, replace this node, on the same host or a new one. On a working node, run",
        "quorate invite",
    )
}

/// An older copy of the whole directory passes every check, and only the operator knows the truth.
fn possibly_restored(machine: &Machine) -> Finding {
    let diagnosis = "This node stopped because of damaged data, but its files now look intact";
    let fix = format!(
        "If you restored them from a backup or snapshot, do not start the node, because it could \
         double sign. In that case, or if it stops again, {REPLACE_ADVICE}.\n\
         If you only moved its own files back, start it with `{}`.",
        start_command(machine)
    );
    Finding::new(LocalCode::NodeStopped, Severity::Now, diagnosis).with_fix(fix)
}

fn not_inspected(error: &ExitError) -> Finding {
    let diagnosis =
        format!("This node stopped because of damaged data, which cannot be inspected: {error}");
    Finding::new(LocalCode::NodeStopped, Severity::Now, diagnosis).with_command(
        "Fix that without starting the node, and then run",
        "quorate check",
    )
}

fn lost_history(config: &Config) -> Finding {
    let diagnosis = "This node stopped because the other nodes have lost committed log entries. \
                     They may have double signed, and undone operator commands such as `key disable`";
    Finding::cluster(Code::HistoryLost, Severity::Stake, diagnosis).with_command(
        format!(
            "This node's data is intact, so keep it. Do not recover a cluster from it, because \
             the other nodes are still signing. Follow {}, which starts by reading what they \
             have forgotten",
            manual::section("troubleshooting", "Lost history")
        ),
        format!(
            "quorate watermarks export --data-dir {}",
            shell_quote(&config.data_dir)
        ),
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
        format!("{REINSTALL_ADVICE} Then run"),
        start_command(machine),
    )
}

fn start_command(machine: &Machine) -> &'static str {
    if machine.warning_before_start().is_some() {
        // It asks for confirmation, and looks for other signers first.
        "quorate setup"
    } else if machine.is_service() {
        "systemctl reset-failed quorate; systemctl start quorate"
    } else {
        "quorate node"
    }
}

fn stopped(machine: &Machine, config: &Config, error: &ExitError) -> Finding {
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
        Ok(_) | Err(_) if error.exit == Exit::Failed => "To start it, run",
        Ok(_) | Err(_) => "That was its last error. Once you have fixed it, run",
    };
    let fix = match machine.warning_before_start() {
        Some(warning) => format!("{warning}\n{fix}"),
        None => fix.to_owned(),
    };
    Finding::new(
        LocalCode::NodeStopped,
        Severity::Now,
        format!("{diagnosis}: {error}"),
    )
    .with_command(fix, start_command(machine))
}
