//! `quorate package-files`: generates the man pages and shell completions for a package.

use std::fs::File;
use std::io;
use std::path::Path;

use clap::builder::{PossibleValuesParser, Resettable, StyledStr};
use clap::{Arg, Command, ValueHint};
use clap_complete::Shell;
use clap_mangen::Man;
use clap_mangen::roff::{Roff, roman};
use node::exit::ExitError;
use tezos::message::OperationName;

use super::shared::help;
use crate::Result;

const SEE_ALSO: &str =
    "quorate(1) lists the files and exit codes. The full manual is in /usr/share/doc/quorate.";

/// Writes all files to an existing directory.
pub(super) fn write(cli: &Command, dir: &Path) -> Result<()> {
    let cannot_write = |error| ExitError::io(format!("cannot write to {}: {error}", dir.display()));

    let mut root = cli.clone().disable_help_subcommand(true);
    // Building gives each subcommand its page name, such as `quorate-key-add`.
    root.build();
    write_man_pages(&root, dir).map_err(cannot_write)?;

    for shell in [Shell::Bash, Shell::Zsh, Shell::Fish] {
        clap_complete::generate_to(shell, &mut for_completion(cli), "quorate", dir)
            .map_err(cannot_write)?;
    }
    Ok(())
}

/// Writes the pages for a command and all of its visible descendants.
fn write_man_pages(command: &Command, dir: &Path) -> io::Result<()> {
    // clap_mangen would format the examples as prose under "EXTRA", so we append them ourselves.
    let without_epilogue = command
        .clone()
        .after_help(Resettable::<StyledStr>::Reset)
        .after_long_help(Resettable::<StyledStr>::Reset);
    let page = Man::new(without_epilogue);
    let mut file = File::create(dir.join(page.get_filename()))?;
    page.render(&mut file)?;
    closing_sections(command).to_writer(&mut file)?;

    for subcommand in help::visible_subcommands(command) {
        write_man_pages(subcommand, dir)?;
    }
    Ok(())
}

fn closing_sections(command: &Command) -> Roff {
    let mut roff = Roff::new();
    for line in help::epilogue(command).unwrap_or_default().lines() {
        if let Some(title) = help::epilogue_heading(line) {
            // `nf` preserves line breaks until the next section.
            roff.control("SH", [title.to_uppercase().as_str()])
                .control("nf", []);
        } else if line.is_empty() {
            roff.control("PP", []);
        } else {
            roff.text([roman(line.trim_prefix("  "))]);
        }
    }

    if command.get_name() != "quorate" {
        roff.control("SH", ["SEE ALSO"]).text([roman(SEE_ALSO)]);
    }
    roff
}

/// Rebuilds the root without its hidden commands, which clap_complete would otherwise offer.
fn for_completion(root: &Command) -> Command {
    let visible = Command::new("quorate")
        .version(env!("CARGO_PKG_VERSION"))
        .args(root.get_arguments().cloned())
        .subcommands(help::visible_subcommands(root).cloned());
    add_value_hints(visible)
}

fn add_value_hints(command: Command) -> Command {
    command
        .mut_args(add_value_hint)
        .mut_subcommands(add_value_hints)
}

fn add_value_hint(argument: Arg) -> Arg {
    // This covers `--operation` and its add and remove forms.
    if argument
        .get_long()
        .is_some_and(|name| name.ends_with("operation"))
    {
        let names = OperationName::ALL.iter().map(|operation| operation.name());
        return argument.value_parser(PossibleValuesParser::new(names));
    }

    // Without a hint, shells complete every value as a file name.
    let Some([value_name, ..]) = argument.get_value_names() else {
        return argument;
    };
    let is_path = ["FILE", "DIR"].iter().any(|word| value_name.contains(word));
    if is_path || !argument.get_action().takes_values() {
        return argument;
    }
    argument.value_hint(ValueHint::Other)
}
