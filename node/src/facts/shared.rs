//! Collects what the members know of shared keys.
//!
//! A node stores only what the whole key has signed. Anything else counts while the member that says it is in the
//! cluster, so a hacked node leaves nothing behind.

use std::collections::BTreeSet;

use status::{Note, OldNode};
use tezos::{Curve, PublicKey, PublicKeyHash};

use super::Observer;
use crate::cluster::View;

impl Observer {
    fn notes_of_peers(&self, view: &View) -> impl Iterator<Item = Note> {
        view.members
            .keys()
            .filter(|id| view.me != Some(**id))
            .filter_map(|id| self.note_of(view, *id))
    }

    pub(super) fn shared_keys(&self, view: &View) -> BTreeSet<PublicKeyHash> {
        // Version 0.6.0 has nothing in its notes.
        let peers = view.members.keys().filter_map(|id| view.peers.get(id));
        let held = peers.flat_map(|peer| peer.extensions.shares.keys().copied());
        let noted = self
            .notes_of_peers(view)
            .flat_map(|note| note.shared.into_keys());
        let all = self
            .keyring
            .records()
            .0
            .into_keys()
            .chain(held)
            .chain(noted);
        all.filter(|key| key.curve() == Curve::Bls12_381).collect()
    }

    /// Stores the newest splits that the other members know.
    pub(super) fn follow_shared_keys(&self, view: &View) {
        let shared = self.notes_of_peers(view).flat_map(|note| note.shared);
        let splits: Vec<_> = shared
            .filter_map(|(key, split)| Some((key, split?)))
            .collect();
        if let Some(replica) = self.cluster.replica() {
            self.keyring.follow(replica, &splits);
        }
    }

    pub(super) fn extra_bakers(&self) -> Vec<(PublicKeyHash, PublicKey)> {
        let extra = self.keyring.holdings().into_keys().filter_map(|key| {
            let authorized = self
                .cluster
                .replica()?
                .state()
                .keys
                .get(&key)?
                .policy
                .authorized_keys
                .clone();
            let (fitting, extra): (Vec<_>, _) = self
                .keyring
                .bakers(&key)
                .into_iter()
                .partition(|it| authorized.contains(it));
            // Otherwise it cannot sign at all, which is another problem.
            Some((
                key,
                extra.into_iter().next().filter(|_| !fitting.is_empty())?,
            ))
        });
        extra.collect()
    }

    /// Neither a share nor a device signs an order to stop.
    pub(super) fn old_nodes(&self, cannot_order: bool) -> Vec<OldNode> {
        let lost = self
            .cluster
            .replica()
            .map(|replica| replica.state().lost_clusters.clone())
            .unwrap_or_default();
        let is_signed = |id: &str| {
            lost.iter()
                .any(|(cluster, it)| hex::encode(cluster) == id && !it.orders.is_empty())
        };
        let nodes = self.cluster.old_nodes().into_iter();
        nodes
            .map(|node| OldNode {
                has_no_order: cannot_order && !is_signed(&node.cluster_id),
                ..node
            })
            .collect()
    }
}
