//! Reports the shares of threshold keys across the cluster, and deletes obsolete ones.
//!
//! Each time a key is split, its holders receive a new set of shares, and only shares from the same
//! split can sign together. A node therefore keeps its old shares until every holder has the new
//! split.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use rules::NodeId;
use tezos::PublicKeyHash;
use tokio::task::spawn_blocking;

use crate::cluster::forwarding::ForwardedAction;
use crate::cluster::{Cluster, NodeShares};
use crate::keys::Keyring;
use crate::keys::share::{HeldShares, HeldSharesByKey};

/// The timeout for a query that the peer can answer from memory.
const QUERY_TIMEOUT: Duration = Duration::from_secs(2);

impl Cluster {
    /// Calls [`Self::own_shares`] on every peer, and returns the results by node.
    pub(crate) async fn shares_of_peers(
        &self,
        delete_old: bool,
    ) -> BTreeMap<NodeId, Result<NodeShares, String>> {
        let peers: Vec<NodeId> = self.view().borrow().peers.keys().copied().collect();
        let timeout = if delete_old {
            self.0.context.times.operator_deadline
        } else {
            QUERY_TIMEOUT
        };

        let requests = peers.into_iter().map(|id| async move {
            let action = ForwardedAction::Shares { delete_old };
            let shares = self.call::<NodeShares>(id, action, timeout).await;
            (id, shares.map_err(|error| error.to_string()))
        });
        join_all(requests).await.into_iter().collect()
    }

    /// Returns the shares of each peer that responds.
    async fn holdings_of_peers(&self) -> BTreeMap<NodeId, HeldSharesByKey> {
        let mut shares_by_node = BTreeMap::new();
        let delete_old = false;
        for (id, response) in self.shares_of_peers(delete_old).await {
            if let Ok(shares) = response {
                shares_by_node.insert(id, shares.holdings);
            }
        }
        shares_by_node
    }

    /// Reports this node's shares, after deleting the obsolete ones if `delete_old` is set.
    ///
    /// **Invariant:** each node queries the holders itself, so a Byzantine node can't make it
    /// delete a share before the honest nodes have the new split.
    pub(crate) async fn own_shares(&self, keyring: &Arc<Keyring>, delete_old: bool) -> NodeShares {
        let mut report = NodeShares {
            holdings: keyring.share_ring().all_held_shares(),
            ..NodeShares::default()
        };
        let Some(own_id) = self.view().borrow().own_id else {
            return report;
        };
        let has_old = report
            .holdings
            .values()
            .any(|held| !held.old_split_ids().is_empty());
        if !delete_old || !has_old {
            return report;
        }

        let mut shares_by_node = self.holdings_of_peers().await;
        shares_by_node.insert(own_id, report.holdings.clone());

        let mut obsolete = BTreeSet::new();
        for (key, held) in &report.holdings {
            if !held.old_split_ids().is_empty() && is_split_complete(key, held, &shares_by_node) {
                obsolete.extend(held.old_split_ids());
                report.deleted.insert(*key);
            }
        }
        if obsolete.is_empty() {
            return report;
        }

        // A peer waits only `operator_deadline` for this report, including the queries above.
        let timeout = self.0.context.times.operator_deadline.div_f32(2.0);
        let deletion = spawn_blocking({
            let keyring = Arc::clone(keyring);
            move || keyring.share_ring().delete_shares(&obsolete, timeout)
        });
        report.error = match deletion.await {
            Ok(result) => result.err().map(|error| error.message),
            Err(join_error) => Some(join_error.to_string()),
        };

        // The deletion can fail partway, so report only the shares that are really gone.
        report.holdings = keyring.share_ring().all_held_shares();
        report.deleted.retain(|key| {
            report
                .holdings
                .get(key)
                .is_some_and(|held| held.old_split_ids().is_empty())
        });
        for key in &report.deleted {
            tracing::info!(%key, "deleted the old shares");
        }
        report
    }
}

/// Returns whether every holder of this node's newest split has its own share of that split, and
/// nothing newer.
fn is_split_complete(
    key: &PublicKeyHash,
    own: &HeldShares,
    shares_by_node: &BTreeMap<NodeId, HeldSharesByKey>,
) -> bool {
    let Some(newest) = own.shares.last() else {
        return false;
    };

    newest.holders.iter().all(|holder| {
        shares_by_node
            .get(holder)
            .and_then(|by_key| by_key.get(key)?.shares.last())
            .is_some_and(|share| share.id == newest.id && share.holder == *holder)
    })
}

#[cfg(test)]
mod tests {
    use tezos::Digest;

    use super::*;
    use crate::cluster::capabilities::{Capabilities, key_fault_tolerance};
    use crate::keys::share::ShareReport;

    /// The ID of a split, and the nodes that hold its shares.
    type Split = (u8, [u64; 3]);

    const OLD: Split = (1, [1, 2, 3]);
    const NEW: Split = (2, [1, 2, 4]);

    fn key() -> PublicKeyHash {
        PublicKeyHash::from_bytes(&[3; 21]).unwrap()
    }

    fn held_shares(holder: u64, splits: &[Split]) -> HeldSharesByKey {
        let shares = splits.iter().map(|(id, holders)| ShareReport {
            id: Digest([*id; 32]),
            threshold: 2,
            holders: holders.map(NodeId).into(),
            holder: NodeId(holder),
        });
        let held = HeldShares {
            shares: shares.collect(),
            has_whole_key: false,
        };
        [(key(), held)].into()
    }

    #[test]
    fn only_shares_of_one_split_count_together() {
        let tolerance_of = |nodes: &[(u64, &[Split])]| {
            let nodes = nodes.iter().map(|(id, splits)| {
                let node = Capabilities {
                    can_sign: [(key(), true)].into(),
                    shares: held_shares(*id, splits),
                    ..Capabilities::default()
                };
                (NodeId(*id), node)
            });
            key_fault_tolerance(&key(), &nodes.collect())
        };

        assert_eq!(
            tolerance_of(&[(1, &[OLD]), (2, &[OLD]), (3, &[OLD])]),
            Some(1)
        );
        assert_eq!(tolerance_of(&[(1, &[OLD]), (2, &[OLD]), (4, &[])]), Some(0));
        assert_eq!(
            tolerance_of(&[(1, &[OLD, NEW]), (2, &[OLD]), (4, &[NEW])]),
            Some(0)
        );
        assert_eq!(tolerance_of(&[(2, &[OLD]), (4, &[NEW])]), None);
    }

    #[test]
    fn a_split_is_complete_when_it_is_the_newest_of_all_holders() {
        let own = held_shares(1, &[OLD, NEW]);
        let is_split_complete = |second: HeldSharesByKey, fourth: Option<HeldSharesByKey>| {
            let mut by_node = BTreeMap::from([(NodeId(1), own.clone()), (NodeId(2), second)]);
            if let Some(fourth) = fourth {
                by_node.insert(NodeId(4), fourth);
            }
            is_split_complete(&key(), &own[&key()], &by_node)
        };
        let new = |holder| held_shares(holder, &[OLD, NEW]);

        assert!(is_split_complete(new(2), Some(new(4))));
        assert!(!is_split_complete(new(2), None), "node 4 does not respond");
        assert!(!is_split_complete(held_shares(2, &[OLD]), Some(new(4))));
        assert!(!is_split_complete(
            held_shares(2, &[NEW, OLD]),
            Some(new(4))
        ));
        assert!(
            !is_split_complete(new(2), Some(new(2))),
            "the share of another node"
        );
    }
}
