//! The cluster's topology in the overview: its nodes, their links and any redundant bakers.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::time::Duration;

use rules::state::NodeStatus;
use serde::{Deserialize, Serialize};
use tezos::PublicKeyHash;

use crate::diagnose::bakers::{BakerProgress, baker_progress};
use crate::phrasing::duration;
use crate::{Facts, NodeReport, Role};

/// The number of bakers that fit in the page's diagram.
const BAKERS_MAX: usize = 3;

#[derive(Clone, Debug, Deserialize, Serialize)]
pub(crate) struct NodeRow {
    pub(crate) name: String,
    pub(crate) address: String,
    pub(crate) state: String,
    /// How long the node has been unreachable.
    pub(crate) downtime: Option<String>,
    pub(crate) is_leader: bool,
    pub(crate) is_failing: bool,
    pub(crate) lacks_keys: bool,
    pub(crate) keys: String,
    pub(crate) fsync: String,
}

impl NodeRow {
    pub(crate) fn new(node: &NodeReport) -> Self {
        // Whatever an unreachable node last reported is outdated.
        let is_reachable = node.is_responsive();
        let fsync = match node.facts.diagnostics.fsync_us {
            Some(fsync_us) if is_reachable => milliseconds(fsync_us),
            Some(_) | None => "-".to_owned(),
        };

        Self {
            name: node.name.clone(),
            address: node.address.without_default_port().to_owned(),
            state: state(node).to_owned(),
            downtime: node
                .hello_ms
                .filter(|_| !is_reachable)
                .map(|ms| duration(ms / 1000)),
            is_leader: node.role == Role::Leader,
            is_failing: !is_reachable
                || node.facts.stuck.is_some()
                || node.untrusted_because.is_some(),
            lacks_keys: node.unusable_keys().next().is_some(),
            keys: if is_reachable {
                node.describe_usable_keys()
            } else {
                "-".to_owned()
            },
            fsync,
        }
    }

    pub(crate) fn state_with_downtime(&self) -> String {
        match &self.downtime {
            Some(downtime) => format!("{} for {downtime}", self.state),
            None => self.state.clone(),
        }
    }
}

fn state(node: &NodeReport) -> &'static str {
    match node.role {
        _ if node.untrusted_because.is_some() => "not trusted",
        Role::Unknown => "unreachable",
        _ if node.facts.stuck.is_some() => "behind",
        _ if node.draining => "stopping",
        _ if node.status == NodeStatus::Leaving => "leaving",
        _ if !node.votes => "joining",
        Role::Leader => "leader",
        Role::Follower => "follower",
    }
}

/// The connection between two nodes, which are identified by their positions in the node list.
#[derive(Clone, Debug, Deserialize, Serialize)]
pub(crate) struct Link {
    pub(crate) from: usize,
    pub(crate) to: usize,
    pub(crate) is_up: bool,
    /// The round-trip time, or how the link is broken.
    pub(crate) label: String,
}

pub(super) fn links(nodes: &[NodeReport]) -> Vec<Link> {
    let mut links = Vec::new();
    for (to, peer) in nodes.iter().enumerate() {
        for (from, node) in nodes.iter().enumerate().take(to) {
            let are_reachable = node.is_responsive() && peer.is_responsive();
            let outbound = !node.facts.unreachable.contains(&peer.id);
            let inbound = !peer.facts.unreachable.contains(&node.id);

            let label = match (outbound, inbound) {
                _ if !are_reachable => String::new(),
                (true, true) => round_trip(node, peer),
                (false, false) => "broken".to_owned(),
                _ => "one way".to_owned(),
            };
            links.push(Link {
                from,
                to,
                is_up: are_reachable && outbound && inbound,
                label,
            });
        }
    }
    links
}

fn round_trip(node: &NodeReport, peer: &NodeReport) -> String {
    let outbound = node.facts.diagnostics.round_trips_ms.get(&peer.id);
    let inbound = peer.facts.diagnostics.round_trips_ms.get(&node.id);
    match outbound.or(inbound) {
        Some(0) => "<1 ms".to_owned(),
        Some(ms) => format!("{ms} ms"),
        None => String::new(),
    }
}

#[derive(Clone, Debug, Deserialize, Serialize)]
pub(crate) struct BakerRow {
    pub(crate) authorized_key: PublicKeyHash,
    #[serde(rename = "pace")]
    pub(crate) progress: BakerProgress,
}

/// Returns the redundant bakers, keeping those that lag the most if there are too many.
pub(super) fn bakers(facts: &Facts) -> Vec<BakerRow> {
    let mut worst_by_baker = BTreeMap::new();
    for (baker, progress) in facts.enrolled.values().flat_map(baker_progress) {
        let worst = worst_by_baker.entry(baker).or_insert(progress);
        *worst = progress.max(*worst);
    }

    let mut rows: Vec<_> = worst_by_baker
        .into_iter()
        .map(|(authorized_key, progress)| BakerRow {
            authorized_key,
            progress,
        })
        .collect();
    if rows.len() > BAKERS_MAX {
        rows.sort_by_key(|row| Reverse(row.progress));
        rows.truncate(BAKERS_MAX);
    }
    rows
}

pub(super) fn milliseconds(microseconds: u64) -> String {
    let seconds = Duration::from_micros(microseconds).as_secs_f64();
    format!("{:.1} ms", seconds * 1000.0)
}
