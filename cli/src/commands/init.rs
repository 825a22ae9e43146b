//! `quorate init`: creates this machine's node.

use std::path::Path;

use node::cluster::MemberSpec;

use crate::Result;
use crate::operations::membership::init::{self, Init};
use crate::ui::{Prompt, output};

/// Create a node's data directory and identity
///
/// This is the first step of a manual installation; `quorate setup` and `quorate join` do it for
/// you. Prints the node's member string (ADDRESS#FINGERPRINT), which the `quorate cluster` commands
/// take as an argument.
#[derive(Debug, clap::Args)]
pub(super) struct InitArgs {
    /// Prepare to join the cluster of this member, as shown by `quorate status --verbose`. Can be
    /// repeated
    #[arg(long = "join", value_name = "ADDRESS#FINGERPRINT")]
    join: Vec<MemberSpec>,
    /// Replace this machine's node with a new one, and set the old data aside
    #[arg(long)]
    again: bool,
    /// With --again, replace a healthy node without asking
    #[arg(long)]
    yes: bool,
}

impl InitArgs {
    pub(super) fn run(self, config_file: &Path) -> Result<()> {
        let options = Init {
            join: self.join.iter().map(MemberSpec::member).collect(),
            recreate: self.again,
            prompt: Prompt::new(self.yes),
        };
        let member = init::run(config_file, options)?;

        output::line(&member);
        output::paragraph(
            "Next, start this node with `systemctl enable --now quorate` (without systemd: \
             `quorate node`).",
        );
        if self.join.is_empty() {
            output::paragraph(
                "Once all nodes are running, run `quorate cluster bootstrap` on each, with the \
                 member strings of all nodes.",
            );
        } else {
            output::paragraph(&format!(
                "Then run `quorate cluster replace ID {member}` on an existing node, with the name \
                 or ID of the node to replace."
            ));
        }
        Ok(())
    }
}
