//! `quorate erase`: deletes a node that no cluster needs, and its secrets.

use std::path::Path;

use crate::Result;
use crate::local::machine::Machine;
use crate::operations::erase;
use crate::ui::Prompt;

#[derive(Debug, clap::Args)]
pub(super) struct EraseArgs {
    /// Say yes: you have another copy of each key
    #[arg(long)]
    yes: bool,
}

impl EraseArgs {
    pub(super) fn run(self, file: &Path) -> Result<()> {
        let prompt = Prompt::new(self.yes);
        Machine::with(file, async |machine| erase::run(machine, prompt).await)
    }
}
