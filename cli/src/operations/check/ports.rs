//! Checks that the baker host can connect to each node, and suggests firewall rules if it can't.
//!
//! The load balancer needs two ports on each node: the signer API (`signer`), and `ops_port` for
//! health checks.

use std::collections::BTreeSet;

use futures_util::future::join_all;
use node::facts::{Roster, RosterNode};
use rules::names::Address;
use status::Severity;
use status::phrasing::join_with_and;

use super::finding::{Finding, LocalCode};
use crate::baker_host::addresses::try_ports;
use crate::local::dns::look_up;
use crate::local::network::address_towards;

#[derive(Default)]
pub(crate) struct Reachability<'a> {
    reachable: Vec<&'a RosterNode>,
    /// The nodes that their peers can't reach either.
    down: Vec<&'a RosterNode>,
    /// The nodes that only this host can't reach, which points to a firewall.
    blocked: Vec<&'a RosterNode>,
    blocked_ports: BTreeSet<u16>,
}

impl<'a> Reachability<'a> {
    pub(crate) async fn probe(roster: &'a Roster) -> Self {
        let attempts = roster
            .nodes
            .iter()
            .map(async |node| (node, try_ports(&node.into()).await));

        let mut nodes = Self::default();
        for (node, result) in join_all(attempts).await {
            match result {
                Ok(_) => nodes.reachable.push(node),
                Err(ports) if node.answers => {
                    nodes.blocked.push(node);
                    nodes.blocked_ports.extend(ports);
                }
                Err(_) => nodes.down.push(node),
            }
        }
        nodes
    }

    pub(crate) const fn reaches_any(&self) -> bool {
        !self.reachable.is_empty()
    }

    pub(super) fn reaches(&self, signer: &Address) -> bool {
        self.reachable.iter().any(|node| node.signer == *signer)
    }

    pub(crate) async fn findings(&self) -> Vec<Finding> {
        let mut findings = Vec::new();
        if !self.down.is_empty() {
            let diagnosis = format!(
                "Neither this host nor the other nodes can reach {}",
                names(&self.down)
            );
            findings.push(
                Finding::new(LocalCode::NodeUnreachable, Severity::Soon, diagnosis).with_command(
                    "Start each node that is down. For details, run this on a working node",
                    "quorate status",
                ),
            );
        }

        if !self.blocked.is_empty() {
            let lookups = self
                .blocked
                .iter()
                .map(|node| firewall_rule(&node.signer, node.ops_port));
            let mut rules = join_all(lookups).await;
            rules.sort();
            rules.dedup();

            let diagnosis = format!(
                "This host cannot reach {} on port {}",
                names(&self.blocked),
                join_with_and(&self.blocked_ports)
            );
            findings.push(
                Finding::new(LocalCode::PortBlocked, Severity::Soon, diagnosis).with_commands(
                    "Your baker cannot fail over to a node that it can't reach. If a firewall is \
                     the cause, run this on each affected node",
                    rules,
                ),
            );
        }
        findings
    }
}

/// Returns the rule that lets this host reach a node.
pub(crate) async fn firewall_rule(signer: &Address, ops_port: u16) -> String {
    let mut targets = look_up(signer).await.into_iter();
    let source = match targets.find_map(address_towards) {
        Some(address) => address.to_string(),
        None => "BAKER_HOST_IP".to_owned(),
    };
    format!(
        "ufw allow proto tcp from {source} to any port {},{ops_port}",
        signer.port()
    )
}

fn names(nodes: &[&RosterNode]) -> String {
    join_with_and(
        nodes
            .iter()
            .map(|node| format!("{} ({})", node.name, node.signer.bare_host())),
    )
}
