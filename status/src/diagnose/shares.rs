//! Finds leftovers that undermine threshold keys, by giving one compromised node too much power.

use std::collections::BTreeMap;

use tezos::PublicKeyHash;

use crate::phrasing::join_with_and;
use crate::{Code, Facts, NodeDiagnostics, Problem, Severity};

pub(super) fn diagnose(facts: &Facts) -> Vec<Problem> {
    let mut problems = Vec::new();
    for (key, nodes) in group_nodes(facts, |diagnostics| diagnostics.full_keys.clone()) {
        problems.push(full_key(facts, key, &join_with_and(nodes)));
    }
    for (key, nodes) in group_nodes(facts, |diagnostics| {
        diagnostics.keys_with_retired_shares.clone()
    }) {
        problems.push(retired_share(key, &join_with_and(nodes)));
    }

    let extra_clients = group_nodes(facts, |diagnostics| {
        diagnostics
            .extra_authorized_keys
            .iter()
            .map(|(key, client)| (*key, client.to_string()))
            .collect()
    });
    for ((key, client), nodes) in extra_clients {
        problems.push(unauthorized_client(key, &client, &join_with_and(nodes)));
    }
    problems
}

/// Maps each item in the nodes' diagnostics to the names of the nodes that report it.
fn group_nodes<T: Ord>(
    facts: &Facts,
    items: impl Fn(&NodeDiagnostics) -> Vec<T>,
) -> BTreeMap<T, Vec<&str>> {
    let mut groups = BTreeMap::<T, Vec<&str>>::new();
    for node in facts
        .nodes
        .iter()
        .filter(|node| node.status.is_in_target_membership())
    {
        for item in items(&node.facts.diagnostics) {
            groups.entry(item).or_default().push(&node.name);
        }
    }
    groups
}

/// Nodes report full keys only if the cluster has a threshold key, but then they also report keys
/// that were never split.
fn full_key(facts: &Facts, key: PublicKeyHash, nodes: &str) -> Problem {
    let diagnosis =
        format!("The full key for {key} is on {nodes}, so compromising one node would expose it");
    let problem = |severity| Problem::new(Code::WholeKey, severity, diagnosis).with_key(key);
    let delete = format!("quorate key delete {key}");

    if facts.shared_keys.contains(&key) {
        return problem(Severity::Later).with_command(
            "The key has been split into shares. Keep a copy offline, then run this there",
            delete,
        );
    }
    if facts.enrolled.get(&key).is_some_and(|key| key.enabled) {
        return problem(Severity::Little).with_fix(
            "The key is still enabled. Once your baker no longer needs it here, disable \
                 it and check again.",
        );
    }
    problem(Severity::Later).with_command(
        "This cluster does not use the key. Make sure that you have another copy, then run this \
         there",
        delete,
    )
}

fn retired_share(key: PublicKeyHash, nodes: &str) -> Problem {
    let diagnosis = format!("On {nodes}, the share of {key} belongs to a retired split");
    Problem::new(Code::RetiredShare, Severity::Later, diagnosis)
        .with_key(key)
        .with_command(
            "Import the newest share there, or split the key again. Then run",
            "quorate key check",
        )
}

fn unauthorized_client(key: PublicKeyHash, client: &str, nodes: &str) -> Problem {
    let diagnosis = format!(
        "On {nodes}, the share of {key} signs for {client}, which is not its authorized \
             key"
    );
    Problem::new(Code::RequestKey, Severity::Later, diagnosis)
        .with_key(key)
        .with_command(
            "An attacker with that key and one node can double sign. If your baker is switching \
             to that key, finish the switch with `quorate key edit`.\n\
             Otherwise, run this there with the baker host's key",
            format!("quorate key trust {key} --authorized-key PUBLIC_KEY"),
        )
}
