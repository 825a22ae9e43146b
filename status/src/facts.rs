//! The input of the diagnosis: everything that one node knows about its cluster.
//!
//! Times are expressed as ages, so nothing here needs a clock. `--json` prints every field that
//! serde doesn't skip, so their serialized names can't be changed or removed.

mod allowance;
mod baker;
mod chain;
mod dal;
mod key;
mod misses;
mod node;
mod recent_readings;

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use rules::NodeId;
use rules::names::{Address, NodeName};
use rules::state::NodeStatus;
use serde::{Deserialize, Serialize};
use tezos::PublicKeyHash;

pub use self::allowance::{
    Allowance, Allowances, AttestationSlots, CycleReadings, CycleRewards, LowBakingPower,
    SeedNonces,
};
pub use self::baker::{Activation, BakerFacts, Delegate, DelegateKey, MissFacts};
pub use self::chain::{ChainFacts, Cycle};
pub use self::dal::{DalParticipation, DalSlots};
pub use self::key::{BakerLink, KeyFacts, KeyState};
pub use self::misses::{LostBlocks, MissStreak, RecentMisses};
pub use self::node::{NodeFacts, NodeReport, Role, StuckReason, UnreachableReason};
use crate::{
    Attribution, Fault, KeyView, OldNode, Reason, RejectionStats, RemovalReport, Rival, Topic,
};

/// The block time on Mainnet, in seconds.
pub const BLOCK_TIME_S: u64 = 6;

/// One node's view of itself and its cluster.
#[derive(Clone, Debug, Default, Deserialize, Serialize)]
#[serde(default)]
pub struct Facts {
    /// The version of Quorate that this node runs.
    pub version: String,
    /// The cluster's ID, in hexadecimal.
    pub cluster_id: Option<String>,
    /// This node's ID, or `None` until it is in a cluster.
    pub me: Option<NodeId>,
    /// Whether this node is waiting to be added to an existing cluster.
    pub joining: bool,
    /// This node's `address#fingerprint`, as `quorate cluster bootstrap` expects it.
    pub member: String,
    /// The leader, if a quorum follows it.
    pub leader: Option<NodeId>,
    pub term: u64,
    /// The duration of the Raft log's last fsync.
    pub fsync_us: Option<u64>,
    /// All nodes, ordered by ID.
    pub nodes: Vec<NodeReport>,
    /// How many voters can fail while the rest keep signing with every key.
    /// `None` means that there is no quorum.
    #[serde(rename = "may_fail")]
    pub fault_tolerance: Option<usize>,
    /// The age of the last watermark backup, if there is one.
    pub backup_age_s: Option<u64>,
    /// Nodes from before a recovery that might still sign.
    pub old_nodes: Vec<OldNode>,
    /// One node for each key that a competing cluster claims, most serious first.
    pub rivals: Vec<Rival>,
    /// A claim that the cluster has carried on without this node. It is only reported while this
    /// node has no quorum.
    pub removal: Option<RemovalReport>,
    /// Whether this node's address differs from the one at which it joined the cluster.
    pub address_changed: bool,
    /// Whether nodes are still connecting or checking a new key, so the status may soon improve.
    pub settling: bool,
    /// The members of a new cluster on which `quorate cluster bootstrap` still has to run.
    pub bootstrap_on: Vec<Address>,
    /// Why the leader can't detect other signers.
    #[serde(rename = "not_watched")]
    pub unmonitored_reason: Option<String>,
    /// The keys that any member knows to be threshold keys.
    pub shared_keys: BTreeSet<PublicKeyHash>,
    /// Whether this node has just started and some peers have yet to accept it.
    #[serde(skip)]
    pub is_connecting: bool,
    /// This node's faults. Once it is in a cluster, they also appear in its entry of `nodes`.
    #[serde(skip)]
    pub faults: Vec<Fault>,
    #[serde(skip)]
    pub enrolled: BTreeMap<PublicKeyHash, KeyFacts>,
    /// The bakers that the chain monitor watches, by address.
    #[serde(skip)]
    pub bakers: BTreeMap<PublicKeyHash, BakerFacts>,
    /// The monitored chain, once octez-node has responded.
    #[serde(skip)]
    pub chain: Option<ChainFacts>,
    /// The topics whose problems have lasted too long to be routine maintenance.
    #[serde(skip)]
    pub lasting: BTreeSet<Topic>,
    /// The nodes that have shut down because the cluster's history contradicts their own. They
    /// may have been replaced since.
    #[serde(skip)]
    pub contradicting_nodes: BTreeSet<NodeId>,
    /// The length of a minute, which tests shorten.
    #[serde(skip)]
    pub minute_ms: u64,
    /// The command that connects a baker host, if `quorate setup` created this cluster.
    #[serde(skip)]
    pub connect_command: Option<String>,
    /// Whether every node's signer API listens only on loopback.
    #[serde(rename = "loopback_only")]
    pub is_loopback_only: bool,
    /// Whether this node runs under systemd.
    #[serde(skip)]
    pub is_service: bool,
    /// The host that receives the monitoring pings.
    #[serde(skip)]
    pub monitoring_ping_host: Option<String>,
    /// The URL of this node's status page.
    #[serde(skip)]
    pub page_url: Option<String>,
    /// The Raft log format in use.
    #[serde(skip)]
    pub log_format: Option<u16>,
}

impl Facts {
    pub fn own_name(&self) -> &str {
        self.local_node().map_or("this node", |node| &node.name)
    }

    /// Returns the name of a node, or "node ID" if it isn't known.
    pub fn node_name(&self, id: NodeId) -> String {
        NodeReport::name_among(&self.nodes, id)
    }

    /// Returns each voter's name and host for a load balancer, which needs unique names. If any
    /// names collide, all of them are derived from the node IDs instead.
    pub fn hosts(&self) -> Vec<(String, &str)> {
        let names: BTreeSet<_> = self.nodes.iter().map(|node| &node.name).collect();
        let are_unique = names.len() == self.nodes.len();

        self.voters()
            .map(|node| {
                let name = if are_unique {
                    node.name.clone()
                } else {
                    format!("n{}", node.id)
                };
                (name, node.address.host())
            })
            .collect()
    }

    /// Resolves a node's name, address or ID to its ID. Any number is accepted, because it can
    /// refer to a former member.
    pub fn resolve_node_id(&self, text: &str) -> Result<NodeId, String> {
        if let Ok(id) = text.parse() {
            return Ok(id);
        }

        let matches: Vec<_> = self
            .nodes
            .iter()
            .filter(|node| {
                node.name.eq_ignore_ascii_case(text)
                    || Address::parse_user_input(text, node.address.port()).as_ref()
                        == Ok(&node.address)
            })
            .collect();
        let error = match matches.as_slice() {
            [node] => return Ok(node.id),
            [] => "is not the name, address or ID of a node",
            _ => "matches several nodes, so use an ID",
        };
        Err(format!("{text:?} {error}; see `quorate cluster status`"))
    }

    /// Returns whether a cluster has started adding this node, but the node can't reach a quorum.
    pub fn is_stuck_joining(&self) -> bool {
        let is_joining = self
            .local_node()
            .is_some_and(|own| !own.votes && own.status == NodeStatus::Joining);
        is_joining && self.fault_tolerance.is_none() && self.bootstrap_on.is_empty()
    }

    /// Returns whether any node keeps this key in a hardware signer.
    pub fn is_in_device(&self, key: &PublicKeyHash) -> bool {
        NodeReport::any_has_in_device(&self.nodes, key)
    }

    pub(crate) fn local_node(&self) -> Option<&NodeReport> {
        self.nodes.iter().find(|node| self.me == Some(node.id))
    }

    /// Adds a name to a client's address, if it is that of a single node or of a baker host.
    pub fn describe_host(&self, host: &str) -> String {
        let nodes: Vec<_> = self
            .nodes
            .iter()
            .filter(|node| node.address.bare_host() == host)
            .collect();
        if let [node] = nodes.as_slice() {
            return format!("{} ({host})", node.name);
        }

        let names = self.baker_hosts();
        match host.parse::<IpAddr>().ok().and_then(|ip| names.get(&ip)) {
            Some(name) => format!("{name} ({host})"),
            None => host.to_owned(),
        }
    }

    /// Returns the baker hosts that have told a reachable node their name.
    pub(crate) fn baker_hosts(&self) -> BTreeMap<IpAddr, NodeName> {
        self.reachable_voters()
            .flat_map(|node| node.facts.diagnostics.host_names.clone())
            .collect()
    }

    pub(crate) fn voters(&self) -> impl Iterator<Item = &NodeReport> + Clone {
        self.nodes.iter().filter(|node| node.votes)
    }

    pub(crate) fn reachable_voters(&self) -> impl Iterator<Item = &NodeReport> + Clone {
        self.voters().filter(|node| node.is_responsive())
    }

    pub(crate) fn key(&self, hash: PublicKeyHash) -> Option<KeyView<'_>> {
        Some(KeyView::new(self, self.enrolled.get(&hash)?))
    }

    pub(crate) fn all_keys(&self) -> impl Iterator<Item = KeyView<'_>> {
        self.enrolled.values().map(|key| KeyView::new(self, key))
    }

    pub fn enabled_keys(&self) -> impl Iterator<Item = KeyView<'_>> {
        self.all_keys().filter(|key| key.enabled)
    }

    /// Returns whether a reachable voter can sign with this key, or might still report that it can.
    pub(crate) fn can_sign(&self, key: PublicKeyHash) -> bool {
        self.settling
            || self
                .reachable_voters()
                .any(|node| node.can_sign.get(&key) != Some(&false))
    }

    /// Returns whether this node has both a quorum and a leader.
    pub(crate) const fn has_leader(&self) -> bool {
        self.fault_tolerance.is_some() && self.leader.is_some()
    }

    /// Returns whether a multi-node cluster has lost its fault tolerance.
    pub(crate) fn has_lost_fault_tolerance(&self) -> bool {
        self.fault_tolerance == Some(0) && self.voters().count() > 1
    }

    /// Returns whether this node has stopped applying entries, which makes its key facts outdated.
    pub(crate) fn is_stale(&self) -> bool {
        self.local_node()
            .is_some_and(|own| own.facts.stuck.is_some())
    }

    /// Converts minutes to seconds using `minute_ms`, so that tests can shorten the waits.
    pub(crate) const fn minutes_to_seconds(&self, count: u64) -> u64 {
        self.minute_ms.saturating_mul(count).div_ceil(1000)
    }

    /// Returns the refused and failed requests of all nodes, whoever sent them.
    ///
    /// Requests from before the last change to their key are omitted, because the advice in a
    /// refusal could undo that change. Conflicts carry no such advice, so they remain.
    pub(crate) fn rejections_from_anyone(&self) -> impl Iterator<Item = &RejectionStats> {
        self.nodes
            .iter()
            .flat_map(|node| &node.facts.diagnostics.rejections)
            .filter(|requests| {
                let generation = self
                    .enrolled
                    .get(&requests.requested_key)
                    .map(|key| key.generation);
                generation == requests.generation || requests.last.reason == Reason::Conflict
            })
    }

    /// Returns the rejected requests that a diagnosis can rely on.
    ///
    /// **Invariant:** a stranger's request never chooses the status or its advice.
    pub(crate) fn rejections(&self) -> impl Iterator<Item = &RejectionStats> {
        self.rejections_from_anyone()
            .filter(|requests| requests.attribution == Attribution::Accepted)
    }

    pub(crate) fn rejections_for(
        &self,
        key: PublicKeyHash,
    ) -> impl Iterator<Item = &RejectionStats> {
        self.rejections()
            .filter(move |requests| requests.requested_key == key)
    }
}
