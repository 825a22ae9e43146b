//! The options and the output of the commands that change enrolled keys.

use std::path::Path;

use node::cluster::{OutstandingGrants, OutstandingReason};
use tezos::{ChainId, Kind, Level, PublicKeyHash};

use super::args::AllowFarAhead;
use crate::Result;
use crate::operations::key::change::{ChangeOutput, KeyChange};
use crate::operations::key::node_names::NodeNames;
use crate::operations::key::parse::key_hash;
use crate::ui::{Prompt, Style, Text, output};

#[derive(Clone, Debug, clap::Args)]
pub(in crate::commands) struct KeyArgs {
    /// Public key hashes (tz1... to tz4...), such as a consensus key and its companion
    #[arg(required = true, value_name = "KEY", value_parser = key_hash)]
    keys: Vec<PublicKeyHash>,
    #[command(flatten)]
    pub(in crate::commands) options: ChangeOptions,
}

impl KeyArgs {
    pub(in crate::commands) fn change(&self) -> Result<KeyChange> {
        self.options.change(&self.keys)
    }
}

#[derive(Clone, Debug, clap::Args)]
pub(in crate::commands) struct ChangeOptions {
    /// Fail unless the key is still at generation N, as shown by `quorate key list`
    #[arg(long, value_name = "N")]
    generation: Option<u64>,
    /// Skip the confirmation prompt
    #[arg(long)]
    yes: bool,
    /// Print JSON
    #[arg(long)]
    pub(in crate::commands) json: bool,
}

impl ChangeOptions {
    fn change(&self, keys: &[PublicKeyHash]) -> Result<KeyChange> {
        KeyChange::new(keys, self.generation, Prompt::new(self.yes))
    }

    pub(in crate::commands) fn print(&self, changed: &ChangeOutput) -> Result<()> {
        if self.json {
            return output::json(changed);
        }
        match &changed.outstanding {
            Some(outstanding) => print_outstanding(outstanding, &changed.names),
            None => output::print(&Text::new(Style::Success, "done")),
        }
        Ok(())
    }
}

/// Reports success. Operators and scripts wait for a line that starts with `done`.
pub(in crate::commands) fn print_done(result: &str) {
    output::print(&Text::new(Style::Success, "done").then(Style::Plain, format!(": {result}")));
}

fn print_outstanding(outstanding: &OutstandingGrants, names: &NodeNames) {
    if outstanding.is_drained() {
        print_done("no earlier request can still be signed");
        return;
    }

    for (node, reason) in &outstanding.waiting {
        let reason = match reason {
            OutstandingReason::NotHeard => "is unreachable",
            OutstandingReason::Behind { .. } => "has not applied the change yet",
            OutstandingReason::Granted { .. } => "is still signing an earlier request",
        };
        output::line(&format!("{} {reason}", names.get(*node)));
    }
    output::print(&Text::new(
        Style::Warning,
        "The change is committed, but these nodes may still sign an earlier request. To avoid \
         double signing, repeat this command until it prints `done` before you start another \
         signer.",
    ));
}

#[derive(Debug, clap::Args)]
pub(in crate::commands) struct RaiseArgs {
    /// Public key hash (tz1... to tz4...)
    #[arg(value_parser = key_hash)]
    key: PublicKeyHash,
    #[command(flatten)]
    options: ChangeOptions,
    /// Chain ID (NetX...)
    #[arg(long)]
    chain: ChainId,
    /// New level of the high watermark
    #[arg(long)]
    level: Level,
    /// Raise only the watermark for this kind: block, preattestation or attestation
    #[arg(long)]
    kind: Option<Kind>,
    #[command(flatten)]
    far_ahead: AllowFarAhead,
}

impl RaiseArgs {
    pub(in crate::commands) fn run(self, config_file: &Path) -> Result<()> {
        let change = self.options.change(&[self.key])?;
        let intent = self.far_ahead.intent();
        let changed = change.raise(
            config_file,
            self.key,
            self.chain,
            self.kind,
            self.level,
            intent,
        )?;
        self.options.print(&changed)
    }
}
