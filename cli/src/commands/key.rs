//! `quorate key`: manages this node's secret keys, and what the cluster is allowed to sign with
//! them.

mod add;
pub(super) mod apply;
mod change;
mod check;
mod copy;
mod delete;
mod edit;
mod enroll;
mod examples;
mod generate;
mod import;
mod list;
mod prove;
mod reload;
mod rotate;
mod seal;
mod split;
mod trust;

use std::path::Path;

use clap::Subcommand;
use node::run::harden;

use super::shared::args::Json;
use super::shared::key_change::KeyArgs;
use super::shared::onboarding::AddArgs;
use crate::Result;
use crate::ui::Prompt;

#[derive(Debug, Subcommand)]
pub(super) enum Command {
    /// Add a baker's keys to the cluster
    ///
    /// Looks up the baker's keys on the chain, asks for their secret keys, stores them on every
    /// node and enrolls them. Stop any other signer that uses these keys, or you risk double
    /// signing.
    #[command(after_help = examples::ADD)]
    Add(AddArgs),
    /// Switch a baker to new consensus and companion keys
    ///
    /// Stores and enrolls the new keys, then prints the octez-client commands that register them on
    /// the chain. The current keys stay enabled, because the baker needs them until the new ones
    /// take effect.
    #[command(after_help = examples::ROTATE)]
    Rotate(rotate::RotateArgs),
    /// Copy secret keys to the nodes that lack them
    ///
    /// Run this on a node that has the keys. Shares of threshold keys and keys in hardware signers
    /// are never sent.
    Send {
        /// Skip the confirmation prompt
        #[arg(long)]
        yes: bool,
    },
    /// Generate a secret key on this node
    ///
    /// Prints the key's hash and public key. The cluster doesn't sign with the key until you enroll
    /// it.
    Generate(generate::GenerateArgs),
    /// Split a tz4 key into one share per node (experimental)
    ///
    /// Creates a threshold key, which no node can sign with alone. Run this on an offline computer,
    /// then import each share on its node.
    Split(split::SplitArgs),
    /// Import a secret key or shares on this node
    ///
    /// Reads a key in Octez's format, or this node's shares from `quorate key split`. To store a
    /// key on every node and enroll it in one step, use `quorate key add`.
    Import(import::ImportArgs),
    /// Store a key or share on disk, encrypted by the HSM
    Seal(seal::SealArgs),
    /// Set the authorized keys for this node's shares
    ///
    /// Each node keeps its own list, so that a compromised node can't change it for the others. Run
    /// this on every node.
    Trust(trust::TrustArgs),
    /// Delete full secret keys from this node
    ///
    /// Make sure that you have a backup first. Shares, policies and high watermarks are kept.
    Delete(delete::DeleteArgs),
    /// Copy a key from one node's HSM to another
    #[command(subcommand)]
    Copy(copy::Command),
    /// Reload key files and reconnect to HSMs
    Reload,
    /// Check that every node can sign, and delete old shares
    ///
    /// Asks each node about every enabled key, and exits with 1 if something needs fixing. Once all
    /// nodes have the newest shares of a threshold key, this also deletes the shares of earlier
    /// splits.
    Check(Json),
    /// List keys with their policies and high watermarks
    ///
    /// A high watermark is the highest level and round for which the cluster has authorized a
    /// signature. If it is marked as closed, for example after an import, nothing can be signed at
    /// that level and round.
    #[command(after_help = examples::LIST)]
    List(Json),
    /// Allow the cluster to sign with a key
    ///
    /// Sets the key's policy and the first level to sign. Stop any other signer that uses the key
    /// first, or you risk double signing. For a guided alternative, use `quorate key add`.
    #[command(after_help = examples::ENROLL)]
    Enroll(enroll::EnrollArgs),
    /// Change what a key is allowed to sign, and for whom
    ///
    /// Use the `--add-*` and `--remove-*` options to change individual items. Options such as
    /// `--operation` replace the entire list.
    ///
    /// Shows the changes and asks for confirmation. If someone else changes the key in the
    /// meantime, the command fails without changing anything. With several keys, nothing is
    /// changed unless the edit suits all of them.
    #[command(after_help = examples::EDIT)]
    Edit(edit::EditArgs),
    /// Stop signing with a key on all nodes
    ///
    /// The key keeps its policy and high watermarks. Before you start another signer, repeat this
    /// command until it prints `done`, because a node could otherwise still sign an earlier
    /// request.
    ///
    /// With several keys, it stops as many as it can, and prints `done` only once all have stopped.
    #[command(after_help = examples::DISABLE)]
    Disable(KeyArgs),
    /// Resume signing with a disabled key
    ///
    /// Signing resumes after an observation period of 30 levels, in which Quorate watches the chain
    /// for another signer with the same key. This requires the chain head, from `octez_node` in node.toml or
    /// from `--head`. A key that may sign on any chain can't always have that period. The command then
    /// warns you, and signing resumes at once. A key that lists several chains waits only on that of the
    /// octez-node.
    ///
    /// With several keys, none is enabled unless all of them can be.
    #[command(after_help = examples::ENABLE)]
    Enable(change::EnableArgs),
    /// Update the enrolled keys to match a file
    ///
    /// Shows the changes and asks for confirmation. Keys that aren't in the file stay unchanged.
    Apply(apply::ApplyArgs),
    /// Print the proof of possession that registers a key
    ///
    /// From protocol 027 on, registering any consensus or companion key requires a proof for your
    /// baker and its chain, so pass `--baker`. Without that option, this prints the plain proof of a
    /// tz4 key, which is for a registration up to protocol 026, or for `reveal`.
    #[command(after_help = examples::PROVE_POSSESSION)]
    ProvePossession(prove::ProveArgs),
}

impl Command {
    pub(super) fn run(self, config_file: &Path) -> Result<()> {
        // Disable core dumps, because some of these commands hold a secret key or a PIN in memory.
        harden()?;

        match self {
            Self::Add(args) => add::run(config_file, args),
            Self::Rotate(args) => args.run(config_file),
            Self::Send { yes } => add::send(config_file, Prompt::new(yes)),
            Self::Generate(args) => args.run(config_file),
            Self::Split(args) => args.run(),
            Self::Import(args) => args.run(config_file),
            Self::Seal(args) => args.run(config_file),
            Self::Trust(args) => args.run(config_file),
            Self::Delete(args) => args.run(config_file),
            Self::Copy(command) => command.run(config_file),
            Self::Check(args) => check::run(config_file, args.json),
            Self::Reload => reload::run(config_file),
            Self::Enroll(args) => args.run(config_file),
            Self::Edit(args) => args.run(config_file),
            Self::Disable(args) => change::disable(config_file, &args),
            Self::Enable(args) => args.run(config_file),
            Self::Apply(args) => args.run(config_file),
            Self::List(args) => list::run(config_file, args.json),
            Self::ProvePossession(args) => args.run(config_file),
        }
    }
}
