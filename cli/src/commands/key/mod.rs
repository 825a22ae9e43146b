//! `quorate key`: secret keys of this node, and what the cluster may sign with them.

mod add;
pub(super) mod apply;
mod change;
mod check;
mod copy;
mod delete;
mod enroll;
mod generate;
mod import;
mod list;
mod rotate;
mod seal;
mod split;
mod trust;

use std::path::Path;

use clap::Subcommand;
use node::admin::ReloadResponse;
use node::exit::ExitError;
use node::run::harden;
use tezos::PublicKeyHash;

use super::shared::args::Json;
use super::shared::key_change::{KeyArgs, RaiseArgs};
use super::shared::onboarding::AddArgs;
use crate::Result;
use crate::local::with_node;
use crate::operations::parse::key_hash;
use crate::ui::{Prompt, output};

#[derive(Debug, Subcommand)]
pub(super) enum Command {
    /// Ask for the keys of a baker, store them on all nodes, and enroll them
    Add(AddArgs),
    /// Enroll a baker's next consensus and companion keys, and print the commands that register them
    Rotate(rotate::RotateArgs),
    /// Give the other nodes the secret keys that they lack
    Send {
        /// Skip the confirmation prompt
        #[arg(long)]
        yes: bool,
    },
    /// Create a secret key on this node
    Generate(generate::GenerateArgs),
    /// Split a tz4 key into one share for each node, on an offline computer (experimental)
    Split(split::SplitArgs),
    /// Import a secret key from octez-signer, or the shares of this node, from a file or standard input
    Import(import::ImportArgs),
    /// Store a secret key or a share on disk, encrypted by this node's HSM
    Seal(seal::SealArgs),
    /// Set whose requests the shares on this node sign. Run it on each node
    Trust(trust::TrustArgs),
    /// Delete whole secret keys from this node
    Delete(delete::DeleteArgs),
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
    Enroll(enroll::EnrollArgs),
    /// Change what a key may sign
    Edit(change::EditArgs),
    /// Stop signing with a key on all nodes
    Disable(KeyArgs),
    /// Sign with a disabled key again, after 30 levels in which no other signer was seen
    Enable(change::EnableArgs),
    /// Change the enrolled keys to match a file. Shows the changes and asks first
    Apply(apply::ApplyArgs),
    /// An earlier name of `quorate watermarks raise`
    #[command(hide = true)]
    Raise(RaiseArgs),
    /// Print the proof of possession of a tz4 key
    ProvePossession {
        /// The key, tz4...
        #[arg(value_parser = key_hash)]
        key: PublicKeyHash,
    },
}

impl Command {
    pub(super) fn run(self, file: &Path) -> Result<()> {
        // Some of these commands have a secret key or a PIN in memory.
        harden()?;
        match self {
            Self::Add(args) => add::run(file, args),
            Self::Rotate(args) => args.run(file),
            Self::Send { yes } => add::send(file, Prompt::new(yes)),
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
            Self::Disable(args) => change::disable(file, &args),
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
fn report_reload(loaded: &ReloadResponse) -> Result<()> {
    output::line(&format!("keys loaded: {}", loaded.keys.len()));
    for warning in &loaded.warnings {
        output::warning(warning);
    }
    match loaded.errors.as_slice() {
        [] => Ok(()),
        errors => Err(ExitError::failed(format!(
            "{}\nfix this, then run `quorate key reload` again",
            errors.join("\n")
        ))),
    }
}
