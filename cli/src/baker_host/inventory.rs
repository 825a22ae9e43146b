//! Finds the bakers and wallets of this host, combining a fresh search with what its connections
//! remember.
//!
//! A *wallet* is an Octez base directory, and a [`WalletClient`] is an opened wallet together with
//! its bakers. A [`Connection`] is what `quorate connect` has stored for one cluster, including the
//! wallets that use that cluster.

use std::collections::BTreeSet;
use std::ptr;

use super::client::{WalletClient, has_base_dir, real_path};
use super::connection::Connection;
use crate::local::octez::Program;
use crate::local::wallets::Wallet;
use crate::ui::Progress;

pub(crate) struct HostInventory {
    pub(crate) connections: Vec<Connection>,
    pub(crate) programs: Vec<Program>,
}

impl HostInventory {
    pub(crate) fn collect(connections: Vec<Connection>) -> Self {
        let _progress = Progress::start("Searching for bakers and signers");
        // A program is opaque if its container hides both its wallet and its ports. Keep such
        // bakers, so that `uninspected_bakers` can report them.
        let include_opaque = true;
        let mut programs = Program::find(include_opaque);
        programs.retain(|program| program.is_baker || !program.is_opaque());

        // A baker that a script starts is invisible while it is stopped, unless we recorded its
        // unit.
        for connection in &connections {
            for (wallet, unit) in &connection.record.wallets {
                let Some(unit) = unit else { continue };
                let was_found = programs
                    .iter()
                    .filter(|program| program.is_baker)
                    .any(|baker| baker.belongs_to(unit) || has_base_dir(baker, wallet));
                if !was_found {
                    programs.extend(Program::from_recorded_unit(wallet, unit));
                }
            }
        }

        Self {
            connections,
            programs,
        }
    }

    /// Returns the running or enabled bakers that we can't match with a readable wallet.
    pub(crate) fn uninspected_bakers(&self) -> Vec<&Program> {
        let inspected: Vec<_> = self
            .clients()
            .into_iter()
            .filter(|client| client.wallet.dir.is_dir())
            .flat_map(|client| client.bakers)
            .collect();
        self.programs
            .iter()
            .filter(|program| program.is_baker && program.is_in_use())
            .filter(|baker| !inspected.iter().any(|known| ptr::eq(*known, *baker)))
            .collect()
    }

    /// Returns the wallets of clients and bakers, but not those of signers.
    pub(crate) fn wallets(&self) -> BTreeSet<Wallet> {
        let mut wallets = Wallet::all(&self.programs);
        wallets.retain(|wallet| !self.belongs_to_signer(wallet));

        for connection in &self.connections {
            for dir in connection.record.wallets.keys() {
                if dir.is_dir() && !wallets.iter().any(|wallet| real_path(&wallet.dir) == *dir) {
                    wallets.insert(Wallet::new(dir.clone()));
                }
            }
        }
        wallets
    }

    /// Returns whether only signers use a wallet. If no program does, we guess from its name,
    /// because octez-signer defaults to `.tezos-signer`.
    fn belongs_to_signer(&self, wallet: &Wallet) -> bool {
        let users: Vec<_> = self
            .programs
            .iter()
            .filter(|program| program.wallet.as_ref() == Some(&wallet.dir))
            .collect();
        if users.is_empty() {
            return wallet.dir.to_string_lossy().ends_with("signer");
        }
        !users.iter().any(|program| program.is_baker)
    }

    /// Opens the wallets that can be read.
    pub(crate) fn clients(&self) -> Vec<WalletClient<'_>> {
        self.wallets()
            .into_iter()
            .filter_map(|wallet| WalletClient::open(&self.programs, wallet))
            .collect()
    }

    /// Opens the wallets that matter to `connection`. A wallet that uses only another cluster is
    /// left out, unless it could double sign with this one: it has one of the same keys, and the
    /// two clusters may be on the same chain.
    pub(crate) fn clients_for(&self, connection: &Connection) -> Vec<WalletClient<'_>> {
        let cluster = connection.profile();

        let mut clients = self.clients();
        clients.retain(|client| {
            if client.uses(connection) {
                return true;
            }

            let shares_key = cluster.keys.iter().any(|key| client.can_sign_with(*key));
            let is_unrelated =
                |other: &Connection| !shares_key || other.profile().has_other_chains(&cluster);
            let uses_unrelated_cluster = self
                .connections
                .iter()
                .any(|other| client.uses(other) && is_unrelated(other));
            !uses_unrelated_cluster
        });
        clients
    }
}
