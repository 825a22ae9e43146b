//! What a recovered cluster remembers about the cluster that it replaced.
//!
//! A cluster is *lost* when it can no longer form a quorum and a new cluster takes over its keys.
//! Its nodes might still come back, so the new cluster tracks them until each has been
//! [fenced](crate::fencing).

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use tezos::{PublicKeyHash, Signature};

use crate::NodeId;
use crate::member::Member;

/// The maximum number of signatures on a fencing order. Several keys sign it because an old node
/// can verify only the keys that it knows to be enrolled.
pub const FENCING_SIGNATURES_MAX: usize = 8;

/// The progress of fencing one lost cluster.
#[derive(Clone, Debug, Default, Deserialize, Eq, PartialEq, Serialize)]
pub struct LostCluster {
    /// The old nodes, by their IDs in the lost cluster.
    pub nodes: BTreeMap<NodeId, LostNode>,
    /// The signatures of the fencing order against the lost cluster.
    pub orders: FencingSignatures,
}

/// A node of a lost cluster.
#[derive(Clone, Debug, Deserialize, Eq, PartialEq, Serialize)]
pub struct LostNode {
    /// The node's last known address and its fingerprint.
    pub member: Member,
    /// Whether the node can never sign again, because it was fenced or its disk was destroyed.
    pub stopped: bool,
}

/// The signatures of a fencing order, by signing key.
pub type FencingSignatures = BTreeMap<PublicKeyHash, Signature>;

impl LostCluster {
    /// Returns the nodes that haven't been fenced yet, and so might still sign.
    pub fn unfenced_nodes(&self) -> impl Iterator<Item = (NodeId, &Member)> {
        self.nodes
            .iter()
            .filter(|(_, node)| !node.stopped)
            .map(|(id, node)| (*id, &node.member))
    }

    /// Adds the nodes and signatures in `other`. A stopped node stays stopped, so reports can
    /// arrive repeatedly and in any order.
    pub fn merge(&mut self, other: &Self) {
        for (id, node) in &other.nodes {
            let known = self.nodes.entry(*id).or_insert_with(|| node.clone());
            known.stopped |= node.stopped;
        }

        for (key, signature) in &other.orders {
            if self.orders.len() < FENCING_SIGNATURES_MAX && !self.orders.contains_key(key) {
                self.orders.insert(*key, signature.clone());
            }
        }
    }
}
