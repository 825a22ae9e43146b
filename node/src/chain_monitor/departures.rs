//! Stops watching a baker that has left, so that its later troubles alert nobody here.

use std::collections::{BTreeMap, BTreeSet};

use tezos::PublicKeyHash;

use super::activity::KeyActivity;
use crate::cluster::Cluster;
use crate::hello::tallies::{BakerTally, Tallies};

/// Returns the disabled keys that every member has reported it doesn't hold.
pub(super) fn keys_deleted_everywhere(cluster: &Cluster) -> BTreeSet<PublicKeyHash> {
    let own = cluster.own_diagnostics();
    let mut deleted = own.map_or_default(|diagnostics| diagnostics.deleted_keys);

    let view = cluster.view();
    let view = view.borrow();
    for id in view.members.keys().filter(|id| view.own_id != Some(**id)) {
        let peer = view.peers.get(id);
        let diagnostics = peer.and_then(|peer| peer.trusted_extensions()?.diagnostics.as_ref());
        deleted.retain(|key| diagnostics.is_some_and(|report| report.deleted_keys.contains(key)));
    }
    deleted
}

/// A baker has left once all of its keys are `deleted`. It returns only with an enabled key, or it
/// would be back whenever a node is down.
pub(super) fn update(
    tallies: &mut Tallies,
    keys: &[KeyActivity],
    deleted: &BTreeSet<PublicKeyHash>,
) {
    let mut keys_by_baker = BTreeMap::<_, Vec<_>>::new();
    for key in keys {
        keys_by_baker.entry(key.baker).or_default().push(key);
    }

    for (address, baker) in &mut tallies.bakers {
        let Some(keys) = keys_by_baker.get(&Some(*address)) else {
            continue;
        };
        if keys.iter().any(|key| key.is_enabled) {
            baker.has_left = false;
        } else if keys.iter().all(|key| deleted.contains(&key.hash)) {
            **baker = BakerTally {
                has_left: true,
                ..BakerTally::default()
            };
        }
    }
}
