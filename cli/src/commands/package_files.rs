//! `quorate package-files`: writes the manual pages and the shell completions for a package.

use std::path::Path;

use clap::builder::PossibleValuesParser;
use clap::{Arg, Command, CommandFactory as _, ValueHint};
use clap_complete::Shell;
use node::exit::ExitError;
use tezos::message::OperationName;

use super::Cli;
use crate::Result;

/// Writes all files to an existing directory.
pub(super) fn write(dir: &Path) -> Result<()> {
    let cannot = |error| ExitError::io(format!("cannot write to {}: {error}", dir.display()));
    let pointer =
        "quorate(1) has examples, files and exit codes. The manual is in /usr/share/doc/quorate.";
    let pages = Cli::command()
        .disable_help_subcommand(true)
        .mut_subcommands(|it| each(it, &|it| it.after_long_help(pointer)));
    clap_mangen::generate_to(pages, dir).map_err(cannot)?;
    for shell in [Shell::Bash, Shell::Zsh, Shell::Fish] {
        clap_complete::generate_to(shell, &mut for_completion(), "quorate", dir).map_err(cannot)?;
    }
    Ok(())
}

/// Changes a command, and all below it.
fn each(command: Command, change: &impl Fn(Command) -> Command) -> Command {
    change(command).mut_subcommands(|it| each(it, change))
}

/// Returns the commands without the hidden ones. Only paths are completed as paths.
fn for_completion() -> Command {
    let all = Cli::command();
    let shown = Command::new("quorate")
        .version(env!("CARGO_PKG_VERSION"))
        .args(all.get_arguments().cloned());
    let hint = |arg: Arg| match arg
        .get_value_names()
        .and_then(<[_]>::first)
        .map(|name| name.as_str())
    {
        _ if arg.get_id() == "operations" => arg.value_parser(PossibleValuesParser::new(
            OperationName::ALL.iter().map(|it| it.name()),
        )),
        Some(name)
            if arg.get_action().takes_values()
                && !["FILE", "DIR", "SOURCE"].iter().any(|it| name.contains(it)) =>
        {
            arg.value_hint(ValueHint::Other)
        }
        _ => arg,
    };
    each(
        shown.subcommands(
            all.get_subcommands()
                .filter(|it| !it.is_hide_set())
                .cloned(),
        ),
        &|it| it.mut_args(hint),
    )
}
