//! Notices a node that hasn't been restarted since its package was upgraded.

use std::fs;

use status::Severity;

use super::finding::{Finding, LocalCode};
use crate::local::machine::Machine;

/// Reports a node whose executable has been replaced. Comparing versions would miss a rebuilt
/// package.
pub(crate) fn pending(machine: &Machine) -> Option<Finding> {
    let pid = machine.pid().ok()??;
    let executable = fs::read_link(format!("/proc/{pid}/exe")).ok()?;
    if !executable.to_string_lossy().ends_with(" (deleted)") {
        return None;
    }

    // An upgrade script may run the check between the installation and the restart.
    let diagnosis = "This node has not been restarted since Quorate was updated";
    let finding = Finding::new(LocalCode::RestartPending, Severity::Later, diagnosis).advisory();
    let fix = "A restart interrupts signing unless the cluster can tolerate a failure.";
    if machine.is_service() {
        return Some(finding.with_command(
            format!("{fix} To restart, run"),
            "systemctl restart quorate",
        ));
    }
    Some(finding.with_fix(format!("Restart it to run the new version. {fix}")))
}
