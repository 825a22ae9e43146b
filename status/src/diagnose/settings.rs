//! Diagnoses settings that are missing, or inconsistent between nodes.
//!
//! Each node reports a fingerprint of every setting that must match across the cluster. The fingerprint
//! is empty if the setting is unset.

use std::collections::BTreeMap;

use crate::phrasing::join_with_and;
use crate::{Code, Facts, Fault, NodeDiagnostics, NodeReport, Problem, Severity, manual};

pub(super) fn diagnose(facts: &Facts) -> Vec<Problem> {
    let mut problems = Vec::new();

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

    problems.extend(no_alerting(facts));
    problems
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
