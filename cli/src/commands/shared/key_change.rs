//! The options and the output of the commands that change one enrolled key.

use std::path::Path;

use node::cluster::{OutstandingGrants, OutstandingReason};
use tezos::{ChainId, Kind, Level, PublicKeyHash};

use crate::Result;
use crate::operations::key::change::{ChangeOutput, KeyChange};
use crate::operations::parse::key_hash;
use crate::ui::{Prompt, output};

#[derive(Clone, Debug, clap::Args)]
pub(in crate::commands) struct KeyArgs {
    /// The key, tz1... to tz4...
    #[arg(value_parser = key_hash)]
    key: PublicKeyHash,
    /// Fail if the key has changed since generation N
    #[arg(long, value_name = "N")]
    generation: Option<u64>,
    /// Skip the confirmation prompt
    #[arg(long)]
    yes: bool,
    /// Print JSON
    #[arg(long)]
    pub(in crate::commands) json: bool,
}

impl KeyArgs {
    pub(in crate::commands) fn change(&self) -> KeyChange {
        KeyChange {
            key: self.key,
            generation: self.generation,
            prompt: Prompt::new(self.yes),
        }
    }

    pub(in crate::commands) fn print(&self, changed: &ChangeOutput) -> Result<()> {
        if self.json {
            return output::json(changed);
        }
        match &changed.outstanding {
            Some(outstanding) => report(outstanding),
            None => output::line("done"),
        }
        Ok(())
    }
}

fn report(outstanding: &OutstandingGrants) {
    if outstanding.done() {
        output::line("done: no earlier request can still be signed");
        return;
    }
    for (node, reason) in &outstanding.waiting {
        let reason = match reason {
            OutstandingReason::NotHeard => "does not respond",
            OutstandingReason::Behind { .. } => "has not applied the change yet",
            OutstandingReason::Granted { .. } => "is still signing an earlier request",
        };
        output::line(&format!("node {node} {reason}"));
    }
    output::line(
        "the change is committed, but these nodes may still sign an earlier request; do not start \
         another signer before the same command says `done`",
    );
}

// Both `watermarks raise` and its earlier name, `key raise`.
#[derive(Debug, clap::Args)]
pub(in crate::commands) struct RaiseArgs {
    #[command(flatten)]
    args: KeyArgs,
    /// The chain, NetX...
    #[arg(long)]
    chain: ChainId,
    /// The new level of the high watermark
    #[arg(long)]
    level: Level,
    /// Only for this kind: block, preattestation or attestation
    #[arg(long)]
    kind: Option<Kind>,
}

impl RaiseArgs {
    pub(in crate::commands) fn run(self, file: &Path) -> Result<()> {
        let change = self.args.change();
        let changed = change.raise(file, self.chain, self.kind, self.level)?;
        self.args.print(&changed)
    }
}
