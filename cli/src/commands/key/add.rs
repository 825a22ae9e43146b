//! `quorate key add` and `quorate key send`: give a baker's keys to all nodes.

use std::path::Path;

use crate::Result;
use crate::commands::shared::onboarding::AddArgs;
use crate::local::machine::Machine;
use crate::operations::onboarding::add::Add;
use crate::operations::onboarding::send;
use crate::ui::Prompt;

pub(super) fn run(config_file: &Path, args: AddArgs) -> Result<()> {
    let add = Add::from(args);
    Machine::run_hardened(config_file, async |machine| add.run(machine).await)
}

pub(super) fn send(config_file: &Path, prompt: Prompt) -> Result<()> {
    Machine::run_hardened(config_file, async |machine| {
        send::run(machine, prompt).await
    })
}
