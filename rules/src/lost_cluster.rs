//! A cluster that lost its majority, and whose keys this one has recovered.
//!
//! Its nodes may get their power back, form a majority, and sign what the new cluster signs too. So
//! the new cluster orders each of them to stop. The old nodes do not know the keys of the new ones.
//! What proves the order to them is a signature with a key of their baker: only the new cluster can
//! make one.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use tezos::{Digest, PublicKeyHash, Signature};

use crate::member::Member;
use crate::state::State;

/// The maximum number of keys that sign an order. Each node of the lost cluster should know one of
/// them.
pub const ORDERS_MAX: usize = 8;

/// What is known of a lost cluster.
#[derive(Clone, Debug, Default, Deserialize, Eq, PartialEq, Serialize)]
pub struct LostCluster {
    /// Its nodes, by their old ids.
    pub nodes: BTreeMap<u64, LostNode>,
    /// The signatures of its [`StopOrder`].
    pub orders: Orders,
}

/// A node of a lost cluster.
#[derive(Clone, Debug, Deserialize, Eq, PartialEq, Serialize)]
pub struct LostNode {
    /// Its last address, and its key.
    pub member: Member,
    /// Whether it can never sign again: it has stopped permanently, or its disk is destroyed.
    pub stopped: bool,
}

/// Signatures of a [`StopOrder`], by the key that made them.
pub type Orders = BTreeMap<PublicKeyHash, Signature>;

/// Orders the nodes of a lost cluster to stop permanently.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct StopOrder {
    text: String,
    digest: Digest,
}

impl LostCluster {
    /// Returns the nodes that may still sign.
    pub fn missing(&self) -> impl Iterator<Item = (u64, &Member)> {
        let nodes = self.nodes.iter().filter(|(_, node)| !node.stopped);
        nodes.map(|(id, node)| (*id, &node.member))
    }

    /// Adds the nodes and orders of `other`. The order of several calls does not matter, and neither do
    /// repeated ones.
    pub fn merge(&mut self, other: &Self) {
        for (id, node) in &other.nodes {
            let known = self.nodes.entry(*id).or_insert_with(|| node.clone());
            known.stopped |= node.stopped;
        }
        for (key, signature) in &other.orders {
            let room = self.orders.len() < ORDERS_MAX;
            if room && !self.orders.contains_key(key) {
                self.orders.insert(*key, signature.clone());
            }
        }
    }
}

impl StopOrder {
    /// Creates the order for a cluster. It is no message of Tezos: none starts with a `Q`.
    #[must_use]
    pub fn new(cluster: [u8; 16]) -> Self {
        let cluster = hex::encode(cluster);
        let text = format!("Quorate: another cluster signs with this key. Stop cluster {cluster}.");
        let digest = Digest::of(text.as_bytes());
        Self { text, digest }
    }

    /// Returns the bytes to sign.
    pub const fn bytes(&self) -> &[u8] {
        self.text.as_bytes()
    }

    /// Returns the BLAKE2b-256 hash of these bytes.
    pub const fn digest(&self) -> Digest {
        self.digest
    }

    /// Returns whether an enrolled key has signed this order.
    pub fn is_signed(&self, state: &State, orders: &Orders) -> bool {
        orders.iter().take(ORDERS_MAX).any(|(hash, signature)| {
            let key = state.keys.get(hash);
            key.is_some_and(|key| key.public_key.verify(self.bytes(), signature).is_ok())
        })
    }
}
