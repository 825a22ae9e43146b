//! `quorate erase`: deletes a node that no cluster needs, and its secrets.

use std::path::Path;

use crate::Result;
use crate::local::machine::Machine;
use crate::operations::membership::erase;
use crate::ui::Prompt;

const EXAMPLES: &str = "\
Examples:
  # Clean up a machine after its node has been replaced
  quorate erase";

/// Delete this machine's node and secret keys
///
/// Make sure that you have another copy of each key first. This stops the node, backs up its
/// watermarks, and deletes its data, its key files and the configuration that Quorate generated.
/// Keys in an HSM or a hardware signer are not deleted.
///
/// A node can't be erased while it is part of a quorum with an enabled key. Replace it first with
/// `quorate invite`, or disable the keys.
#[derive(Debug, clap::Args)]
#[command(after_help = EXAMPLES)]
pub(super) struct EraseArgs {
    /// Confirm that you have another copy of each key
    #[arg(long)]
    yes: bool,
}

impl EraseArgs {
    pub(super) fn run(self, config_file: &Path) -> Result<()> {
        let prompt = Prompt::new(self.yes);
        Machine::run_hardened(config_file, async |machine| {
            erase::run(machine, prompt).await
        })
    }
}
