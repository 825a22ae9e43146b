//! Diagnoses configuration that is missing, broken or inconsistent between nodes.
//!
//! Each node reports its [faults](Fault), and a fingerprint of every setting that must match across
//! the cluster. The fingerprint is empty if the setting is unset.

use std::collections::BTreeMap;

use super::{other_signers, storage};
use crate::phrasing::{duration, join_with_and};
use crate::{
    Code, Facts, Fault, NodeDiagnostics, NodeReport, Problem, Severity, StuckReason, manual,
};

const BACKUP_AGE_MAX_S: u64 = 2 * 86_400;

/// The settings that protect the baker, as opposed to conveniences such as `log.level`.
const SAFEGUARDS: [&str; 4] = ["heartbeat_url", "octez_node", "power", "signer.tls"];

pub(super) fn diagnose(facts: &Facts) -> Vec<Problem> {
    let mut problems = faults(facts);

    let advisory = differences(facts, |node| &node.advisory_settings);
    let mut differences = differences(facts, |node| &node.settings);
    // If only some nodes have an octez-node, that difference is the problem to fix, whichever node
    // happens to lead.
    match differences.get_mut("octez_node") {
        Some(difference) => difference.escalates = facts.unmonitored_reason.is_some(),
        None => problems.extend(chain_not_monitored(facts)),
    }
    if let Some(problem) = keys_without_octez_node(facts) {
        differences.insert("octez_node", problem);
    }
    problems.extend(differences.into_values());
    problems.extend(advisory.into_values().map(|problem| Problem {
        is_advisory: true,
        ..problem
    }));

    problems.extend(mixed_versions(facts));
    problems.extend(single_node(facts));
    problems.extend(no_backup(facts));
    problems.extend(facts.reachable_voters().filter_map(open_invitation));
    problems.extend(no_alerting(facts));
    problems
}

/// Reports each fault once, naming all the nodes that have it.
fn faults(facts: &Facts) -> Vec<Problem> {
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
        .map(|(fault, nodes)| fault_problem(facts, fault, &nodes))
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

pub(super) fn fault_problem(facts: &Facts, fault: &Fault, names: &[&str]) -> Problem {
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

/// Returns a problem for each setting that should match on all nodes but doesn't.
fn differences(
    facts: &Facts,
    fingerprints: fn(&NodeDiagnostics) -> &BTreeMap<String, String>,
) -> BTreeMap<&str, Problem> {
    let mut settings = BTreeMap::<&str, BTreeMap<&str, Vec<&str>>>::new();
    for node in facts.reachable_voters() {
        for (name, value) in fingerprints(&node.facts.diagnostics) {
            let nodes_by_value = settings.entry(name).or_default();
            nodes_by_value.entry(value).or_default().push(&node.name);
        }
    }
    settings.retain(|_, nodes_by_value| nodes_by_value.len() > 1);

    let mut problems = BTreeMap::new();
    for (name, nodes_by_value) in settings {
        let diagnosis = if let Some(nodes) = nodes_by_value.get("") {
            format!(
                "The setting {name} is missing on {}, but set on other nodes",
                join_with_and(nodes)
            )
        } else {
            let groups: Vec<_> = nodes_by_value.values().map(join_with_and).collect();
            format!("The setting {name} differs: {}", groups.join(" versus "))
        };
        let problem =
            Problem::new(Code::SettingsDiffer, Severity::Later, diagnosis).with_fix(format!(
                "The cluster will behave differently after a failover. Bring the nodes into line \
                 without dropping a protection (see {}), then restart them one at a time, waiting \
                 for fault tolerance to recover in between.",
                manual::section("replace-node", "Settings")
            ));
        problems.insert(name, problem);
    }
    problems
}

/// A node that lacks the setting never looks back, so it is more than a difference if it has keys.
fn keys_without_octez_node(facts: &Facts) -> Option<Problem> {
    let setting = |node: &NodeReport| {
        let value = node.facts.diagnostics.settings.get("octez_node")?;
        Some(!value.is_empty())
    };
    let names: Vec<_> = facts
        .reachable_voters()
        .filter(|node| setting(node) == Some(false) && !node.votes_only)
        .map(|node| node.name.as_str())
        .collect();
    let is_set_elsewhere = facts
        .reachable_voters()
        .any(|node| setting(node) == Some(true));
    if names.is_empty() || !is_set_elsewhere {
        return None;
    }

    let nodes = join_with_and(&names);
    let diagnosis = format!("The setting octez_node is missing on {nodes}, but set on other nodes");
    let problem = Problem::new(Code::SettingsDiffer, Severity::Soon, diagnosis).with_command(
        format!(
            "As the leader, such a node signs a block after an outage without looking for another \
             signer. Run this on {nodes}, one node at a time"
        ),
        "quorate setup --octez-node ADDRESS",
    );
    Some(problem)
}

fn chain_not_monitored(facts: &Facts) -> Option<Problem> {
    let reason = facts.unmonitored_reason.as_ref()?;
    let is_reported_as_fault = facts
        .reachable_voters()
        .flat_map(NodeReport::faults)
        .any(|fault| matches!(fault, Fault::Setting { name, .. } if name == "octez_node"));
    if is_reported_as_fault {
        return None;
    }

    let diagnosis = format!("Quorate cannot detect other signers: {reason}");
    if !is_unset_everywhere(facts, "octez_node") {
        return Some(
            Problem::new(Code::NotWatched, Severity::Later, diagnosis)
                .with_fix("Check that the leader is up to date and can reach a synced octez-node.")
                .escalating(),
        );
    }
    Some(
        Problem::new(Code::NotWatched, Severity::Little, diagnosis).with_command(
            "On each node in turn, run",
            "quorate setup --octez-node ADDRESS",
        ),
    )
}

fn mixed_versions(facts: &Facts) -> Option<Problem> {
    // Without fault tolerance, the restart that we suggest would stop signing.
    if facts.fault_tolerance? == 0 {
        return None;
    }

    // Upgrade the leader last, because restarting it requires a leadership transfer.
    let numbers = |node: &NodeReport| node.version.as_ref()?.numbers();
    let newest = facts.nodes.iter().filter_map(numbers).max()?;
    let next = facts
        .nodes
        .iter()
        .filter(|node| numbers(node).is_some_and(|version| version != newest))
        .min_by_key(|node| facts.leader == Some(node.id))?;

    let fix = format!("Upgrade {} next, and restart it.", next.name);
    Some(
        Problem::new(
            Code::VersionsDiffer,
            Severity::Later,
            "The nodes run different versions",
        )
        .with_fix(fix),
    )
}

fn single_node(facts: &Facts) -> Option<Problem> {
    if facts.nodes.len() != 1 {
        return None;
    }

    let diagnosis = format!(
        "{} is the only node, so signing will stop if it fails",
        facts.own_name()
    );
    Some(
        Problem::new(Code::OneNode, Severity::Little, diagnosis).with_command(
            "To add two more machines, run this on the existing node",
            "quorate invite",
        ),
    )
}

fn open_invitation(node: &NodeReport) -> Option<Problem> {
    let invitation = node.facts.diagnostics.invitation?;
    let name = &node.name;
    let time_left = duration(invitation.minutes_left.saturating_mul(60));
    let risk = if invitation.is_confirmed {
        "Anyone who has its join command can join the cluster without confirmation."
    } else {
        "A machine that uses it still needs your confirmation."
    };

    let diagnosis = format!("{name} has an open invitation, which expires in {time_left}");
    Some(
        Problem::new(Code::OpenInvitation, Severity::Nothing, diagnosis).with_command(
            format!("{risk} If you no longer need it, run this on {name}"),
            "quorate invite --cancel",
        ),
    )
}

fn no_backup(facts: &Facts) -> Option<Problem> {
    if facts
        .backup_age_s
        .is_some_and(|age_s| age_s <= BACKUP_AGE_MAX_S)
    {
        return None;
    }

    let diagnosis = "There is no recent backup to recover from if all nodes are lost";
    let command = if facts.is_service {
        "systemctl start quorate-backup"
    } else {
        "quorate watermarks export --out DIR"
    };
    Some(Problem::new(Code::NoBackup, Severity::Little, diagnosis).with_command("Run", command))
}

fn no_alerting(facts: &Facts) -> Option<Problem> {
    // If Prometheus scrapes a node, assume that the operator's alerts come from there.
    let is_scraped = facts
        .reachable_voters()
        .any(|node| node.facts.diagnostics.is_scraped);
    if is_scraped || !is_unset_everywhere(facts, "heartbeat_url") {
        return None;
    }

    let diagnosis = "No alert is set up, so you will not be notified if baking stops";
    Some(
        Problem::new(Code::NoAlert, Severity::Nothing, diagnosis).with_command(
            format!(
                "Create a check at healthchecks.io (see {}). On each node in turn, run",
                manual::page("alerts")
            ),
            "quorate setup --heartbeat-url URL",
        ),
    )
}

/// A node may not have reported its settings yet, so a setting only counts as unset if it is empty.
fn is_unset_everywhere(facts: &Facts, name: &str) -> bool {
    facts.reachable_voters().all(|node| {
        node.facts
            .diagnostics
            .settings
            .get(name)
            .is_some_and(String::is_empty)
    })
}
