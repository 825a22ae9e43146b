//! Waits until no node can still sign with a grant from before an operator's command.

use std::collections::BTreeMap;
use std::time::Duration;

use rules::state::NodeStatus;
use serde::{Deserialize, Serialize};
use tokio::time::{Instant, sleep_until};

use super::Cluster;

/// The nodes that may still hold a grant from before an entry.
#[derive(Clone, Debug, Default, Deserialize, Eq, PartialEq, Serialize)]
pub struct OutstandingGrants {
    /// The nodes, and why each may hold one.
    pub waiting: BTreeMap<u64, OutstandingReason>,
}

/// Why a node may still hold a grant.
#[derive(Clone, Debug, Deserialize, Eq, PartialEq, Serialize)]
pub enum OutstandingReason {
    /// It has sent no hello. It may be cut off and hold a grant.
    NotHeard,
    /// It has not applied the entry yet.
    Behind {
        /// The last entry that it has applied.
        applied: Option<u64>,
    },
    /// It holds a grant from an earlier entry.
    Granted {
        /// The earliest entry that such a grant may come from.
        outstanding: u64,
    },
}

impl OutstandingGrants {
    /// Returns whether no node can hold such a grant.
    #[must_use]
    pub fn done(&self) -> bool {
        self.waiting.is_empty()
    }
}

impl Cluster {
    /// Waits until every voter has applied the entry at `index` and holds no grant from before it,
    /// or until `deadline`. Returns the nodes that may still hold one.
    pub async fn outstanding(&self, index: u64, deadline: Instant) -> OutstandingGrants {
        loop {
            let outstanding = self.outstanding_now(index);
            if outstanding.done() || Instant::now() >= deadline {
                return outstanding;
            }
            // Hellos come twice a second, but this node's own grants may end at any time.
            let soon = Instant::now().checked_add(Duration::from_millis(50));
            sleep_until(soon.unwrap_or(deadline).min(deadline)).await;
        }
    }

    fn outstanding_now(&self, index: u64) -> OutstandingGrants {
        let view = self.0.context.view.borrow().clone();
        let Some(replica) = self.replica() else {
            return OutstandingGrants {
                waiting: BTreeMap::from([(0, OutstandingReason::NotHeard)]),
            };
        };
        // A node that no longer votes may still hold a grant from when it was the leader.
        let never_voted = |id: &&u64| {
            let node = view.nodes.get(id);
            node.is_some_and(|node| node.status == NodeStatus::Joining)
        };
        let waiting = view.members.keys().filter(|id| !never_voted(id));
        let waiting = waiting.filter_map(|id| {
            let waiting = if Some(*id) == view.me {
                let applied = replica.state().applied().map(|id| id.index);
                check(index, applied, replica.outstanding())
            } else {
                match view.peers.get(id).and_then(|peer| peer.hello.as_ref()) {
                    Some(hello) => check(index, hello.applied, hello.outstanding),
                    None => Some(OutstandingReason::NotHeard),
                }
            };
            Some((*id, waiting?))
        });
        OutstandingGrants {
            waiting: waiting.collect(),
        }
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
