//! `quorate invite`: prints a join command, and adds the machines that run it.

use std::path::Path;

use node::peers::invitation::Invitation;
use status::phrasing::join_with_and;

use crate::Result;
use crate::local::machine::Machine;
use crate::operations::membership::invite::{self, Invite};
use crate::ui::{Prompt, output};

const EXAMPLES: &str = "\
Examples:
  # Replace an unreachable node, or grow a single node to three
  quorate invite

  # Replace a specific node (run on another node)
  quorate invite paris

  # Revoke the join command
  quorate invite --cancel";

/// Replace a node, or grow a single node to three
///
/// Prints a join command for the new machines, and waits for them to connect. After you confirm
/// that they are yours, they receive your secret keys, and the nodes that they replace are removed
/// permanently. The invitation expires after 24 hours.
#[derive(Debug, clap::Args)]
#[command(after_help = EXAMPLES)]
pub(super) struct InviteArgs {
    /// Nodes to replace, by name, address or ID. Default: the unreachable nodes
    #[arg(value_name = "NODE")]
    nodes: Vec<String>,
    /// Revoke the current invitation
    #[arg(long, conflicts_with_all = ["nodes", "yes"])]
    cancel: bool,
    /// Print the join command and exit. Keep it secret: whoever runs it within an hour receives
    /// your secret keys without confirmation
    #[arg(long)]
    yes: bool,
}

impl InviteArgs {
    pub(super) fn run(self, config_file: &Path) -> Result<()> {
        if self.cancel {
            return Machine::run_hardened(config_file, cancel);
        }

        let invite = Invite {
            nodes: self.nodes,
            prompt: Prompt::new(self.yes),
        };
        Machine::run_hardened(config_file, async |machine| invite.run(machine).await)
    }
}

async fn cancel(machine: &Machine) -> Result<()> {
    let revoked = invite::revoke(machine).await?;
    output::paragraph("This node no longer has an open invitation.");

    if let Some(used) = revoked.filter(Invitation::is_used) {
        let nodes = join_with_and(used.guests.iter().map(|new_node| new_node.describe()));
        output::warning(&format!(
            "the last invitation was already used by {nodes}. If that was not you, treat your keys \
             as compromised and replace them."
        ));
    }
    Ok(())
}
