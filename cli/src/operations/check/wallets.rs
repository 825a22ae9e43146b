//! Checks that no wallet or signer on this host can use the cluster's keys without Quorate.
//!
//! The `Frontend` is where the load balancer listens. It *serves* an alias whose signer URL points
//! there.

use std::collections::BTreeSet;

use node::facts::RosterKey;
use status::Severity;
use status::phrasing::join_with_and;
use tezos::PublicKeyHash;

use super::finding::{Finding, LocalCode};
use super::report::Report;
use super::signers;
use crate::baker_host::client::WalletClient;
use crate::baker_host::frontend::Frontend;
use crate::baker_host::inventory::HostInventory;
use crate::local::http::get;
use crate::local::listing::Listing;
use crate::local::machine::Machine;
use crate::local::octez::owner;
use crate::local::old_signer::{self, DetectedSigner, LocalNode, stored_keys};
use crate::local::shell_command::NotInspected;
use crate::local::shell_command::ShellCommand;
use crate::local::wallets::{Alias, SigningMethod, Wallet};

pub(super) struct WalletCheck<'a, 'inventory> {
    pub(super) machine: &'a Machine,
    pub(super) inventory: &'inventory HostInventory,
    pub(super) clients: &'a [WalletClient<'inventory>],
    pub(super) frontend: &'a Frontend,
    /// Empty if we only know the load balancer's URL.
    pub(super) cluster_keys: &'a [&'a RosterKey],
    /// A key that the operator included in that URL.
    pub(super) requested_key: Option<PublicKeyHash>,
}

/// The keys on this host, grouped by what the cluster says about them.
#[derive(Default)]
struct KeyLookups {
    enrolled: BTreeSet<PublicKeyHash>,
    not_enrolled: BTreeSet<PublicKeyHash>,
    failed: Vec<PublicKeyHash>,
}

impl<'inventory> WalletCheck<'_, 'inventory> {
    /// Returns the other signers that might have the cluster's keys.
    pub(super) async fn run(self, report: &mut Report) -> Vec<DetectedSigner<'inventory>> {
        let keys = self.look_up_keys().await;
        self.check_wallets(report, &keys);
        self.check_requested_keys(report, &keys);

        let enrolled = Vec::from_iter(keys.enrolled);
        let local_node = LocalNode::on_baker_host(self.machine, &enrolled);
        // Unlike key activation, a check takes no old signer addresses from the operator.
        let named_signers = &[];
        let detected_signers = old_signer::search(
            &self.inventory.programs,
            named_signers,
            &enrolled,
            &local_node,
        )
        .await;
        if !enrolled.is_empty() {
            report.record_search(
                "no other signer with your keys was found on this host",
                detected_signers
                    .iter()
                    .filter_map(|signer| self.signer_finding(signer))
                    .chain(
                        self.inventory
                            .unidentified_signers
                            .iter()
                            .map(signers::unidentified),
                    ),
                &self.inventory.gaps,
            );
        }
        detected_signers
    }

    fn signer_finding(&self, signer: &DetectedSigner<'_>) -> Option<Finding> {
        let finding = signers::finding(signer)?;
        let caveat = if self.inventory.is_incomplete() {
            "A baker that Quorate could not inspect may still depend on it, so connect or retire \
             that baker first."
        } else if self.clients.iter().any(WalletClient::has_stale_baker) {
            "Your baker may still depend on it until it restarts, so restart the baker first."
        } else {
            return Some(finding);
        };

        let fix = format!("{caveat}\n{}", finding.problem.fix);
        Some(finding.with_fix(fix))
    }

    async fn look_up_keys(&self) -> KeyLookups {
        let in_signers = self
            .inventory
            .programs
            .iter()
            .filter(|program| !program.is_baker)
            .filter_map(stored_keys)
            .flatten();
        let local_keys: BTreeSet<_> = self
            .aliases()
            .map(|alias| alias.key)
            .chain(in_signers)
            .chain(self.requested_key)
            .collect();

        let mut keys = KeyLookups::default();
        keys.enrolled
            .extend(self.cluster_keys.iter().map(|key| key.key));
        for key in local_keys {
            let response = get(&format!("{}/keys/{key}", self.frontend.url), None).await;
            match response.map(|response| response.status) {
                Ok(200) => {
                    keys.enrolled.insert(key);
                }
                Ok(404) => {
                    keys.not_enrolled.insert(key);
                }
                _ => keys.failed.push(key),
            }
        }
        keys
    }

    fn check_wallets(&self, report: &mut Report, keys: &KeyLookups) {
        let mut findings: Vec<_> = self
            .inventory
            .wallets()
            .iter()
            .filter(|wallet| wallet.aliases().is_none())
            .map(unreadable)
            .collect();
        findings.extend(keys.failed.iter().map(lookup_failed));

        for client in self.clients {
            findings.extend(self.check_aliases(client, keys));
            check_backups(report, &client.wallet, keys);
        }

        let dirs: Vec<_> = self
            .clients
            .iter()
            // A baker can name a directory that doesn't exist yet.
            .filter(|client| client.wallet.dir.is_dir())
            .map(|client| client.wallet.dir.display())
            .collect();
        if dirs.is_empty() {
            report.note("No Octez wallet was found on this host.");
        } else {
            report.note(format!("Wallets checked: {}.", join_with_and(&dirs)));
        }

        report.extend(self.inventory.gaps.iter().map(Finding::not_inspected));
        report.extend(self.inventory.unlisted.iter().map(Finding::unlisted));
        if dirs.is_empty() || self.inventory.is_incomplete() {
            report.extend(findings);
        } else {
            report.record("none of the checked wallets bypasses Quorate", findings);
        }
    }

    fn check_aliases(&self, client: &WalletClient<'_>, keys: &KeyLookups) -> Vec<Finding> {
        let mut findings = Vec::new();
        for alias in &client.aliases {
            let signs_with_cluster_key = keys.enrolled.contains(&alias.key)
                && alias.signing_method != SigningMethod::WatchOnly;
            if signs_with_cluster_key && !self.frontend.serves(alias) {
                findings.push(bypass(&client.wallet, alias));
            }
            findings.extend(key_mismatch(&client.wallet, alias, self.frontend));
        }
        findings
    }

    fn check_requested_keys(&self, report: &mut Report, keys: &KeyLookups) {
        let requested: BTreeSet<_> = self
            .aliases()
            .filter(|alias| self.frontend.serves(alias))
            .map(|alias| alias.key)
            .chain(self.requested_key)
            .collect();
        if requested.is_empty() {
            return;
        }

        let findings = requested
            .intersection(&keys.not_enrolled)
            .map(|key| self.not_enrolled(*key));
        report.record("the keys that your baker requests are enrolled", findings);
    }

    fn not_enrolled(&self, key: PublicKeyHash) -> Finding {
        let mut holders = self
            .clients
            .iter()
            .filter(|client| client.can_sign_with(key));
        if self.requested_key != Some(key) && holders.all(|client| client.bakes_without(key)) {
            let diagnosis = format!("The wallet has an alias for {key}, which is not enrolled");
            return Finding::new(LocalCode::KeyNotEnrolled, Severity::Nothing, diagnosis).with_fix(
                "Your baker doesn't bake with that key, so this is harmless if you have retired it.",
            );
        }

        let diagnosis = format!("Your baker requests {key}, which is not enrolled");
        Finding::new(LocalCode::KeyNotEnrolled, Severity::Now, diagnosis)
            .with_command("On a node, run", "quorate status")
    }

    fn aliases(&self) -> impl Iterator<Item = &Alias> {
        self.clients.iter().flat_map(|client| &client.aliases)
    }
}

fn unreadable(wallet: &Wallet) -> Finding {
    let diagnosis = format!("The wallet {} cannot be read", wallet.dir.display());
    Finding::new(LocalCode::WalletUnreadable, Severity::Later, diagnosis).with_fix(
        "It may contain your secret key. Run this command as root, and check that the wallet \
         works with octez-client.",
    )
}

/// `quorate connect` backs up a wallet before replacing its keys, so a secret can survive there.
fn check_backups(report: &mut Report, wallet: &Wallet, keys: &KeyLookups) {
    let mut listing = Listing::default();
    for backup in wallet.backups(&mut listing) {
        if backup.aliases().is_none() {
            let gap = NotInspected::new(backup.dir.display(), "its keys can't be read");
            report.add(Finding::unlisted(&gap));
        }

        let has_secret_key = keys
            .enrolled
            .iter()
            .any(|key| backup.secret_key_alias(*key).is_some());
        if has_secret_key {
            // A script's `connect` has nowhere else to put the key, so it must not fail for this.
            let severity = report.unless_connecting(Severity::Later);
            report.extend(secret_in_backup(&backup, severity));
        }
    }
    report.extend(listing.not_inspected().iter().map(Finding::unlisted));
}

fn lookup_failed(key: &PublicKeyHash) -> Finding {
    let diagnosis = format!("Could not determine whether {key} is enrolled");
    Finding::new(LocalCode::KeyLookupFailed, Severity::Later, diagnosis)
        .with_command("Try again", "quorate check")
}

fn bypass(wallet: &Wallet, alias: &Alias) -> Finding {
    let diagnosis = format!(
        "The wallet {} can sign with {} without Quorate, under the alias {:?}",
        wallet.dir.display(),
        alias.key,
        alias.name
    );
    Finding::new(LocalCode::WalletBypasses, Severity::Stake, diagnosis).with_command(
        "If a baker uses that alias, you could be slashed. Unless you have migrated back to that \
         signer, run this with a node's address",
        "quorate connect ADDRESS",
    )
}

/// Octez stores whichever public key a signer returns, so a compromised node can swap one.
fn key_mismatch(wallet: &Wallet, alias: &Alias, frontend: &Frontend) -> Option<Finding> {
    let requested = frontend.key_requested_by(alias)?;
    if requested == alias.key {
        return None;
    }

    let diagnosis = format!(
        "{:?} in {} has the address {}, but requests a different key, {requested}",
        alias.name,
        wallet.dir.display(),
        alias.key
    );
    Some(
        Finding::new(LocalCode::WalletKeyMismatch, Severity::Stake, diagnosis).with_command(
            "A node returned the wrong key, and may be compromised. Send no funds to that alias, \
             and keep the baker stopped. Replace the compromised node, run this as the wallet's \
             owner, and check again",
            "octez-client --base-dir WALLET import secret key NAME URL/KEY --force",
        ),
    )
}

fn secret_in_backup(backup: &Wallet, severity: Severity) -> Option<Finding> {
    let file = backup.dir.join("secret_keys");
    // The backup's parent is the wallet. Its owner could replace the file with a symlink, so
    // `shred` must run as that user rather than as root.
    let shred = ShellCommand::for_user(
        owner(backup.dir.parent()?)?,
        ["shred", "-u", &file.to_string_lossy()],
    );

    let diagnosis = format!(
        "The backup {} contains your baker's secret key",
        backup.dir.display()
    );
    Some(
        Finding::new(LocalCode::SecretInBackup, severity, diagnosis).with_command(
            "An intruder on this host could use it. Copy it to offline storage first, because the \
             nodes may have the only other copy. Then delete it",
            shred.text(),
        ),
    )
}
