//! `quorate invite`: prints the line for new machines, waits for them, and asks whether they are yours.

use std::path::Path;

use node::peers::invitation::Invitation;
use status::words::and;

use crate::Result;
use crate::local::machine::Machine;
use crate::operations::invite::{self, Invite};
use crate::ui::Prompt;
use crate::ui::output::note;

#[derive(Debug, clap::Args)]
pub(super) struct InviteArgs {
    /// The nodes to replace, by name, address or id. Default: those that do not answer. A single node invites two more
    #[arg(value_name = "NODE")]
    nodes: Vec<String>,
    /// Make the last line worthless
    #[arg(long, conflicts_with_all = ["nodes", "yes"])]
    cancel: bool,
    /// Only print the line. Whoever uses it within an hour gets your secret keys, without a question
    #[arg(long)]
    yes: bool,
}

impl InviteArgs {
    pub(super) fn run(self, file: &Path) -> Result<()> {
        if self.cancel {
            return Machine::with(file, cancel);
        }

        let invite = Invite {
            nodes: self.nodes,
            prompt: Prompt::new(self.yes),
        };
        Machine::with(file, async |machine| invite.run(machine).await)
    }
}

async fn cancel(machine: &Machine) -> Result<()> {
    let last = invite::revoke(machine).await?;
    note("No line of this machine is valid now.");
    if let Some(used) = last.filter(Invitation::is_used) {
        let guests = and(used.guests.iter().map(|guest| guest.describe()));
        note(&format!(
            "The last one was used already, by {guests}.\nIf that was not you, your baker needs new keys."
        ));
    }
    Ok(())
}
