//! Builds the commands that change a wallet. They run as its owner, so root never writes to it.

use std::path::{Path, PathBuf};

use nix::unistd::Uid;
use raft_store::disk;

use crate::local::octez::{Container, Program, is_owned_by_root_or};
use crate::local::shell_command::is_in_path;
use crate::local::shell_command::{ShellCommand, account};
use crate::local::wallets::{BACKUP_PREFIX, Wallet};

const OCTEZ_CLIENT: &str = "octez-client";

/// How to run octez-client and other programs on one wallet.
pub(crate) struct WalletCommands {
    /// Why this host can't run the commands. They are then written for the operator to run
    /// elsewhere.
    pub(crate) unrunnable_reason: Option<&'static str>,
    dir: PathBuf,
    owner: Uid,
    container: Option<Container>,
    /// The octez-client executable.
    program: String,
    /// The URL of the wallet's octez-node.
    endpoint: String,
}

impl WalletCommands {
    /// Without a `program`, the commands use the octez-client in `PATH`.
    pub(super) fn new(
        wallet: &Wallet,
        owner: Uid,
        bakers: &[&Program],
        program: Option<String>,
        endpoint: &str,
    ) -> Self {
        Self {
            unrunnable_reason: why_unrunnable(wallet, owner, bakers, program.as_deref()),
            dir: wallet.dir.clone(),
            owner,
            container: bakers.iter().find_map(|baker| baker.container.clone()),
            program: program.unwrap_or_else(|| OCTEZ_CLIENT.to_owned()),
            endpoint: endpoint.to_owned(),
        }
    }

    pub(crate) fn octez_client<'w>(
        &self,
        words: impl IntoIterator<Item = &'w str>,
    ) -> ShellCommand {
        let dir = self.dir_in_commands().to_string_lossy();
        let mut command = if self.unrunnable_reason.is_some() {
            vec![OCTEZ_CLIENT, "--base-dir", &dir]
        } else {
            vec![
                &*self.program,
                "--base-dir",
                &dir,
                "--endpoint",
                &self.endpoint,
            ]
        };
        for word in words {
            command.push(word);
        }
        self.as_owner(&command)
    }

    /// Returns a harmless command that shows whether octez-client works. If the wallet's directory
    /// is missing, which octez-client rejects, the command creates it instead.
    pub(crate) fn probe_or_create_dir(&self) -> ShellCommand {
        if self.dir.exists() {
            self.octez_client(["list", "known", "addresses"])
        } else {
            self.create_dir()
        }
    }

    pub(crate) fn create_dir(&self) -> ShellCommand {
        self.as_owner(&["mkdir", "-m", "700", &self.dir.to_string_lossy()])
    }

    /// Returns the command that creates an unencrypted key.
    pub(super) fn generate_key(&self, alias: &str, is_mainnet: bool) -> ShellCommand {
        // Octez encrypts a new key, and accepts `--unencrypted`, only while it reaches a Mainnet
        // node. If the operator runs the command, we can't tell which node it would reach, so we
        // point it at a closed port.
        if self.unrunnable_reason.is_some() {
            return self.octez_client(["--endpoint", "http://127.0.0.1:1", "gen", "keys", alias]);
        }

        let mut words = vec!["gen", "keys", alias];
        if is_mainnet {
            words.push("--unencrypted");
        }
        self.octez_client(words)
    }

    /// Returns the command that backs up the wallet's keys, if it has any, and the backup's location.
    pub(crate) fn backup(&self) -> Option<(ShellCommand, String)> {
        let files = self.key_files();
        if files.is_empty() {
            return None;
        }

        let on_host = disk::first_unused_path(&self.dir.join(BACKUP_PREFIX));
        let destination = self
            .dir_in_commands()
            .join(on_host.file_name()?)
            .display()
            .to_string();
        Some((
            self.as_owner(&copy_command(&files, &destination)),
            destination,
        ))
    }

    /// Returns the commands that back up the wallet's keys to a directory of the operator's.
    ///
    /// They don't run as the wallet's owner, who can rarely write to removable storage. That storage
    /// may be unplugged at any moment, so they wait for the copy to reach it.
    pub(crate) fn backup_to(&self, destination: &Path) -> [ShellCommand; 2] {
        let destination = destination.display().to_string();
        let files = self.key_files();
        [
            copy_command(&files, &destination),
            vec!["sync", "-f", &destination],
        ]
        .map(|words| ShellCommand::for_user(Uid::effective(), words))
    }

    fn key_files(&self) -> Vec<String> {
        ["secret_keys", "public_keys", "public_key_hashs"]
            .into_iter()
            .filter(|name| self.dir.join(name).exists())
            .map(|name| self.dir_in_commands().join(name).display().to_string())
            .collect()
    }

    /// Says where the operator must run these commands.
    pub(crate) const fn where_to_run(&self) -> &'static str {
        match (&self.container, self.unrunnable_reason) {
            (Some(_), _) => "in the container, as the baker's user",
            (None, Some(_)) => "as the baker's user, with the wallet's path as the baker sees it",
            (None, None) => "here",
        }
    }

    fn as_owner(&self, words: &[&str]) -> ShellCommand {
        // A command that the operator runs elsewhere must not switch to a user of this host.
        let user = if self.unrunnable_reason.is_some() {
            Uid::effective()
        } else {
            self.owner
        };
        ShellCommand::for_user(user, words.iter().copied())
    }

    fn dir_in_commands(&self) -> &Path {
        self.container
            .as_ref()
            .and_then(|container| container.wallet.as_deref())
            .unwrap_or(&self.dir)
    }
}

/// Returns the reason, if any, why this host can't run octez-client as a wallet's owner.
fn why_unrunnable(
    wallet: &Wallet,
    wallet_owner: Uid,
    bakers: &[&Program],
    octez_client: Option<&str>,
) -> Option<&'static str> {
    if bakers.iter().any(|baker| baker.container.is_some()) {
        return Some("its baker runs in a container");
    }
    if !is_owned_by_root_or(wallet_owner, &wallet.dir) {
        return Some("a directory or link in its path belongs to another user");
    }
    if wallet_owner != Uid::effective() && account(wallet_owner).is_none() {
        return Some("its owner has no account on this host");
    }
    if octez_client.is_none() && !is_in_path(OCTEZ_CLIENT) {
        return Some("this host has no octez-client");
    }

    // We would back up this wallet, but octez-client would change another.
    match wallet.redirect() {
        Ok(None) => None,
        Ok(Some(_)) => Some(
            "`base_dir` in its `config` file names another directory, which you must correct first",
        ),
        Err(_) => Some("its `config` file is unreadable or invalid, which you must correct first"),
    }
}

fn copy_command<'a>(files: &'a [String], destination: &'a str) -> Vec<&'a str> {
    let mut words = vec!["install", "-D", "-m", "600", "-t", destination];
    words.extend(files.iter().map(String::as_str));
    words
}
