//! Turns the [faults](Fault) that each node reports about itself into problems.

use std::collections::BTreeMap;

use super::{other_signers, storage};
use crate::phrasing::join_with_and;
use crate::{Code, Facts, Fault, NodeReport, Problem, Severity, StuckReason, manual};

/// The settings that protect the baker, as opposed to conveniences such as `log.level`.
const SAFEGUARDS: [&str; 4] = ["heartbeat_url", "octez_node", "power", "signer.tls"];

/// Reports each fault once, naming all the nodes that have it.
pub(super) fn diagnose(facts: &Facts) -> Vec<Problem> {
    let mut nodes_by_fault = BTreeMap::<&Fault, Vec<&str>>::new();
    for node in facts.nodes.iter().filter(|node| node.is_responsive()) {
        for fault in node.faults() {
            if !is_reported_elsewhere(fault, node) {
                nodes_by_fault.entry(fault).or_default().push(&node.name);
            }
        }
    }

    nodes_by_fault
        .into_iter()
        .map(|(fault, nodes)| to_problem(facts, fault, &nodes))
        .collect()
}

/// Returns whether the diagnosis of the node or its keys already covers a fault.
fn is_reported_elsewhere(fault: &Fault, node: &NodeReport) -> bool {
    match fault {
        Fault::AddressGone => true,
        Fault::StaleGuard { .. } => node.facts.stuck == Some(StuckReason::Disk),
        Fault::Keystore { .. } => node.unusable_keys().next().is_some(),
        Fault::UnreadableFiles { error } => node.faults().contains(&Fault::Keystore {
            error: error.clone(),
        }),
        Fault::Setting { .. }
        | Fault::OpenSigner { .. }
        | Fault::Certificate { .. }
        | Fault::DamagedData { .. }
        | Fault::CrashedTask { .. }
        | Fault::BlocksWithheld { .. }
        | Fault::Other => false,
    }
}

pub(super) fn to_problem(facts: &Facts, fault: &Fault, names: &[&str]) -> Problem {
    let nodes = join_with_and(names);
    let problem = |code, severity| Problem::new(code, severity, format!("On {nodes}, {fault}"));

    match fault {
        Fault::Certificate { hours: ..=24, .. } => problem(Code::Certificate, Severity::Now),
        Fault::Certificate { .. } => problem(Code::Certificate, Severity::Soon),
        Fault::Setting { name, .. } => {
            let fix = if name == "octez_node" {
                format!(
                    "If your baker uses the same octez-node, it may have stopped too. Check that \
                     octez-node is running and synced, that octez_node in node.toml has its \
                     address, and that the node's clock is synchronized. If octez-node started \
                     before that address existed, restart it, and see {}. While no node with the \
                     keys can read the chain, Quorate cannot detect other signers or missed \
                     attestations, and withholds any block that follows a gap.",
                    manual::section("install", "Octez RPC access")
                )
            } else {
                "Correct it in node.toml, or start the service that it refers to.".to_owned()
            };
            let problem = problem(Code::Setting, Severity::Later).with_fix(fix);
            match SAFEGUARDS.into_iter().find(|safeguard| safeguard == name) {
                Some(safeguard) => problem.with_aspect(safeguard).escalating(),
                None => problem,
            }
        }
        Fault::OpenSigner { error } => {
            let diagnosis = format!("On {nodes}, a baker can bypass Quorate");
            Problem::new(Code::Setting, Severity::Stake, diagnosis).with_fix(error)
        }
        Fault::StaleGuard { .. } => problem(Code::StaleGuard, Severity::Soon).with_fix(
            "Signing continues, but a restored disk could go unnoticed. Repair that volume before \
             you restart the node, which needs it to start.",
        ),
        Fault::CrashedTask { .. } => problem(Code::Setting, Severity::Soon)
            .with_aspect("crashed_task")
            .with_fix(
                "This is a bug in Quorate, and a safeguard may be off until the node restarts. \
                 Restart the affected nodes one at a time, and report the panic in their logs.",
            ),
        Fault::BlocksWithheld { key, obstacle } => {
            other_signers::withheld_blocks(&nodes, *key, obstacle)
        }
        Fault::DamagedData { error } => storage::damaged_data(facts, names, error),
        Fault::UnreadableFiles { error } => storage::unreadable_files(&nodes, error),
        Fault::Keystore { .. } | Fault::AddressGone | Fault::Other => {
            problem(Code::Setting, Severity::Later)
        }
    }
}
