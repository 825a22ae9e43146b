//! `quorate key`: secret keys of this node, and what the cluster may sign with them.

pub(super) mod apply;
pub(super) mod change;
pub(super) mod check;
mod chosen_password;
mod copy;
mod delete;
pub(super) mod enroll;
mod imported;
mod keystore;
mod list;
mod passwords;
mod seal;
mod secret;
pub(super) mod secret_input;
pub(super) mod secret_text;
mod share_import;
mod shares;
pub(super) mod signer_files;
pub(super) mod silence;
mod split;
mod token;
mod whole_key;

use std::path::Path;

use crate::commands::args::key_hash;
use clap::Subcommand;
use node::admin::ReloadResponse;
use node::run::harden;
use tezos::PublicKeyHash;

use super::ExitError;
use super::args::Json;
use super::guided::{keys, rotate};
use crate::local::machine::Machine;
use crate::local::{output, with_node};

#[derive(Debug, Subcommand)]
pub(super) enum Command {
    /// Ask for the keys of a baker, store them on all nodes, and enroll them
    Add(keys::Add),
    /// Enroll a baker's next consensus and companion keys, and print the commands that register them
    Rotate(rotate::Rotate),
    /// Give the other nodes the secret keys that they lack
    Send {
        /// Skip the confirmation prompt
        #[arg(long)]
        yes: bool,
    },
    /// Create a secret key on this node
    Generate(secret::Generate),
    /// Split a tz4 key into one share for each node, on an offline computer (experimental)
    Split(split::Split),
    /// Import a secret key from octez-signer, or the shares of this node, from a file or standard input
    Import(secret::Import),
    /// Store a secret key or a share on disk, encrypted by this node's HSM
    Seal(seal::Seal),
    /// Set whose requests the shares on this node sign. Run it on each node
    Trust(share_import::Trust),
    /// Delete whole secret keys from this node
    Delete(delete::Delete),
    /// Copy a key from one node's HSM to another
    #[command(subcommand)]
    Copy(copy::Copy),
    /// Reload key files and reconnect to HSMs
    Reload,
    /// Check that every node can sign with every enrolled key, and delete old shares that no node needs
    #[command(alias = "compare")]
    Check(Json),
    /// List keys with their policies and high watermarks
    List(Json),
    /// Let the cluster sign with a key, and set what it may sign
    #[command(alias = "enrol")]
    Enroll(enroll::Args),
    /// Change what a key may sign
    Edit(change::Edit),
    /// Stop signing with a key on all nodes
    Disable(change::KeyArgs),
    /// Sign with a disabled key again, after 30 levels in which no other signer was seen
    Enable(change::Enable),
    /// Change the enrolled keys to match a file. Shows the changes and asks first
    Apply(apply::Args),
    /// An earlier name of `quorate watermarks raise`
    #[command(hide = true)]
    Raise(change::Raise),
    /// Print the proof of possession of a tz4 key
    ProvePossession {
        /// The key, tz4...
        #[arg(value_parser = key_hash)]
        key: PublicKeyHash,
    },
}

impl Command {
    /// Opens the files that only the user who typed the command may be able to read.
    pub(super) fn open_files(&mut self) -> Result<(), ExitError> {
        if let Self::Import(secret::Import { secret, .. }) | Self::Seal(seal::Seal { secret, .. }) =
            self
        {
            secret.open()?;
            secret.file().into_iter().for_each(whole_key::warn_if_near);
        }
        Ok(())
    }

    pub(super) fn run(self, file: &Path) -> Result<(), ExitError> {
        // Some of these commands have a secret key or a PIN in memory.
        harden()?;
        match self {
            Self::Add(args) => Machine::with(file, async |machine| args.run(machine).await),
            Self::Rotate(args) => Machine::with(file, async |machine| args.run(machine).await),
            Self::Send { yes } => Machine::with(file, async |machine| {
                keys::send_and_report(machine, yes).await
            }),
            Self::Generate(args) => args.run(file),
            Self::Split(args) => args.run(),
            Self::Import(args) => args.run(file),
            Self::Seal(args) => args.run(file),
            Self::Trust(args) => args.run(file),
            Self::Delete(args) => args.run(file),
            Self::Copy(command) => command.run(file),
            Self::Check(args) => check::run(file, args.json),
            Self::Reload => {
                let loaded = with_node(file, async |node| node.reload(true).await)?;
                report_reload(&loaded)
            }
            Self::Enroll(args) => args.run(file),
            Self::Edit(args) => args.run(file),
            Self::Disable(args) => args.disable(file),
            Self::Enable(args) => args.run(file),
            Self::Apply(args) => args.run(file),
            Self::Raise(args) => args.run(file),
            Self::List(args) => list::run(file, args.json),
            Self::ProvePossession { key } => {
                let proof = with_node(file, async |node| node.prove(key).await)?;
                output::line(&proof.to_string());
                Ok(())
            }
        }
    }
}

/// Prints the result of a reload.
fn report_reload(loaded: &ReloadResponse) -> Result<(), ExitError> {
    output::line(&format!("keys loaded: {}", loaded.keys.len()));
    for warning in &loaded.warnings {
        output::note(&format!("warning: {warning}"));
    }
    match loaded.errors.as_slice() {
        [] => Ok(()),
        errors => Err(ExitError::failed(format!(
            "{}\nfix this, then run `quorate key reload` again",
            errors.join("\n")
        ))),
    }
}
