//! Works out which delegates a wallet bakes for, and so which keys it needs now or soon.
//!
//! A wallet needs those of its delegates' active and [pending](status::DelegateKey::pending) keys
//! that are in the [roster](Roster).

use std::collections::{BTreeMap, BTreeSet};

use futures_util::future::join_all;
use node::facts::{Roster, RosterKey};
use node::octez_node::OctezNode;
use status::{Delegate, DelegateKey};
use tezos::PublicKeyHash;

use super::client::{WalletClient, is_other_chain};
use super::connection::Connection;
use crate::local::http::get;

/// Limits the requests to octez-node for a wallet with a large address book.
const DELEGATE_LOOKUPS_MAX: usize = 16;

/// Fills in [`WalletClient::needed_keys`] for the wallets that a baker may use.
pub(crate) async fn find_needed_keys(
    clients: &mut [WalletClient<'_>],
    connection: &Connection,
    roster: &Roster,
) {
    let mut in_use: BTreeSet<_> = roster.keys.iter().map(|key| key.key).collect();
    in_use.retain(|key| {
        clients
            .iter()
            .any(|client| client.has_baker() && client.can_sign_with(*key))
    });

    // If no baker was found, any wallet could be the baker's.
    let has_baker = clients.iter().any(WalletClient::has_baker);
    let lookups = clients
        .iter_mut()
        .filter(|client| client.has_baker() || !has_baker || client.is_recorded_in(connection))
        .map(async |client| {
            let (in_cluster, elsewhere): (Vec<_>, Vec<_>) = needed_by(client, roster, &in_use)
                .await
                .into_iter()
                .partition(|needed| roster.keys.iter().any(|key| key.key == needed.hash));
            client.needed_keys = in_cluster;
            client.keys_elsewhere = elsewhere;
        });
    join_all(lookups).await;
}

/// Like [`find_needed_keys`], for a cluster that we know only by the URL of its load balancer.
pub(crate) async fn find_needed_keys_at(client: &mut WalletClient<'_>, url: &str) {
    if client.endpoint.chain().await.is_none() {
        return;
    }

    let mut delegates = look_up_delegates(client, &[]).await;
    delegates.retain(|_, keys| keys.iter().any(|key| client.can_sign_with(key.hash)));
    for key in delegates.into_values().flatten() {
        let response = get(&format!("{url}/keys/{}", key.hash), None).await;
        if response.is_ok_and(|response| response.status == 200) {
            client.needed_keys.push(key);
        } else {
            client.keys_elsewhere.push(key);
        }
    }
}

/// `in_use` are the keys in the wallets of this host's bakers.
async fn needed_by(
    client: &WalletClient<'_>,
    roster: &Roster,
    in_use: &BTreeSet<PublicKeyHash>,
) -> Vec<DelegateKey> {
    let chain = client.endpoint.chain().await;
    let own_keys: Vec<_> = roster
        .keys
        .iter()
        .filter(|key| client.can_sign_with(key.key))
        .collect();
    let mut delegates = merge(roster.keys.iter().filter_map(|key| key.delegate.as_ref()));

    // The cluster can take minutes to notice a registration, so prefer the baker's own octez-node.
    if chain.is_some() {
        delegates.extend(look_up_delegates(client, &own_keys).await);
    }

    let bakes_on_chain =
        client.is_in_use() && chain.is_some_and(|chain| !is_other_chain(chain, roster));
    // A key in the previous signer can be on the command line without being in the wallet.
    let mut named_elsewhere = client.named_keys();
    named_elsewhere.retain(|named| roster.keys.iter().all(|key| key.key != *named));

    // Keep the delegates that this wallet bakes for.
    delegates.retain(|address, keys| {
        let has_current_key = keys
            .iter()
            .any(|key| client.can_sign_with(key.hash) || named_elsewhere.contains(&key.hash));
        if has_current_key || has_former_key(&own_keys, *address) {
            return true;
        }

        // The manager key alone says little, because it may be there for voting or for another
        // network.
        let has_other_baker = keys.iter().any(|key| in_use.contains(&key.hash));
        client.can_sign_with(*address) && bakes_on_chain && !has_other_baker
    });

    delegates.into_values().flatten().collect()
}

/// Asks the wallet's octez-node for the keys of each delegate that the wallet may bake for.
async fn look_up_delegates(
    client: &WalletClient<'_>,
    own_keys: &[&RosterKey],
) -> BTreeMap<PublicKeyHash, Vec<DelegateKey>> {
    let mut delegates = BTreeMap::new();
    let Ok(octez_node) = client.endpoint.url.parse::<OctezNode>() else {
        return delegates;
    };

    let addresses = own_keys
        .iter()
        .filter_map(|key| Some(key.delegate.as_ref()?.address))
        .chain(client.named_keys())
        .chain(client.aliases.iter().map(|alias| alias.key));
    for address in limit_lookups(addresses) {
        if let Ok(keys) = octez_node.delegate_keys(address).await {
            delegates.insert(address, keys);
        }
    }
    delegates
}

/// Returns the first distinct addresses, up to the limit.
fn limit_lookups<T: Ord>(addresses: impl Iterator<Item = T>) -> BTreeSet<T> {
    let mut distinct = BTreeSet::new();
    for address in addresses {
        distinct.insert(address);
        if distinct.len() == DELEGATE_LOOKUPS_MAX {
            break;
        }
    }
    distinct
}

/// After a key rotation, the wallet may hold only the replaced key. The roster still links that key
/// to its delegate, which is how the wallet gets the successor.
fn has_former_key(own_keys: &[&RosterKey], manager_key: PublicKeyHash) -> bool {
    own_keys
        .iter()
        .filter(|key| key.key != manager_key)
        .filter_map(|key| key.delegate.as_ref())
        .any(|delegate| delegate.address == manager_key)
}

/// Returns the keys of each delegate. The cluster refreshes each key's report separately, so some
/// can be outdated.
fn merge<'a>(
    reports: impl Iterator<Item = &'a Delegate>,
) -> BTreeMap<PublicKeyHash, Vec<DelegateKey>> {
    let mut delegates: BTreeMap<_, Vec<DelegateKey>> = BTreeMap::new();
    for report in reports {
        let keys = delegates.entry(report.address).or_default();
        keys.extend(&report.keys);
        // `None` sorts first, so a key counts as active if any report says that it is.
        keys.sort_by_key(|key| (key.hash, key.pending));
        keys.dedup_by_key(|key| key.hash);
    }
    delegates
}

#[cfg(test)]
mod tests {
    use rules::state::KeyRole;

    use super::*;

    #[test]
    fn duplicates_do_not_count_toward_the_lookup_limit() {
        let addresses = (0..100_usize).flat_map(|address| [address, address]);
        assert_eq!(
            limit_lookups(addresses),
            BTreeSet::from_iter(0..DELEGATE_LOOKUPS_MAX)
        );
    }

    #[test]
    fn an_outdated_report_does_not_hide_a_pending_key() {
        let key = |hash: &str, pending| DelegateKey {
            hash: hash.parse().unwrap(),
            role: KeyRole::Consensus,
            pending,
        };
        let old = key("tz1KqTpEZ7Yob7QbPE4Hy4Wo8fHG8LhKxZSx", None);
        let new = key("tz1gjaF81ZRRvdzjobyfVNsAeSC6PScjfQwN", Some(9));

        let reports = [vec![old, new], vec![old]].map(|keys| Delegate {
            address: old.hash,
            keys,
            is_deactivated: false,
        });
        assert_eq!(merge(reports.iter())[&old.hash], [old, new]);
    }
}
