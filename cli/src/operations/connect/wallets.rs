//! Chooses the wallets to connect, and judges whether this host may have other bakers.

use std::path::Path;

use futures_util::future::join_all;
use node::facts::Roster;
use tezos::PublicKeyHash;

use crate::baker_host::client::WalletClient;
use crate::baker_host::connection::Connection;
use crate::baker_host::inventory::HostInventory;
use crate::baker_host::needed_keys::find_needed_keys;
use crate::local::wallets::{AUTHORIZED_KEY_ALIAS, SigningMethod, real_path};
use crate::ui::{Progress, output};

/// The wallets that are candidates for the cluster's keys.
pub(super) struct Wallets<'a> {
    pub(super) clients: Vec<WalletClient<'a>>,
    /// Whether nothing shows that a baker uses any of them.
    pub(super) is_guess: bool,
    /// Whether this host has, or may have, bakers that we won't connect.
    has_other_bakers: bool,
}

impl<'a> Wallets<'a> {
    /// Uses the wallet that the operator has `named`, or else those of the cluster's bakers.
    pub(super) async fn find(
        inventory: &'a HostInventory,
        named: Option<WalletClient<'a>>,
        connection: &Connection,
        roster: &Roster,
    ) -> Self {
        let _progress = Progress::start("Looking up your baker's keys on the chain");
        let is_named = named.is_some();
        let mut clients = match named {
            Some(client) => vec![client],
            None => inventory.clients_for(connection),
        };
        let has_other_networks = remove_other_networks(&mut clients, roster).await;
        find_needed_keys(&mut clients, connection, roster).await;

        let has_known_wallet = clients
            .iter()
            .any(|client| client.has_baker() || client.is_recorded_in(connection));
        let has_other_bakers = has_other_networks
            || may_miss_baker(inventory, &clients, is_named)
            || leaves_baker_behind(inventory, connection, &clients);
        Self {
            clients,
            is_guess: !is_named && !has_known_wallet,
            has_other_bakers,
        }
    }

    /// Returns the keys for which no baker here will need an old signer. A baker that we don't
    /// connect could need it for any of them.
    pub(super) const fn migrated_keys<'k>(
        &self,
        cluster_keys: &'k [PublicKeyHash],
    ) -> &'k [PublicKeyHash] {
        if self.has_other_bakers || self.is_guess {
            return &[];
        }
        cluster_keys
    }
}

/// Removes the wallets whose octez-node is on another chain, and returns whether there were any.
async fn remove_other_networks(clients: &mut Vec<WalletClient<'_>>, roster: &Roster) -> bool {
    let on_other_chain =
        join_all(clients.iter().map(|client| client.has_other_chain(roster))).await;
    for (client, has_other_chain) in std::mem::take(clients).into_iter().zip(&on_other_chain) {
        if *has_other_chain {
            output::paragraph(&format!(
                "Skipping the wallet {}: its octez-node is on another network. Use a separate \
                 key for that baker.",
                client.wallet.dir.display()
            ));
        } else {
            clients.push(client);
        }
    }
    on_other_chain.contains(&true)
}

/// Returns whether a baker could be using a wallet that we haven't seen.
fn may_miss_baker(
    inventory: &HostInventory,
    selected: &[WalletClient<'_>],
    is_named: bool,
) -> bool {
    if !inventory.gaps.is_empty() {
        return true;
    }

    // A wallet that the operator names, and that no known baker uses, must be the hidden one's.
    let names_hidden_baker = is_named && !selected.iter().any(WalletClient::has_baker);
    if inventory.unidentified_baker_count() > usize::from(names_hidden_baker) {
        return true;
    }

    // A baker that runs with an empty wallet must be getting its keys from somewhere else.
    let is_implausible = |client: &WalletClient<'_>| {
        client.running_bakers().next().is_some()
            && client
                .aliases
                .iter()
                .all(|alias| alias.name == AUTHORIZED_KEY_ALIAS)
    };
    !is_named && selected.iter().any(is_implausible)
}

/// Returns whether a baker outside the `selected` wallets may depend on another signer for one of
/// the cluster's keys.
fn leaves_baker_behind(
    inventory: &HostInventory,
    connection: &Connection,
    selected: &[WalletClient<'_>],
) -> bool {
    let is_selected = |dir: &Path| {
        selected
            .iter()
            .any(|client| real_path(&client.wallet.dir) == real_path(dir))
    };
    if inventory
        .uninspected_bakers()
        .iter()
        .any(|baker| !baker.wallet.as_deref().is_some_and(is_selected))
    {
        return true;
    }

    let frontend = connection.frontend();
    let may_use_other_signer = |client: &WalletClient<'_>| {
        let is_stale = client.has_stale_baker();
        client.aliases.iter().any(|alias| {
            connection.record.keys.contains(&alias.key)
                && matches!(alias.signing_method, SigningMethod::Remote { .. })
                && (is_stale || !frontend.serves(alias))
        })
    };
    inventory
        .clients()
        .iter()
        .filter(|client| client.is_in_use() && !is_selected(&client.wallet.dir))
        .any(may_use_other_signer)
}
