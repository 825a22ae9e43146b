//! Generates `docs/reference/cli.md` from clap's command tree, so that the page always matches
//! `--help`.

use clap::{Arg, ArgAction, Command, CommandFactory as _};
use test_kit::reference::assert_up_to_date;

use super::Cli;
use super::shared::help;

const INTRODUCTION: &str = "\
# CLI reference

<!-- Generated from the help texts in cli/src. Edit those, then run `make reference`. -->

This page lists the `quorate` commands and their options. The same information is available from
`quorate COMMAND --help` and from the man pages, such as `man quorate-key-enroll`. Every command
also accepts `--help`, `--version` and the [global options](#quorate).

For step-by-step instructions, see the [table of contents](../SUMMARY.md). For the
settings in `node.toml`, see the [configuration reference](configuration.md).";

#[test]
fn cli_reference_is_up_to_date() {
    let mut root = Cli::command().disable_help_subcommand(true);
    // Building gives each subcommand its full name, such as `quorate key enroll`.
    root.build();

    let mut blocks = vec![INTRODUCTION.to_owned()];
    describe_command(&root, &mut blocks);
    assert_up_to_date(
        "docs/reference/cli.md",
        &format!("{}\n", blocks.join("\n\n")),
    );
}

/// Appends the Markdown blocks for a command, followed by those for its visible subcommands.
fn describe_command(command: &Command, blocks: &mut Vec<String>) {
    let name = full_name(command);
    let depth = name.matches(' ').count();
    let heading = if depth < 2 { "##" } else { "###" };
    blocks.push(format!("{heading} `{name}`"));

    let about = command.get_long_about().or_else(|| command.get_about());
    blocks.extend(about.map(|about| prose(&about.to_string())));
    blocks.push(code_block(&command.clone().render_usage().to_string()));

    let prefix: String = name
        .split(' ')
        .skip(1)
        .flat_map(|word| [word, " "])
        .collect();
    for group in help::groups(command, &prefix) {
        blocks.extend(table(
            group.heading,
            group.commands.iter().map(subcommand_row),
        ));
    }

    // Global options are listed once, under the root command.
    let is_inherited = |argument: &Arg| depth > 0 && argument.is_global_set();
    let arguments = command
        .get_arguments()
        .filter(|argument| is_documented(argument) && !is_inherited(argument));
    let (positionals, options): (Vec<_>, Vec<_>) =
        arguments.partition(|argument| argument.is_positional());
    blocks.extend(table("Argument", positionals.into_iter().map(argument_row)));
    blocks.extend(table("Option", options.into_iter().map(argument_row)));

    blocks.extend(help::epilogue(command).as_deref().map(code_block));

    for subcommand in help::visible_subcommands(command) {
        describe_command(subcommand, blocks);
    }
}

fn full_name(command: &Command) -> &str {
    command.get_bin_name().unwrap_or_else(|| command.get_name())
}

fn is_documented(argument: &Arg) -> bool {
    !argument.is_hide_set()
        && !matches!(argument.get_action(), ArgAction::Help | ArgAction::Version)
}

fn subcommand_row(command: &Command) -> String {
    let link = format!(
        "[`{}`](#{})",
        command.get_name(),
        full_name(command).replace(' ', "-")
    );
    let about = command.get_about().map_or_default(ToString::to_string);
    row(&link, &prose(&about))
}

fn argument_row(argument: &Arg) -> String {
    let syntax = match argument.get_short() {
        Some(short) => format!("`-{short}`, `{argument}`"),
        None => format!("`{argument}`"),
    };

    let help = argument.get_long_help().or_else(|| argument.get_help());
    let help = help.map(|help| prose(&help.to_string()));
    let sentences: Vec<_> = [help, possible_values(argument), default_values(argument)]
        .into_iter()
        .flatten()
        .collect();
    row(&syntax, &sentences.join(" "))
}

fn possible_values(argument: &Arg) -> Option<String> {
    let values = argument.get_possible_values();
    if values.is_empty() || argument.is_hide_possible_values_set() {
        return None;
    }

    let visible = values.iter().filter(|value| !value.is_hide_set());
    let described = visible.map(|value| match value.get_help() {
        Some(help) => format!("`{}` ({help})", value.get_name()),
        None => format!("`{}`", value.get_name()),
    });
    Some(prose(&format!(
        "Possible values: {}",
        described.collect::<Vec<_>>().join(", ")
    )))
}

fn default_values(argument: &Arg) -> Option<String> {
    let values = argument.get_default_values();
    if values.is_empty()
        || argument.is_hide_default_value_set()
        || !argument.get_action().takes_values()
    {
        return None;
    }

    let quoted: Vec<_> = values
        .iter()
        .map(|value| format!("`{}`", value.display()))
        .collect();
    Some(format!("Default: {}.", quoted.join(", ")))
}

/// Converts help text to Markdown. Restores the final period that clap strips, and escapes `<`
/// outside code spans, where a placeholder would otherwise be hidden as an HTML tag.
fn prose(help: &str) -> String {
    let mut spans: Vec<_> = help.split('`').map(str::to_owned).collect();
    for plain_text in spans.iter_mut().step_by(2) {
        *plain_text = plain_text.replace('<', "\\<");
    }

    let period = if help.ends_with('.') { "" } else { "." };
    format!("{}{period}", spans.join("`"))
}

fn code_block(text: &str) -> String {
    format!("```text\n{}\n```", text.trim_end())
}

fn table(title: &str, rows: impl Iterator<Item = String>) -> Option<String> {
    let rows: Vec<_> = rows.collect();
    if rows.is_empty() {
        return None;
    }

    Some(format!(
        "| {title} | Description |\n|---|---|\n{}",
        rows.join("\n")
    ))
}

fn row(name: &str, description: &str) -> String {
    let cell = |text: &str| text.replace('|', "\\|").replace('\n', "<br>");
    format!("| {} | {} |", cell(name), cell(description))
}
