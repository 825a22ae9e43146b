//! Finds load balancers with an outdated node list, by comparing the health checks they send.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use rules::NodeId;

use crate::phrasing::join_with_and;
use crate::{Code, Facts, NodeReport, Problem, Severity};

/// A client counts as a load balancer once it has sent a node this many health checks.
const CHECKS_MIN: u32 = 10;

pub(super) fn diagnose(facts: &Facts, healthy: &[&NodeReport]) -> Vec<Problem> {
    // In a cluster that was set up manually, the checks may not come from a load balancer at all.
    // The connect command exists only after `quorate setup`.
    let Some(connect) = &facts.connect_command else {
        return Vec::new();
    };

    // If one balancer can fail over, the other clients might only be monitoring a single node.
    let balancers = load_balancers(healthy);
    let can_fail_over = balancers.values().any(|checked| checked.len() > 1);
    let severity = if can_fail_over {
        Severity::Later
    } else {
        Severity::Soon
    };

    let mut problems = Vec::new();
    for (host, checked) in balancers {
        let unchecked: Vec<_> = healthy
            .iter()
            .filter(|node| !checked.contains(&node.id))
            .map(|node| &node.name)
            .collect();
        if unchecked.is_empty() {
            continue;
        }

        let host = facts.describe_host(&host.to_string());
        let diagnosis = format!(
            "The load balancer on {host} is not using {}",
            join_with_and(unchecked)
        );
        problems.push(
            Problem::new(Code::Balancer, severity, diagnosis).with_command(
                "Baking will stop if the nodes that it does use fail. To update it and test the \
             firewalls, run this on that host",
                connect,
            ),
        );
    }
    problems
}

/// Returns each source of regular health checks, with the nodes that its load balancer knows.
///
/// An address isn't an identity: if a router translates it, different nodes see one load balancer as
/// different sources. Those never check the same node, whereas two real load balancers overlap. Each
/// source is therefore credited with the nodes of any other that checks none of its own.
pub(crate) fn load_balancers(nodes: &[&NodeReport]) -> BTreeMap<IpAddr, BTreeSet<NodeId>> {
    let sources = checked_nodes_by_source(nodes);
    let credited = |own: &BTreeSet<NodeId>| {
        let disjoint = sources.values().filter(|other| other.is_disjoint(own));
        disjoint.flatten().chain(own).copied().collect()
    };

    sources
        .iter()
        .map(|(source, own)| (*source, credited(own)))
        .collect()
}

fn checked_nodes_by_source(nodes: &[&NodeReport]) -> BTreeMap<IpAddr, BTreeSet<NodeId>> {
    let checked_by = |host: &IpAddr| {
        nodes
            .iter()
            .filter(|node| node.facts.diagnostics.health_checks.contains_key(host))
            .map(|node| node.id)
            .collect()
    };

    nodes
        .iter()
        .flat_map(|node| &node.facts.diagnostics.health_checks)
        .filter(|(_, count)| **count >= CHECKS_MIN)
        .map(|(host, _)| (*host, checked_by(host)))
        .collect()
}
