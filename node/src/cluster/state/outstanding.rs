//! Waits until no node holds a grant from before a given log entry.
//!
//! Disabling a key prevents new grants, but a node may still be signing with one that it obtained
//! earlier. The key isn't safe to use elsewhere until those grants are gone.

use std::collections::BTreeMap;
use std::time::Duration;

use rules::NodeId;
use rules::state::NodeStatus;
use serde::{Deserialize, Serialize};
use tokio::time::{Instant, sleep_until};

use crate::cluster::Cluster;

/// Hellos arrive only twice a second, but this node's own grants can be released at any time.
const POLL_INTERVAL: Duration = Duration::from_millis(50);

/// The nodes that may still hold a grant from before an entry.
#[derive(Clone, Debug, Default, Deserialize, Eq, PartialEq, Serialize)]
pub struct OutstandingGrants {
    pub waiting: BTreeMap<NodeId, OutstandingReason>,
}

/// Why a node may still hold a grant.
#[derive(Clone, Debug, Deserialize, Eq, PartialEq, Serialize)]
pub enum OutstandingReason {
    /// The node has sent no hello, so it could be signing behind a network partition.
    NotHeard,
    /// The node hasn't applied the entry yet.
    Behind {
        /// The last entry that it has applied.
        applied: Option<u64>,
    },
    /// The node holds a grant from an earlier entry.
    Granted {
        /// The earliest entry that such a grant may come from.
        outstanding: u64,
    },
}

impl OutstandingGrants {
    /// Returns whether no node can hold such a grant.
    #[must_use]
    pub fn is_drained(&self) -> bool {
        self.waiting.is_empty()
    }
}

impl Cluster {
    /// Waits until every member that isn't still joining has applied the entry at `index` and holds
    /// no grant from before it, or until `deadline`. Returns the nodes that may still hold one.
    pub async fn wait_for_outstanding_grants(
        &self,
        index: u64,
        deadline: Instant,
    ) -> OutstandingGrants {
        loop {
            let outstanding = self.outstanding_now(index);
            if outstanding.is_drained() || Instant::now() >= deadline {
                return outstanding;
            }

            let next_poll = Instant::now().checked_add(POLL_INTERVAL);
            sleep_until(next_poll.unwrap_or(deadline).min(deadline)).await;
        }
    }

    fn outstanding_now(&self, index: u64) -> OutstandingGrants {
        let view = self.0.context.view.borrow().clone();
        // Outside a cluster there are no node IDs, but an empty result would mean that no grants
        // remain. Real IDs start at 1, so 0 serves as a placeholder.
        let Some(replica) = self.replica() else {
            return OutstandingGrants {
                waiting: BTreeMap::from([(NodeId(0), OutstandingReason::NotHeard)]),
            };
        };

        let mut waiting = BTreeMap::new();
        for id in view.members.keys() {
            // A joining node has never been the leader. A leaving node may have been, so it counts
            // even if it no longer votes.
            let status = view.nodes.get(id).map(|node| node.status);
            if status == Some(NodeStatus::Joining) {
                continue;
            }

            let reason = if Some(*id) == view.own_id {
                let applied = replica.state().applied().map(|id| id.index);
                check(index, applied, replica.lowest_outstanding_index())
            } else if let Some(hello) = view.peers.get(id).and_then(|peer| peer.hello.as_ref()) {
                check(index, hello.applied, hello.outstanding)
            } else {
                Some(OutstandingReason::NotHeard)
            };
            if let Some(reason) = reason {
                waiting.insert(*id, reason);
            }
        }
        OutstandingGrants { waiting }
    }
}

/// Returns why a node may still hold a grant from before `index`. `outstanding` must be read after
/// `applied`, so that any grant it misses comes from a later entry.
fn check(index: u64, applied: Option<u64>, outstanding: Option<u64>) -> Option<OutstandingReason> {
    if applied.is_none_or(|applied| applied < index) {
        return Some(OutstandingReason::Behind { applied });
    }

    let outstanding = outstanding.filter(|outstanding| *outstanding <= index)?;
    Some(OutstandingReason::Granted { outstanding })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_node_is_done_when_it_holds_no_earlier_grant() {
        assert_eq!(check(7, Some(7), None), None);
        assert_eq!(check(7, Some(9), Some(8)), None, "a later grant");
        assert_eq!(
            check(7, Some(9), Some(7)),
            Some(OutstandingReason::Granted { outstanding: 7 })
        );
        assert_eq!(
            check(7, Some(6), None),
            Some(OutstandingReason::Behind { applied: Some(6) })
        );
        assert_eq!(
            check(7, None, None),
            Some(OutstandingReason::Behind { applied: None })
        );
    }
}
