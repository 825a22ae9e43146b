//! Shows shell commands to the operator, and runs them once they are confirmed.

use node::exit::{Exit, ExitError};

use crate::Result;
use crate::local::shell_command::ShellCommand;
use crate::ui::{Progress, Prompt, Style, Text, output};

pub(super) fn confirm(commands: &[ShellCommand], prompt: Prompt) -> Result<()> {
    if commands.is_empty() {
        return Ok(());
    }

    output::eprint(&Text::new(
        Style::Command,
        format!("\n{}\n", listing(commands)),
    ));
    match prompt.confirm("Run these commands?") {
        // The usual "nothing was changed" would be wrong once the load balancer has started.
        Err(error) if error.exit == Exit::Failed => Err(ExitError::failed(
            "canceled; none of these commands was run.",
        )),
        result => result,
    }
}

/// Stops at the first failure, with an error that lists the commands that are left to run.
pub(super) fn run(commands: &[ShellCommand]) -> Result<()> {
    run_first_part(commands, &[])
}

/// Like `run`, for a script that continues with `later`. Those commands aren't run here, but an
/// error lists them too, so that the operator can finish the whole script manually.
pub(super) fn run_first_part(commands: &[ShellCommand], later: &[ShellCommand]) -> Result<()> {
    for (index, command) in commands.iter().enumerate() {
        let _progress = Progress::start(&format!(
            "Running command {} of {}",
            index.saturating_add(1),
            commands.len()
        ));
        if let Err(error) = command.run() {
            let remaining = listing(commands.iter().skip(index).chain(later));
            return Err(ExitError::failed(format!(
                "a command failed: {error}\n\
                 Fix the cause, then run the remaining commands:\n\n\
                 {remaining}"
            )));
        }
    }
    Ok(())
}

pub(super) fn listing<'a>(commands: impl IntoIterator<Item = &'a ShellCommand>) -> String {
    let lines: Vec<_> = commands
        .into_iter()
        .map(|command| format!("    {}", command.text()))
        .collect();
    lines.join("\n")
}
