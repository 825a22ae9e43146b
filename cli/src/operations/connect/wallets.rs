//! Chooses the wallets to connect.

use futures_util::future::join_all;
use node::facts::Roster;
use tezos::PublicKeyHash;

use super::other_bakers::{leaves_baker_behind, may_miss_baker};
use crate::baker_host::client::WalletClient;
use crate::baker_host::connection::Connection;
use crate::baker_host::inventory::HostInventory;
use crate::baker_host::needed_keys::find_needed_keys;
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
