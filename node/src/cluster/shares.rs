//! Finds out which nodes can sign together with their shares, and when old shares may be deleted.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use serde::{Deserialize, Serialize};
use tezos::PublicKeyHash;
use tezos::printed::read_some_line;
use tokio::task::spawn_blocking;

use super::{Capabilities, Cluster, View};
use crate::keys::Keyring;
use crate::keys::share::{Holding, Holdings, ShareReport};

/// The time limit for a peer that only reads its memory.
const QUERY_TIMEOUT: Duration = Duration::from_secs(2);

/// The shares of one node.
#[derive(Clone, Debug, Default, Deserialize, Eq, PartialEq, Serialize)]
pub struct NodeShares {
    /// What it has now.
    pub holdings: Holdings,
    /// The keys whose old shares it has just deleted.
    pub deleted: BTreeSet<PublicKeyHash>,
    /// Why it could not delete them.
    #[serde(deserialize_with = "read_some_line")]
    pub error: Option<String>,
}

/// Returns how many of these nodes may fail while the others sign with a key; `None` if they cannot sign with it.
pub(super) fn key_fault_tolerance(
    key: &PublicKeyHash,
    nodes: &BTreeMap<u64, Capabilities>,
) -> Option<usize> {
    let holding = |id| nodes.get(&id)?.shares.get(key);
    let shares = nodes
        .keys()
        .filter_map(|id| holding(*id))
        .flat_map(|it| &it.shares);
    let with_shares = shares
        .filter_map(|share| share.spare(|id| holding(id).is_some_and(|it| it.has(id, share.id))));
    let whole = nodes.values().filter(|node| node.has_whole_key(key));
    with_shares.max().max(whole.count().checked_sub(1))
}

impl View {
    /// Returns whether enough other nodes have a share that fits one of this node. A node that has sent no hello since
    /// the start counts until it is silent, so that a restart does not move the leadership.
    pub(crate) fn has_partners(&self, key: &PublicKeyHash, own: &Holding) -> bool {
        let helps = |id: u64, share: &ShareReport| match self.peers.get(&id) {
            _ if self.me == Some(id) => own.has(id, share.id),
            Some(peer) if !peer.has_ended() && !self.silent.contains(&id) => {
                peer.hello.is_none()
                    || peer
                        .extensions
                        .shares
                        .get(key)
                        .is_some_and(|other| other.has(id, share.id))
            }
            Some(_) | None => false,
        };
        let mut shares = own
            .shares
            .iter()
            .filter(|share| self.me == Some(share.holder));
        shares.any(|share| share.spare(|id| helps(id, share)).is_some())
    }
}

impl Cluster {
    /// Returns the shares of all other nodes. With `delete_old`, each of them first does what [`Self::own_shares`] does.
    pub(crate) async fn shares_of_peers(
        &self,
        delete_old: bool,
    ) -> BTreeMap<u64, Result<NodeShares, String>> {
        let peers: Vec<u64> = self.view().borrow().peers.keys().copied().collect();
        let within = match delete_old {
            true => self.0.context.times.operator_deadline,
            false => QUERY_TIMEOUT,
        };
        let asked = peers.into_iter().map(|id| async move {
            let shares = self.shares(id, delete_old, within).await;
            (id, shares.map_err(|error| error.to_string()))
        });
        join_all(asked).await.into_iter().collect()
    }

    /// Returns the shares of this node. With `delete_old`, it first deletes those that no node needs any longer.
    ///
    /// **Invariant:** each node asks the holders itself. So a node that lies cannot make another one delete a share
    /// before the honest ones have the new split.
    pub(crate) async fn own_shares(&self, keyring: &Arc<Keyring>, delete_old: bool) -> NodeShares {
        let mut own = NodeShares {
            holdings: keyring.holdings(),
            ..NodeShares::default()
        };
        let me = self.view().borrow().me;
        let has_old = own
            .holdings
            .values()
            .any(|holding| !holding.old().is_empty());
        let Some(me) = me.filter(|_| delete_old && has_old) else {
            return own;
        };
        let peers = self
            .shares_of_peers(false)
            .await
            .into_iter()
            .filter_map(|(id, shares)| Some((id, shares.ok()?.holdings)));
        let all = peers.chain([(me, own.holdings.clone())]).collect();
        let mut ids = BTreeSet::new();
        for (key, holding) in &own.holdings {
            if !holding.old().is_empty() && is_split_complete(key, holding, &all) {
                ids.extend(holding.old());
                own.deleted.insert(*key);
            }
        }
        if ids.is_empty() {
            return own;
        }
        let (deleting, timeout) = (
            Arc::clone(keyring),
            self.0.context.times.operator_deadline.div_f32(2.0),
        );
        let deleted = spawn_blocking(move || deleting.delete_shares(&ids, timeout)).await;
        own.error = match deleted {
            Ok(deleted) => deleted.err().map(|error| error.what),
            Err(ended) => Some(ended.to_string()),
        };
        own.holdings = keyring.holdings();
        let is_gone = |key: &_| {
            own.holdings
                .get(key)
                .is_some_and(|now| now.old().is_empty())
        };
        own.deleted.retain(is_gone);
        for key in &own.deleted {
            tracing::info!(%key, "deleted the old shares");
        }
        own
    }
}

/// Returns whether each holder of this node's newest split has its share of it, and none has a newer one.
fn is_split_complete(key: &PublicKeyHash, own: &Holding, all: &BTreeMap<u64, Holdings>) -> bool {
    own.shares.last().is_some_and(|newest| {
        newest.holders.iter().all(|holder| {
            let theirs = all.get(holder).and_then(|all| all.get(key)?.shares.last());
            theirs.is_some_and(|theirs| (theirs.id, theirs.holder) == (newest.id, *holder))
        })
    })
}

#[cfg(test)]
mod tests {
    use tezos::Digest;

    use super::*;

    /// Its id and its holders.
    type Split = (u8, [u64; 3]);

    const OLD: Split = (1, [1, 2, 3]);
    const NEW: Split = (2, [1, 2, 4]);

    fn key() -> PublicKeyHash {
        PublicKeyHash::from_bytes(&[3; 21]).unwrap()
    }

    fn holdings(holder: u64, splits: &[Split]) -> Holdings {
        let shares = splits.iter().map(|(id, holders)| ShareReport {
            id: Digest([*id; 32]),
            threshold: 2,
            holders: (*holders).into(),
            holder,
        });
        let holding = Holding {
            shares: shares.collect(),
            has_whole_key: false,
        };
        [(key(), holding)].into()
    }

    #[test]
    fn only_shares_of_one_split_count_together() {
        let spare = |nodes: &[(u64, &[Split])]| {
            let nodes = nodes.iter().map(|(id, splits)| {
                let node = Capabilities {
                    can_sign: [(key(), true)].into(),
                    shares: holdings(*id, splits),
                    ..Capabilities::default()
                };
                (*id, node)
            });
            key_fault_tolerance(&key(), &nodes.collect())
        };
        assert_eq!(spare(&[(1, &[OLD]), (2, &[OLD]), (3, &[OLD])]), Some(1));
        assert_eq!(spare(&[(1, &[OLD]), (2, &[OLD]), (4, &[])]), Some(0));
        assert_eq!(
            spare(&[(1, &[OLD, NEW]), (2, &[OLD]), (4, &[NEW])]),
            Some(0)
        );
        assert_eq!(spare(&[(2, &[OLD]), (4, &[NEW])]), None);
    }

    #[test]
    fn a_split_is_complete_when_it_is_the_newest_of_all_holders() {
        let own = holdings(1, &[OLD, NEW]);
        let is_split_complete = |second: Holdings, fourth: Option<Holdings>| {
            let all = [(1, own.clone()), (2, second)]
                .into_iter()
                .chain(fourth.map(|fourth| (4, fourth)))
                .collect();
            is_split_complete(&key(), &own[&key()], &all)
        };
        let new = |holder| holdings(holder, &[OLD, NEW]);
        assert!(is_split_complete(new(2), Some(new(4))));
        assert!(!is_split_complete(new(2), None), "node 4 does not respond");
        assert!(!is_split_complete(holdings(2, &[OLD]), Some(new(4))));
        assert!(!is_split_complete(holdings(2, &[NEW, OLD]), Some(new(4))));
        assert!(
            !is_split_complete(new(2), Some(new(2))),
            "the share of another node"
        );
    }
}
