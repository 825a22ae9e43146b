//! `quorate drill`: tests failover by pausing this node.

use std::path::Path;

use crate::Result;
use crate::local::machine::Machine;
use crate::operations::drill;
use crate::ui::Prompt;

const EXAMPLES: &str = "\
Examples:
  # Run on each node in turn, while your baker is attesting
  quorate drill";

/// Test failover by briefly pausing this node
///
/// Pauses the node for three levels, or about 20 seconds, and checks that the other nodes keep
/// signing for your baker. If failover doesn't work, you can miss an attestation or a block. The
/// node resumes even if you interrupt the drill.
#[derive(Debug, clap::Args)]
#[command(after_help = EXAMPLES)]
pub(super) struct DrillArgs {
    /// Skip the confirmation prompt
    #[arg(long)]
    yes: bool,
}

impl DrillArgs {
    pub(super) fn run(self, config_file: &Path) -> Result<()> {
        let prompt = Prompt::new(self.yes);
        Machine::run_hardened(config_file, async |machine| {
            drill::run(machine, prompt).await
        })
    }
}
