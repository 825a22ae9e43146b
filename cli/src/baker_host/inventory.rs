//! Finds the bakers and [wallets](Wallet) of this host, combining a fresh search with what its
//! connections remember.

use std::collections::BTreeSet;
use std::path::Path;
use std::ptr;

use super::client::{WalletClient, has_base_dir};
use super::connection::Connection;
use crate::local::listing::Listing;
use crate::local::octez::{Program, Survey, UnidentifiedUnit};
use crate::local::shell_command::{Inspection, NotInspected};
use crate::local::systemd::Unit;
use crate::local::wallets::{Wallet, real_path};
use crate::ui::Progress;

pub(crate) struct HostInventory {
    pub(crate) connections: Vec<Connection>,
    pub(crate) programs: Vec<Program>,
    pub(crate) unidentified_units: Vec<UnidentifiedUnit>,
    pub(crate) unidentified_signers: Vec<NotInspected>,
    /// What the search couldn't look at.
    pub(crate) gaps: Vec<NotInspected>,
    /// The files and directories that we couldn't read while looking for programs and wallets.
    pub(crate) unlisted: Vec<NotInspected>,
}

impl HostInventory {
    pub(crate) fn collect(connections: Vec<Connection>) -> Self {
        let _progress = Progress::start("Searching for bakers and signers");
        // A program is opaque if its container hides both its wallet and its ports. Keep such
        // bakers, so that `uninspected_bakers` can report them.
        let include_opaque = true;
        let mut survey = Survey::run(include_opaque);
        survey
            .programs
            .retain(|program| program.is_baker || !program.is_opaque());

        for connection in &connections {
            for (wallet, unit) in &connection.record.wallets {
                let Some(unit) = unit else { continue };
                let result = add_recorded_baker(&mut survey, wallet, unit);
                survey.gaps.extend(result.err());
            }
        }

        let mut listing = Listing::default();
        Wallet::search(&survey.programs, &mut listing);
        let unlisted = [survey.unlisted, listing.not_inspected()];

        Self {
            connections,
            unlisted: unlisted.into_iter().flatten().collect(),
            programs: survey.programs,
            unidentified_units: survey.unidentified_units,
            unidentified_signers: survey.unidentified_signers,
            gaps: survey.gaps,
        }
    }

    /// Counts the units that will start a baker whose wallet we can't determine.
    pub(crate) fn unidentified_baker_count(&self) -> usize {
        self.unidentified_units
            .iter()
            .filter(|unit| unit.is_enabled_baker)
            .count()
    }

    /// Returns whether there may be a baker whose wallet we haven't seen.
    pub(crate) fn is_incomplete(&self) -> bool {
        !self.gaps.is_empty() || self.unidentified_baker_count() > 0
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
                let dir = real_path(&Wallet::new(dir.clone()).follow_redirect(&self.programs).dir);
                if dir.is_dir() && !wallets.iter().any(|wallet| real_path(&wallet.dir) == dir) {
                    wallets.insert(Wallet::new(dir));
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

/// A baker that a script starts is invisible while it is stopped, unless we recorded its unit.
fn add_recorded_baker(survey: &mut Survey, wallet: &Path, unit: &Unit) -> Inspection<()> {
    let was_found = survey
        .programs
        .iter()
        .filter(|program| program.is_baker)
        .any(|baker| baker.belongs_to(unit) || has_base_dir(baker, wallet));
    if !was_found
        && unit.exists()?
        && let Some(baker) = Program::recorded_baker(wallet)
    {
        survey.add_stopped(baker, unit.clone())?;
    }
    Ok(())
}
