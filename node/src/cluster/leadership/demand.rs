//! Tracks which keys the baker is using, and where its requests enter the cluster.
//!
//! Ages are relative to the latest request, so an idle baker's demand doesn't change.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use rules::NodeId;
use rules::state::KeyRole;
use tezos::PublicKeyHash;
use tokio::time::Instant;

/// Requests this close together belong to the same level.
const SAME_LEVEL: Duration = Duration::from_secs(2);

/// A key is no longer in use after a few levels in which only other keys were requested.
const IN_USE: Duration = Duration::from_secs(15);

/// The consensus requests that the current leader has received.
#[derive(Debug, Default)]
pub(super) struct Demand {
    keys: BTreeMap<PublicKeyHash, KeyUse>,
    entry_nodes: BTreeMap<NodeId, Instant>,
}

#[derive(Debug)]
struct KeyUse {
    first: Instant,
    last: Instant,
    /// Octez requests a companion key only when it has DAL content, so the key stays in use with
    /// its consensus key.
    companions: BTreeMap<PublicKeyHash, Self>,
}

impl Demand {
    pub(super) fn record(
        &mut self,
        key: PublicKeyHash,
        role: KeyRole,
        entry_node: NodeId,
        now: Instant,
    ) {
        self.entry_nodes
            .retain(|_, last| now.duration_since(*last) < SAME_LEVEL);
        self.entry_nodes.insert(entry_node, now);
        self.keys
            .retain(|_, usage| now.duration_since(usage.last) < IN_USE);

        if role == KeyRole::Companion {
            // A request doesn't name its delegate, so attach the companion to every key that it
            // could belong to.
            for consensus in self.keys.values_mut() {
                record_use(&mut consensus.companions, key, now);
            }
            return;
        }

        record_use(&mut self.keys, key, now);
    }

    pub(super) fn keys(&self) -> BTreeSet<PublicKeyHash> {
        let companions = self
            .keys
            .values()
            .flat_map(|usage| usage.companions.keys())
            .copied();
        self.keys.keys().copied().chain(companions).collect()
    }

    pub(super) fn entry_nodes(&self) -> BTreeSet<NodeId> {
        self.entry_nodes.keys().copied().collect()
    }

    pub(super) fn last_request(&self) -> Option<Instant> {
        self.entry_nodes.values().max().copied()
    }
}

fn record_use(keys: &mut BTreeMap<PublicKeyHash, KeyUse>, key: PublicKeyHash, now: Instant) {
    let usage = keys.entry(key).or_insert(KeyUse {
        first: now,
        last: now,
        companions: BTreeMap::new(),
    });
    usage.last = now;

    // At a key rotation, requests for the old key stop when those for the new key begin. Waiting
    // for the old key to expire would cost several levels.
    let first = usage.first;
    keys.retain(|_, other| other.last >= first || now.duration_since(other.last) < SAME_LEVEL);
}
