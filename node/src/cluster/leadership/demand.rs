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
    consensus_keys: BTreeMap<PublicKeyHash, KeyUse>,
    companion_keys: BTreeMap<PublicKeyHash, KeyUse>,
    entry_nodes: BTreeMap<NodeId, Instant>,
}

#[derive(Clone, Copy, Debug)]
struct KeyUse {
    first: Instant,
    last: Instant,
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

        let keys = match role {
            KeyRole::Baker | KeyRole::Consensus => &mut self.consensus_keys,
            KeyRole::Companion => &mut self.companion_keys,
        };
        let first = keys.get(&key).map_or(now, |usage| usage.first);
        keys.insert(key, KeyUse { first, last: now });
    }

    /// Forgets the keys that are no longer in use, and returns the others.
    pub(super) fn keys(&mut self) -> BTreeSet<PublicKeyHash> {
        let Some(latest) = self.last_request() else {
            return BTreeSet::new();
        };
        self.consensus_keys
            .retain(|_, usage| latest.duration_since(usage.last) < IN_USE);
        forget_replaced(&mut self.consensus_keys);

        // Octez requests a companion key only when it has DAL content, and a request doesn't name
        // its delegate. So a companion stays in use while any key that it could belong to does.
        let oldest = self.consensus_keys.values().map(|usage| usage.first).min();
        self.companion_keys
            .retain(|_, usage| oldest.is_some_and(|first| first <= usage.last));
        forget_replaced(&mut self.companion_keys);

        let companions = self.companion_keys.keys();
        self.consensus_keys
            .keys()
            .chain(companions)
            .copied()
            .collect()
    }

    pub(super) fn entry_nodes(&self) -> BTreeSet<NodeId> {
        self.entry_nodes.keys().copied().collect()
    }

    pub(super) fn last_request(&self) -> Option<Instant> {
        self.entry_nodes.values().max().copied()
    }
}

/// At a key rotation, requests for the old key stop when those for the new key begin. Waiting for
/// the old key to expire would cost several levels.
fn forget_replaced(keys: &mut BTreeMap<PublicKeyHash, KeyUse>) {
    let Some(newest) = keys.values().copied().max_by_key(|usage| usage.first) else {
        return;
    };
    keys.retain(|_, other| {
        other.last >= newest.first || newest.last.duration_since(other.last) < SAME_LEVEL
    });
}
