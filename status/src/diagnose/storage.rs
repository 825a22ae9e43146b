//! Explains what nodes have found wrong with their own files, or with the cluster's history.

use crate::phrasing::join_with_and;
use crate::{Code, Facts, NodeReport, Problem, Severity, manual};

pub(super) fn damaged_data(facts: &Facts, names: &[&str], error: &str) -> Problem {
    let nodes = join_with_and(names);
    let diagnosis = format!("{nodes} won't start again, because of damaged data");
    let problem = Problem::new(Code::CannotRestart, Severity::Soon, diagnosis);
    let evidence = format!(
        "The check found: {error}.\n\
         Do not restart any node or restore any file, and look for disk errors in `dmesg`."
    );

    match names.first() {
        Some(name) if facts.voters().count() > 1 => problem.with_command(
            format!("{evidence} Replace damaged nodes now, one at a time. On an intact node, run"),
            format!("quorate invite {name}"),
        ),
        _ => problem.with_command(
            format!(
                "{evidence} There is no other node, so back up the watermarks now. Then stop the \
                 node, and pass the backup to `quorate recover --backup`. To make it, run"
            ),
            "quorate watermarks export --out DIR",
        ),
    }
}

pub(super) fn unreadable_files(nodes: &str, error: &str) -> Problem {
    let diagnosis = format!("{nodes} won't be able to sign after a restart");
    Problem::new(Code::CannotRestart, Severity::Soon, diagnosis).with_command(
        format!("The check found: {error}.\nAfter the repair, run this on {nodes}"),
        "quorate check",
    )
}

pub(super) fn lost_history(node: &NodeReport) -> Problem {
    let name = &node.name;
    let diagnosis = format!(
        "The cluster may have lost committed log entries: {name} shut down because its history \
         contradicts that of the other nodes"
    );
    let fix = format!(
        "The cluster may have double signed, and undone commands such as `key disable`. Keep the \
         data of {name}, and follow {}. This warning ends once you have replaced that node \
         with `quorate invite {name}`.",
        manual::section("troubleshooting", "Lost history")
    );
    Problem::new(Code::HistoryLost, Severity::Stake, diagnosis)
        .with_fix(fix)
        .with_node(node.id)
}
