//! Collects what the members know about threshold keys.
//!
//! A node persists only statements that the full key has signed. Any other claim counts only while
//! its sender is a member, so a compromised node has no influence after it is removed.

use std::collections::BTreeSet;

use status::{NodeDiagnostics, OldNode};
use tezos::{Curve, PublicKey, PublicKeyHash, SplitNumber};

use super::Observer;
use crate::cluster::View;

impl Observer {
    fn peer_diagnostics(&self, view: &View) -> impl Iterator<Item = NodeDiagnostics> {
        view.members
            .keys()
            .filter(|id| view.own_id != Some(**id))
            .filter_map(|id| self.diagnostics_of(view, *id))
    }

    pub(crate) fn is_threshold_key(&self, key: &PublicKeyHash) -> bool {
        let view = self.cluster.view().borrow().clone();
        self.threshold_keys(&view).contains(key)
    }

    /// Returns the keys that this node or any other member considers to be threshold keys.
    pub(super) fn threshold_keys(&self, view: &View) -> BTreeSet<PublicKeyHash> {
        // A peer's shares count too, because its diagnostics can be missing or malformed.
        let held = view
            .members
            .keys()
            .filter_map(|id| view.peers.get(id))
            .flat_map(|peer| peer.extensions.shares.keys().copied());
        let reported = self
            .peer_diagnostics(view)
            .flat_map(|diagnostics| diagnostics.threshold_keys.into_keys());

        self.keyring
            .share_ring()
            .trust_state()
            .by_key
            .into_keys()
            .chain(held)
            .chain(reported)
            .filter(|key| key.curve() == Curve::Bls12_381)
            .collect()
    }

    /// Returns the newest [splits](tezos::Sharing) that the other members know.
    pub(super) fn reported_splits(&self, view: &View) -> Vec<(PublicKeyHash, SplitNumber)> {
        self.peer_diagnostics(view)
            .flat_map(|diagnostics| diagnostics.threshold_keys)
            .filter_map(|(key, split)| Some((key, split?)))
            .collect()
    }

    /// Returns the keys whose share trusts a client that the key's policy doesn't authorize.
    pub(super) fn extra_authorized_keys(&self) -> Vec<(PublicKeyHash, PublicKey)> {
        self.keyring
            .share_ring()
            .all_held_shares()
            .into_keys()
            .filter_map(|key| Some((key, self.extra_authorized_key(key)?)))
            .collect()
    }

    fn extra_authorized_key(&self, key: PublicKeyHash) -> Option<PublicKey> {
        let replica = self.cluster.replica()?;
        let authorized = replica
            .state()
            .keys
            .get(&key)?
            .policy
            .authorized_keys
            .clone();
        let trusted = self.keyring.share_ring().share_authorized_keys(&key);

        // A share that trusts no authorized key can't sign at all, which is reported separately.
        if !trusted.iter().any(|client| authorized.contains(client)) {
            return None;
        }
        trusted
            .into_iter()
            .find(|client| !authorized.contains(client))
    }

    /// Returns the nodes from before a recovery that could return, marking those that will never
    /// get a fencing order. `cannot_fence` means that no enabled key can sign an order, because
    /// each is a threshold key or in a hardware signer.
    pub(super) fn old_nodes(&self, cannot_fence: bool) -> Vec<OldNode> {
        let lost_clusters = self
            .cluster
            .replica()
            .map_or_default(|replica| replica.state().lost_clusters.clone());

        let mut nodes = self.cluster.old_nodes();
        let names = self.node_names();
        for node in &mut nodes {
            node.name = names.get(&node.fingerprint).cloned();

            let has_order = lost_clusters
                .iter()
                .any(|(id, lost)| id.to_string() == node.cluster_id && !lost.orders.is_empty());
            node.has_no_order = cannot_fence && !has_order;
        }
        nodes
    }
}
