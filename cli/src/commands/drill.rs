//! `quorate drill`: freezes this node for three levels, and watches from the other nodes what the baker gets.

use std::path::Path;

use crate::Result;
use crate::local::machine::Machine;
use crate::operations::drill;
use crate::ui::Prompt;

#[derive(Debug, clap::Args)]
pub(super) struct DrillArgs {
    /// Skip the confirmation prompt
    #[arg(long)]
    yes: bool,
}

impl DrillArgs {
    pub(super) fn run(self, file: &Path) -> Result<()> {
        let prompt = Prompt::new(self.yes);
        Machine::with(file, async |machine| drill::run(machine, prompt).await)
    }
}
