//! Decides which commands point this host's wallets at the load balancer.
//!
//! A `Target` is a wallet and the keys that it should request, and a `Change` is what that takes.
//! An *old signer* is another signer on this host that may have those keys.
//!
//! **Invariant:** if one baker's wallet has to be left to the operator, the plan runs no command at
//! all. That baker still needs its old signer, and switching only the other bakers would put two
//! signers to use.
//!
//! The invariant covers only the targets. Any other baker on this host may be unrelated, so it
//! doesn't block the plan. The caller keeps its old signer running through `migrated_keys`.

use std::collections::BTreeSet;
use std::time::Duration;

use node::exit::ExitError;
use status::Severity;
use status::phrasing::redundant_bakers_advice;
use tezos::PublicKeyHash;

use super::change::{AliasImport, Change};
use super::script;
use super::target::Target;
use crate::Result;
use crate::baker_host::client::WalletClient;
use crate::baker_host::frontend::Frontend;
use crate::local::octez::Program;
use crate::local::old_signer::{DetectedSigner, stored_keys};
use crate::local::shell_command::{ShellCommand, account};
use crate::local::stopping::stop_command;
use crate::local::wallets::Wallet;
use crate::operations::check::finding::{Finding, LocalCode};
use crate::operations::check::report::Report;
use crate::ui::{Progress, Prompt, output};

/// What `connect` does once the operator has confirmed.
#[derive(Default)]
pub(super) struct Plan {
    /// These stop the old signers and the bakers, and edit the wallets.
    pub(super) changes: Vec<ShellCommand>,
    /// These start the bakers, once the wallets are as they should be.
    starts: Vec<ShellCommand>,
    /// The key that each imported alias must end up with.
    imported: Vec<(Wallet, AliasImport)>,
    /// Each requests a signature the way that a baker does.
    tests: Vec<ShellCommand>,
    manual_steps: Vec<Finding>,
    notes: Vec<String>,
}

impl Plan {
    /// Builds the plan, and tells the operator which bakers and signers it affects.
    ///
    /// `migrated_keys` are the keys that no baker here will request from an old signer afterward.
    /// That is all of the cluster's keys, or none if a baker outside `targets` might use them.
    /// The bakers of `stale_wallets` need a restart even if their wallet stays as it is.
    pub(super) async fn new(
        targets: &[Target<'_>],
        frontend: &Frontend,
        signers: &[DetectedSigner<'_>],
        migrated_keys: &[PublicKeyHash],
        stale_wallets: &[Wallet],
        prompt: Prompt,
    ) -> Result<Self> {
        let mut plan = Self::default();
        // With no wallet to switch, all we could do is disable a signer that nothing replaces.
        if targets.is_empty() {
            return Ok(plan);
        }

        let mut automatic = Vec::new();
        let mut baker_needs_manual_steps = false;
        for target in targets {
            let mut change = Change::new(target, frontend).await;
            if stale_wallets.contains(&target.client.wallet) {
                change.restart_if_safe(signers).await;
            }
            if target.has_baker_on_other_host() {
                plan.notes.push(format!("\n{}", redundant_bakers_advice()));
            }
            match change.manual_steps(signers).await {
                Some(steps) => {
                    plan.manual_steps.push(steps);
                    baker_needs_manual_steps |= target.bakes;
                }
                None => automatic.push(change),
            }
        }

        if baker_needs_manual_steps {
            return Ok(plan);
        }

        if prompt.is_attended() {
            for change in &mut automatic {
                change.ask_for_backup_dir().await?;
            }
        }
        if !automatic.iter().any(Change::leaves_stale_baker) {
            plan.disable_signers(signers, migrated_keys);
        }
        for change in &automatic {
            plan.add(change, signers);
        }
        Ok(plan)
    }

    /// Disables the old signers that run as services and are no longer needed.
    fn disable_signers(&mut self, signers: &[DetectedSigner<'_>], migrated_keys: &[PublicKeyHash]) {
        for signer in signers.iter().filter_map(DetectedSigner::program) {
            if signer.service.is_none() {
                continue;
            }

            if !has_only_migrated_keys(signer, migrated_keys) {
                continue;
            }
            let Ok(command) = stop_command(signer) else {
                // No known command stops this signer alone.
                continue;
            };

            output::paragraph(&format!(
                "Your old signer is {}. It will be disabled, but its files will be kept.",
                signer.name()
            ));
            self.changes.push(command);
        }
    }

    /// Adds the commands for one wallet.
    ///
    /// An import either adds a key that the wallet lacks, or replaces an entry that bypasses the
    /// load balancer. Both take a restart of the baker, but only a replacement stops it first.
    fn add(&mut self, change: &Change<'_>, signers: &[DetectedSigner<'_>]) {
        let client = change.target.client;
        self.tests.extend(change.target.test_command());
        self.starts
            .extend(change.target.start_command_if_stopped(signers));

        if !change.imports.is_empty() {
            output::paragraph(&describe_baker(client));
            // Find out whether octez-client works before anything is stopped.
            self.changes
                .insert(0, client.commands.probe_or_create_dir());

            // A baker keeps its keys in memory. If we are interrupted, it must be off rather than
            // signing the old way.
            if change.replaces_entries() {
                self.changes.extend(BTreeSet::from_iter(
                    client.running_bakers().flat_map(stop_command),
                ));
            }

            self.notes.extend(change.describe_backup());
            for import in &change.imports {
                self.imported.push((client.wallet.clone(), import.clone()));
            }
        }
        if change.restarts_bakers {
            self.starts.extend(BTreeSet::from_iter(
                client
                    .running_bakers()
                    .filter_map(|baker| baker.restart_command()),
            ));
        }
        self.changes.extend(change.commands());
    }

    /// Asks for confirmation, runs the commands, and requests a test signature with each wallet.
    ///
    /// The imports are verified before any baker starts, so that none runs with a key that a node
    /// has swapped. A failed test is only a finding, because the wallets have been switched by
    /// then.
    pub(super) fn apply(self, prompt: Prompt, report: &mut Report) -> Result<()> {
        script::confirm(&[&*self.changes, &self.starts].concat(), prompt)?;
        // This runs only `changes`. If one fails, the error also lists `starts` as left to do.
        script::run_first_part(&self.changes, &self.starts)?;
        self.check_imports()?;
        script::run(&self.starts)?;

        for note in &self.notes {
            output::paragraph(note);
        }
        for test in &self.tests {
            report.record(
                "your baker's wallet received a test signature",
                run_signature_test(test),
            );
        }
        report.extend(self.manual_steps);
        Ok(())
    }

    /// Checks that each alias has kept its address. Octez stores whichever public key a node sends.
    fn check_imports(&self) -> Result<()> {
        for (wallet, AliasImport { name, key }) in &self.imported {
            let aliases = wallet.aliases().unwrap_or_default();
            let is_intact = aliases
                .iter()
                .any(|alias| alias.name == *name && alias.key == *key);
            if !is_intact {
                return Err(ExitError::failed(format!(
                    "{name:?} in {} is no longer {key}, so no baker was started.\n\
                     A node, or something on the network path to it, returned a different key. \
                     Keep the baker stopped, and run `quorate check` for details.",
                    wallet.dir.display()
                )));
            }
        }
        Ok(())
    }
}

/// A signer with other keys, or with keys that we can't list, may serve someone else.
fn has_only_migrated_keys(signer: &Program, migrated_keys: &[PublicKeyHash]) -> bool {
    // A signer with an empty wallet was detected because it serves a key, so that wallet doesn't
    // show what else it serves.
    stored_keys(signer)
        .is_some_and(|keys| !keys.is_empty() && keys.iter().all(|key| migrated_keys.contains(key)))
}

/// Returns a finding if the test fails.
fn run_signature_test(test: &ShellCommand) -> Option<Finding> {
    let _progress = Progress::start("Requesting a test signature");
    let error = test.run_with_timeout(Duration::from_mins(1)).err()?;

    let diagnosis = "Your baker's wallet could not get a test signature";
    Some(
        Finding::new(LocalCode::TestSignatureFailed, Severity::Now, diagnosis).with_command(
            format!("{error}\nThe test also needs the baker's octez-node. To repeat it, run"),
            test.text(),
        ),
    )
}

fn describe_baker(client: &WalletClient<'_>) -> String {
    let dir = client.wallet.dir.display();
    let user = account(client.user).map_or_default(|account| account.name);
    match client.bakers.first() {
        Some(baker) => format!(
            "Your baker is {}. It runs as {user}, with the wallet {dir}.",
            baker.name()
        ),
        None => format!(
            "No baker was found for {user}'s wallet {dir}. If a baker does use it, restart that \
             baker afterward."
        ),
    }
}

#[cfg(test)]
mod tests {
    use nix::unistd::Uid;

    use super::*;

    #[test]
    fn a_signer_whose_wallet_looks_empty_does_not_count_as_migrated() {
        let dir = tempfile::tempdir().unwrap();
        let signer = Program {
            is_baker: false,
            user: Uid::effective(),
            wallet: Some(dir.path().to_owned()),
            settings: Err(String::new()),
            address: None,
            service: None,
            container: None,
            pid: None,
            is_enabled: true,
            started_by: BTreeSet::new(),
            argv: Vec::new(),
        };
        let key = "tz1KqTpEZ7Yob7QbPE4Hy4Wo8fHG8LhKxZSx".parse().unwrap();

        assert!(!has_only_migrated_keys(&signer, &[]));
        assert!(!has_only_migrated_keys(&signer, &[key]));
    }
}
