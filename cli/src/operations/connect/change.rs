//! Works out the commands that connect one wallet, and whether we can safely run them ourselves.
//!
//! Connecting a wallet means importing each of its `Target`'s keys as a remote key at the load
//! balancer's address (the `Frontend`). The wallet may also need an
//! [authorized key](rules::state::Policy::authorized_keys).

use std::path::PathBuf;

use node::exit::ExitError;
use raft_store::disk;
use status::Severity;
use status::phrasing::capitalize;
use tezos::PublicKeyHash;

use super::target::Target;
use crate::Result;
use crate::baker_host::client::WalletClient;
use crate::baker_host::frontend::Frontend;
use crate::local::octez::Program;
use crate::local::old_signer::DetectedSigner;
use crate::local::shell_command::ShellCommand;
use crate::local::stopping::{can_restart, stop_command};
use crate::local::wallets::{Alias, BACKUP_PREFIX, SigningMethod, real_path};
use crate::operations::check::finding::{Finding, LocalCode};
use crate::operations::check::signers::restart_dependency_advice;
use crate::operations::offline_copy;
use crate::ui::output;

/// What has to change in one wallet.
pub(super) struct Change<'a> {
    pub(super) target: &'a Target<'a>,
    /// The load balancer's URL for this wallet, or `None` if its baker can't reach the load
    /// balancer.
    url: Option<String>,
    /// The entries that still bypass the load balancer.
    replaced: Vec<&'a Alias>,
    /// The aliases to import: those in `replaced`, and one for each key that the wallet lacks.
    pub(super) imports: Vec<AliasImport>,
    create_authorized_key: Option<ShellCommand>,
    pub(super) restarts_bakers: bool,
    /// Where the operator wants the backup. By default, it stays inside the wallet.
    backup_dir: Option<PathBuf>,
}

/// A wallet entry to create or overwrite.
#[derive(Clone)]
pub(super) struct AliasImport {
    pub(super) name: String,
    pub(super) key: PublicKeyHash,
}

impl<'a> Change<'a> {
    pub(super) async fn new(target: &'a Target<'a>, frontend: &Frontend) -> Self {
        let client = target.client;
        let url = url_for_wallet(target, frontend);

        let signing = client.aliases.iter().filter(|alias| {
            target.has_key(alias.key) && alias.signing_method != SigningMethod::WatchOnly
        });
        // A baker in a container with its own network can't use a loopback URL, even if it is ours.
        let needs_external_url =
            url.is_some() && client.bakers.iter().any(|baker| baker.has_own_network());
        let replaced = Vec::from_iter(signing.filter(|alias| {
            let is_unreachable = needs_external_url && frontend.is_host_only(alias);
            !frontend.serves(alias) || is_unreachable
        }));

        let imports = aliases_to_import(target, &replaced);

        // Octez uses one authorized key for all requests, so a wallet that any of the baking keys
        // accepts needs no new one. A threshold key must stay with its one existing baker.
        let mut create_authorized_key = None;
        if target.is_only_baker
            && !target
                .keys
                .iter()
                .any(|key| key.shared || client.is_authorized_for(key))
        {
            create_authorized_key = client.authorized_key_command_if_missing().await;
        }

        Self {
            target,
            url,
            replaced,
            restarts_bakers: !imports.is_empty(),
            imports,
            create_authorized_key,
            backup_dir: None,
        }
    }

    /// Asks where to keep the secret keys that this change removes from the wallet, if there are any.
    pub(super) async fn ask_for_backup_dir(&mut self) -> Result<()> {
        if !self.replaces_secret_key() {
            return Ok(());
        }

        let wallet = &self.target.client.wallet.dir;
        output::paragraph(&format!(
            "\n{} contains your baker's secret key, which must leave this host, or an intruder here \
             could use it. Quorate saves a copy for you to keep offline. Choose a directory on \
             removable storage, such as /media/usb.",
            wallet.display()
        ));
        let dir = offline_copy::ask_for_directory(|dir| {
            let existing = dir.ancestors().find(|path| path.exists()).unwrap_or(dir);
            if real_path(existing).starts_with(real_path(wallet)) {
                return Err(ExitError::failed("Choose a directory outside the wallet."));
            }
            offline_copy::check_is_durable(dir)
        })
        .await?;

        if offline_copy::is_on_own_disk(&dir, wallet) {
            output::warning(&format!(
                "{} is on this host's own disk, where an intruder could read the key. Check that \
                 your removable storage is mounted, or move the copy afterward.",
                dir.display()
            ));
        }

        // Creating it now keeps the next wallet's backup from getting the same name.
        let backup_dir = disk::first_unused_path(&dir.join(BACKUP_PREFIX));
        disk::create_dir(&backup_dir)?;
        self.backup_dir = Some(backup_dir);
        Ok(())
    }

    fn replaces_secret_key(&self) -> bool {
        self.replaced.iter().copied().any(is_secret)
    }

    /// Also restarts the bakers without an import, unless that must be left to the operator.
    pub(super) async fn restart_if_safe(&mut self, signers: &[DetectedSigner<'_>]) {
        let revives_signer = self
            .target
            .client
            .running_bakers()
            .any(|baker| restart_dependency_advice(baker, signers).is_some());
        self.restarts_bakers |= !revives_signer && self.find_obstacle().await.is_none();
    }

    pub(super) fn replaces_entries(&self) -> bool {
        !self.replaced.is_empty()
    }

    /// Returns whether a baker will keep running with keys that it read before its wallet last
    /// changed, and so may still be using its old signer.
    pub(super) fn leaves_stale_baker(&self) -> bool {
        !self.restarts_bakers && self.target.client.has_stale_baker()
    }

    pub(super) fn commands(&self) -> Vec<ShellCommand> {
        let client = self.target.client;
        let mut commands = Vec::new();
        if let Some(url) = &self.url
            && !self.imports.is_empty()
        {
            match &self.backup_dir {
                Some(dir) => commands.extend(client.commands.backup_to(dir)),
                None => commands.extend(client.commands.backup().map(|(command, _)| command)),
            }
            for AliasImport { name, key } in &self.imports {
                commands.push(client.commands.octez_client([
                    "import",
                    "secret",
                    "key",
                    name,
                    &format!("{url}/{key}"),
                    "--force",
                ]));
            }
        }
        commands.extend(self.create_authorized_key.clone());
        commands
    }

    /// Returns instructions for the operator if we can't safely make this change ourselves.
    pub(super) async fn manual_steps(&self, signers: &[DetectedSigner<'_>]) -> Option<Finding> {
        let client = self.target.client;
        // Without imports, no baker has to restart, so only creating a key can need the operator.
        let cannot_create_key =
            self.create_authorized_key.is_some() && client.commands.unrunnable_reason.is_some();
        if self.imports.is_empty() && !cannot_create_key {
            return None;
        }

        // An entry that bypasses the load balancer risks slashing. A missing one only costs
        // rewards.
        let severity = if self.replaced.is_empty() {
            Severity::Now
        } else {
            Severity::Stake
        };
        let finding = Finding::new(
            LocalCode::WalletNotConnected,
            severity,
            format!(
                "The wallet {} is not connected yet",
                client.wallet.dir.display()
            ),
        );

        if let Some(advice) = client
            .bakers
            .first()
            .and_then(|baker| restart_dependency_advice(baker, signers))
        {
            return Some(finding.with_command(format!("{advice}\nThen run"), "quorate connect"));
        }
        if self.url.is_none() {
            let fix = "Its baker's container has its own network, and can't reach the load \
                       balancer's loopback address. Choose a private address of this host that \
                       the container can reach, and run";
            return Some(finding.with_command(fix, "quorate connect ADDRESS --listen IP:PORT"));
        }

        // If nothing else is in the way, there are no manual steps.
        let reason = self.find_obstacle().await?;
        let fix = format!(
            "{reason}\n\
             Run the following {}. Then restart the baker, and run `quorate check` on this host",
            client.commands.where_to_run()
        );

        // The import overwrites a secret key, so it must not run if the backup fails.
        let script = Vec::from_iter(self.commands().iter().map(ShellCommand::text)).join(" &&\n  ");
        Some(finding.with_command(fix, script))
    }

    /// Explains why we can't edit the wallet, or can't stop and restart its bakers.
    async fn find_obstacle(&self) -> Option<String> {
        let client = self.target.client;
        if let Some(reason) = client.commands.unrunnable_reason {
            return Some(format!("{}.", capitalize(reason)));
        }

        if let Some((baker, name)) = find_lacking_baker(client, &self.imports).await {
            return Some(format!(
                "The baker in {} would not start again, because its wallet lacks {name:?}. Check \
                 the signer of that key. If the key is retired and its signer is gone for good, \
                 remove it from the baker's command line.",
                baker.name()
            ));
        }

        client
            .running_bakers()
            .find_map(|baker| match baker.service {
                // Adding keys takes only a restart, but the baker must stop before one is replaced.
                Some(_) if self.replaced.is_empty() && can_restart(baker) => None,
                Some(_) => stop_command(baker).err(),
                None => Some(format!(
                    "The baker in {} has no unit, so Quorate can't restart it.",
                    baker.name()
                )),
            })
    }

    pub(super) fn describe_backup(&self) -> Option<String> {
        let client = self.target.client;
        let copy = match &self.backup_dir {
            Some(dir) => dir.display().to_string(),
            None => client.commands.backup()?.1,
        };
        let content = if self.replaces_secret_key() {
            "It contains your baker's secret key, so keep it offline."
        } else if client.aliases.iter().any(is_secret) {
            "It contains the same secret keys as the wallet."
        } else {
            "It contains no secret keys."
        };
        Some(format!("The wallet was backed up to {copy}. {content}"))
    }
}

fn is_secret(alias: &Alias) -> bool {
    alias.signing_method == SigningMethod::LocalSecret
}

/// Finds a running baker that couldn't start again after the imports, and the key that it would lack.
async fn find_lacking_baker<'a>(
    client: &WalletClient<'a>,
    imports: &[AliasImport],
) -> Option<(&'a Program, String)> {
    let is_imported = |name: &String| {
        imports
            .iter()
            .any(|import| *name == import.name || *name == import.key.to_string())
    };

    for baker in client.running_bakers() {
        let unknown = client.probe_unknown_keys(baker).await;
        if let Some(name) = unknown.into_iter().find(|name| !is_imported(name)) {
            return Some((baker, name));
        }
    }
    None
}

/// Returns the URL at which the wallet's baker can reach the load balancer, if there is one.
fn url_for_wallet(target: &Target<'_>, frontend: &Frontend) -> Option<String> {
    match target.client.bakers.first() {
        Some(baker) if baker.has_own_network() => frontend.external_url(),
        Some(_) => Some(frontend.url.clone()),
        // The wallet could belong to a stopped container.
        None => frontend
            .external_url()
            .or_else(|| Some(frontend.url.clone())),
    }
}

fn aliases_to_import(target: &Target<'_>, replaced: &[&Alias]) -> Vec<AliasImport> {
    let mut imports = Vec::new();
    for alias in replaced {
        imports.push(AliasImport {
            name: alias.name.clone(),
            key: alias.key,
        });
    }

    for key in &target.keys {
        if !target.client.can_sign_with(key.key) {
            imports.push(AliasImport {
                name: target.client.alias_for(key.key),
                key: key.key,
            });
        }
    }
    imports
}
