//! Finds the bakers and wallets of this host, combining a fresh search with what its connections remember.

use std::collections::BTreeSet;

use futures_util::future::join_all;
use node::facts::Roster;

use super::client::{Client, real_path, uses};
use super::connection::Connection;
use crate::local::octez::Program;
use crate::local::wallets::Wallet;

pub(crate) struct Survey {
    pub(crate) connections: Vec<Connection>,
    pub(crate) programs: Vec<Program>,
}

impl Survey {
    pub(crate) fn take(connections: Vec<Connection>) -> Self {
        let mut programs = Program::find(true);
        programs.retain(|program| program.is_baker || !program.is_opaque());

        for (wallet, unit) in connections
            .iter()
            .flat_map(|connection| &connection.record.wallets)
        {
            if let Some(unit) = unit
                && !programs.iter().any(|program| {
                    program.is_baker && (program.belongs_to(unit) || uses(program, wallet))
                })
            {
                programs.extend(Program::remembered(wallet, unit));
            }
        }
        Self {
            connections,
            programs,
        }
    }

    /// Returns the bakers whose wallets exist only inside their containers.
    pub(crate) fn bakers_without_wallet(&self) -> impl Iterator<Item = &Program> {
        self.programs
            .iter()
            .filter(|program| program.is_baker && program.wallet.is_none())
    }

    /// Returns the wallets of clients and bakers, but not those of signers.
    pub(crate) fn wallets(&self) -> BTreeSet<Wallet> {
        let mut wallets = Wallet::all(&self.programs);
        wallets.retain(|wallet| {
            let users = self
                .programs
                .iter()
                .filter(|program| program.wallet.as_ref() == Some(&wallet.0));
            users
                .map(|program| program.is_baker)
                .max()
                .unwrap_or_else(|| !wallet.0.to_string_lossy().ends_with("signer"))
        });

        for recorded in self
            .connections
            .iter()
            .flat_map(|connection| connection.record.wallets.keys())
        {
            if recorded.is_dir()
                && !wallets
                    .iter()
                    .any(|wallet| real_path(&wallet.0) == *recorded)
            {
                wallets.insert(Wallet(recorded.clone()));
            }
        }
        wallets
    }

    /// Returns those that can be read.
    pub(crate) fn clients(&self) -> Vec<Client<'_>> {
        self.wallets()
            .into_iter()
            .filter_map(|wallet| Client::open(&self.programs, wallet))
            .collect()
    }

    /// Leaves out the wallets that belong to another cluster's connection, unless they could double sign with this one.
    pub(crate) fn clients_for(&self, connection: &Connection) -> Vec<Client<'_>> {
        let cluster = connection.profile();

        let mut clients = self.clients();
        clients.retain(|client| {
            let shares_key = cluster.keys.iter().any(|key| client.can_sign_with(*key));
            let is_unrelated =
                |other: &Connection| !shares_key || other.profile().has_other_chains(&cluster);
            client.uses(connection)
                || !self
                    .connections
                    .iter()
                    .any(|other| client.uses(other) && is_unrelated(other))
        });
        clients
    }
}

/// Fills in [`Client::needed`] for the wallets that a baker may use.
pub(crate) async fn find_needed_keys(clients: &mut [Client<'_>], roster: &Roster) {
    let mut in_use = BTreeSet::from_iter(roster.keys.iter().map(|key| key.key));
    in_use.retain(|key| {
        clients
            .iter()
            .any(|client| client.has_baker() && client.can_sign_with(*key))
    });

    let has_baker = clients.iter().any(Client::has_baker);
    let baking = clients
        .iter_mut()
        .filter(|client| client.has_baker() || !has_baker);
    join_all(baking.map(|client| client.find_needed_keys(roster, &in_use))).await;
}
