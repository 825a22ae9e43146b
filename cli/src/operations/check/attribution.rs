//! Works out whom the cluster's recent signatures were for, as evidence that a baker uses it.
//!
//! The evidence narrows from the host (its IP address) to a wallet (its
//! [authorized key](rules::state::Policy::authorized_keys)) to one baker [instance](BakerInstance).
//! Only `Signatures::ForThisHost` counts as proof. The other classes explain why there is none. A
//! signature is *recent* for `AGE_S_MAX`, which is ten minutes.
//!
//! A `RosterKey` is a node's description of an enabled key: `attested` lists its recent levels,
//! newest first, and `attested_s` is the age of its last attestation, whoever requested it.

use node::facts::{HostReport, RosterKey};
use rules::state::KeyRole;
use status::BLOCK_TIME_S;

use crate::baker_host::client::WalletClient;
use crate::baker_host::evidence::{AGE_S_MAX, Signatures};
use crate::baker_host::instances::BakerInstance;

/// Narrows the result of `for_wallet` to one running baker, by downgrading a signature that could
/// have been for another baker on this host.
pub(super) fn for_instance<'a>(
    instance: &BakerInstance<'a>,
    all_instances: &[BakerInstance<'a>],
    key: &RosterKey,
    nodes: &[HostReport],
) -> Option<Signatures> {
    let signatures = for_wallet(Some(instance.client), key, nodes)?;
    let Signatures::ForThisHost { age_s } = signatures else {
        return Some(signatures);
    };

    let has_twin = all_instances
        .iter()
        .any(|other| instance.is_indistinguishable_from(other, key));
    if has_twin || may_sign_without_cluster(instance, key, age_s) {
        return Some(Signatures::ForEitherBaker { age_s });
    }
    Some(signatures)
}

/// Returns whether a baker seems to be signing with the keys that it loaded before its wallet
/// changed. The cluster's signature, `age_s` ago, may then have been for a baker that has exited.
fn may_sign_without_cluster(instance: &BakerInstance<'_>, key: &RosterKey, age_s: u64) -> bool {
    if !instance.has_stale_keys() {
        return false;
    }
    // Octez stores each level before it asks, so even a connected baker is briefly ahead.
    if age_s <= 2 * BLOCK_TIME_S {
        return false;
    }

    let wallet_level = instance.client.wallet.highest_requested_level(key.key);
    let cluster_level = key.attested.first().copied();
    wallet_level > cluster_level
}

/// Classifies a key's recent signatures by whom they were for. Returns `None` to leave out a key
/// that says nothing about the baker: one that has been replaced, or one that is silent but isn't
/// expected to attest. Otherwise, the former could make a broken baker look connected, and the
/// latter could make a healthy one look overdue.
pub(super) fn for_wallet(
    client: Option<&WalletClient<'_>>,
    key: &RosterKey,
    nodes: &[HostReport],
) -> Option<Signatures> {
    if let Some(age_s) = wallet_signature_age_s(client, key, nodes)
        && age_s <= AGE_S_MAX
    {
        return is_registered(client, key).then_some(Signatures::ForThisHost { age_s });
    }

    if !should_attest(client, key) {
        return None;
    }
    // Nothing recent was for us, so the question is whether the key attests for anyone.
    Some(match key.attested_s {
        None => Signatures::NothingDue,
        Some(_) if key.has_no_rights => Signatures::NothingDue,
        Some(age_s) if age_s > AGE_S_MAX => Signatures::Lapsed,
        Some(_) => Signatures::Elsewhere,
    })
}

/// Returns whether a key is active or pending, as far as we know. The last signature of a replaced
/// key says nothing about its successor.
fn is_registered(client: Option<&WalletClient<'_>>, key: &RosterKey) -> bool {
    // Both lists come from the chain: the first through this host's lookup for the wallet, and the
    // second through the cluster's chain monitor. An empty list means that we don't know.
    let registered = match (client, &key.delegate) {
        (Some(client), _) if !client.needed_keys.is_empty() => &client.needed_keys,
        (_, Some(delegate)) if !delegate.keys.is_empty() => &delegate.keys,
        _ => return true,
    };
    registered.iter().any(|known| known.hash == key.key)
}

/// Returns whether a key is expected to attest.
pub(super) fn should_attest(client: Option<&WalletClient<'_>>, key: &RosterKey) -> bool {
    // A companion key signs only when there is DAL content.
    if key.never_attests || key.role == KeyRole::Companion {
        return false;
    }

    // A pending key has no rights yet. If neither this host nor the chain monitor knows the key's
    // state, assume that it is active, so that its silence is reported.
    let mut needed = client.into_iter().flat_map(|client| &client.needed_keys);
    match needed.find(|needed| needed.hash == key.key) {
        Some(needed) => needed.pending.is_none(),
        None => key
            .delegate
            .as_ref()
            .is_none_or(|delegate| delegate.signs_with(key.key)),
    }
}

/// Returns how many seconds ago any node last signed with a key for this host's IP address.
pub(super) fn host_signature_age_s(key: &RosterKey, nodes: &[HostReport]) -> Option<u64> {
    nodes
        .iter()
        .filter_map(|report| report.signed_s.get(&key.key))
        .min()
        .copied()
}

/// Returns how many seconds ago a key last signed for this wallet.
///
/// Two bakers can share an IP address, so the last level signed for the wallet's authorized key
/// refines what we know about the host. Without a wallet or authentication, that is all we have.
fn wallet_signature_age_s(
    client: Option<&WalletClient<'_>>,
    key: &RosterKey,
    nodes: &[HostReport],
) -> Option<u64> {
    let host_age_s = host_signature_age_s(key, nodes);
    let Some(client) = client else {
        return host_age_s;
    };
    let levels_by_authorized_key = &key.bakers;
    if levels_by_authorized_key.is_empty() {
        return host_age_s;
    }

    let own_levels = levels_by_authorized_key
        .iter()
        .filter(|(authorized_key, _)| client.can_sign_with(**authorized_key))
        .map(|(_, level)| *level);
    let Some(level) = own_levels.max() else {
        // The key has signed only for authorized keys that this wallet lacks.
        return None;
    };
    let recent_levels_were_for_others = key.attested.last().is_some_and(|oldest| level < *oldest);
    if recent_levels_were_for_others {
        return None;
    }

    // A copy of this wallet would have the same authorized key, but Octez stores the level only in
    // the wallet that requests it.
    let is_stored_here = || client.wallet.highest_requested_level(key.key) >= Some(level);
    let requested_last_attestation = key.is_latest(level) && is_stored_here();
    if !requested_last_attestation {
        return host_age_s;
    }

    // The last attestation counts too, because nodes forget hosts' addresses when they restart.
    host_age_s.into_iter().chain(key.attested_s).min()
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn a_silent_key_has_lapsed_only_if_its_baker_has_rights() {
        for has_no_rights in [false, true] {
            let key = json!({
                "key": "tz1KqTpEZ7Yob7QbPE4Hy4Wo8fHG8LhKxZSx",
                "role": "consensus",
                "authorized_keys": [],
                "bakers": {},
                "shared": false,
                "signs_text": false,
                "never_attests": false,
                "has_no_rights": has_no_rights,
                "attested": [],
                "attested_s": 9000,
            });
            let key = serde_json::from_value(key).unwrap();

            let signatures = for_wallet(None, &key, &[]).unwrap();
            assert_eq!(matches!(signatures, Signatures::Lapsed), !has_no_rights);
        }
    }
}
