//! Facts about one member of the cluster. "The observer" is the node that collected them.

use std::collections::{BTreeMap, BTreeSet};

use rules::NodeId;
use rules::health::{DiskHealth, Power};
use rules::member::Fingerprint;
use rules::names::{Address, Version};
use rules::state::NodeStatus;
use serde::{Deserialize, Serialize};
use tezos::PublicKeyHash;

use crate::{Fault, NodeDiagnostics};

/// A member of the cluster, as `--json` prints it.
/// The defaults are for versions before 0.13.0, as in
/// [`Status`](crate::Status).
#[derive(Clone, Debug, Deserialize, Serialize)]
pub struct NodeReport {
    pub id: NodeId,
    #[serde(default)]
    pub name: String,
    /// The address of the node's peer port.
    pub address: Address,
    /// The fingerprint of the node's identity key.
    pub fingerprint: Fingerprint,
    pub role: Role,
    pub status: NodeStatus,
    /// Whether the node is currently a Raft voter.
    pub votes: bool,
    pub version: Option<Version>,
    /// The index of the last applied log entry.
    pub applied: Option<u64>,
    /// How many times the node has started.
    pub boot: Option<u64>,
    /// The age of the node's last status message. `None` for the observer, or if none has arrived.
    pub hello_ms: Option<u64>,
    /// Why the observer doesn't trust the node.
    pub untrusted_because: Option<String>,
    /// Why the node doesn't trust the observer, or why the last request to it failed.
    pub error: Option<String>,
    #[serde(default, rename = "silence")]
    pub unreachable_reason: Option<UnreachableReason>,
    /// For each enabled key, whether the node can sign with it.
    pub can_sign: BTreeMap<PublicKeyHash, bool>,
    /// The keys that the node accesses through an upstream signer.
    #[serde(default)]
    pub device_keys: BTreeSet<PublicKeyHash>,
    /// Whether the node has no keystore.
    #[serde(default)]
    pub votes_only: bool,
    /// Whether the node has ever reported `votes_only` to the observer.
    #[serde(default)]
    pub votes_only_known: bool,
    /// Whether the node joined without keys, because it may be replacing a voting-only node.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub role_undecided: bool,
    /// The time since the node last passed `quorate drill`.
    pub drill_age_s: Option<u64>,
    /// Whether the node's most recent drill failed.
    #[serde(default)]
    pub drill_failed: bool,
    /// Whether the node is shutting down.
    pub draining: bool,
    /// Whether the node has found damage to its data, and so won't start again.
    #[serde(default)]
    pub damaged: bool,
    #[serde(default)]
    pub power: Power,
    /// The log formats that the node can read.
    pub formats: Vec<u16>,
    #[serde(skip)]
    pub facts: NodeFacts,
}

impl NodeReport {
    /// Returns the name of one of `nodes`, or "node ID" if it isn't known.
    pub fn name_among(nodes: &[Self], id: NodeId) -> String {
        match nodes.iter().find(|node| node.id == id) {
            Some(node) if !node.name.is_empty() => node.name.clone(),
            Some(_) | None => format!("node {id}"),
        }
    }

    /// Returns whether any of `nodes` keeps this key in a hardware signer.
    pub fn any_has_in_device(nodes: &[Self], key: &PublicKeyHash) -> bool {
        nodes.iter().any(|node| node.device_keys.contains(key))
    }

    /// Returns whether its signer API listens only on loopback. Until the node has said so, that is
    /// plausible only if its peers reach it there too.
    pub fn is_loopback_only(&self) -> bool {
        let diagnostics = &self.facts.diagnostics;
        if diagnostics.ports.is_some() {
            return diagnostics.is_loopback_only;
        }
        self.address.ip().is_some_and(|ip| ip.is_loopback())
    }

    /// Formats the node as `name (address)`.
    pub fn describe(&self) -> String {
        format!("{} ({})", self.name, self.address.without_default_port())
    }

    /// Returns whether the node has sent a status message recently.
    pub fn is_responsive(&self) -> bool {
        self.role != Role::Unknown
    }

    /// Returns the enabled keys that the node should be able to sign with but can't.
    pub fn unusable_keys(&self) -> impl Iterator<Item = PublicKeyHash> {
        self.can_sign
            .iter()
            .filter(|(_, can_sign)| !**can_sign && !self.votes_only)
            .map(|(key, _)| *key)
    }

    /// Describes how many of the enabled keys the node can use.
    pub(crate) fn describe_usable_keys(&self) -> String {
        if self.votes_only {
            return "voting only".to_owned();
        }

        let usable = self.can_sign.values().filter(|can_sign| **can_sign).count();
        format!("{usable} of {}", self.can_sign.len())
    }

    pub(crate) fn faults(&self) -> &[Fault] {
        &self.facts.diagnostics.faults
    }

    pub(crate) fn keystore_fault(&self) -> Option<&Fault> {
        self.faults()
            .iter()
            .find(|fault| matches!(fault, Fault::Keystore { .. }))
    }
}

#[derive(Clone, Copy, Debug, Deserialize, Eq, PartialEq, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum Role {
    Leader,
    Follower,
    /// The node's last status message is too old to tell.
    Unknown,
}

/// Details that the diagnosis needs but `--json` doesn't print.
#[derive(Clone, Debug, Default)]
pub struct NodeFacts {
    pub diagnostics: NodeDiagnostics,
    /// Why the node doesn't trust the observer.
    pub distrust_reason: Option<String>,
    pub stuck: Option<StuckReason>,
    /// The peers that the node can't reach.
    pub unreachable: BTreeSet<NodeId>,
    pub disk: DiskHealth,
    /// How far the node's clock is from every other clock, if that exceeds the tolerance.
    pub clock_skew_s: Option<u64>,
}

/// Why a node is unreachable even though something is listening at its address.
#[derive(Clone, Copy, Debug, Deserialize, Eq, PartialEq, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum UnreachableReason {
    /// The listener runs an incompatible version.
    OtherVersion,
    /// The listener doesn't know this cluster.
    Stranger,
    /// The listener has a different identity key.
    OtherNode,
}

/// Why a reachable node isn't making progress.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum StuckReason {
    /// Writes to its disk or audit file hang.
    Disk,
    /// It hasn't applied entries that the leader appended some time ago.
    Behind,
}
