//! Tests that the help is complete, fits the terminal, and has valid examples.

use std::fs;

use clap::error::ErrorKind;
use clap::{Command, CommandFactory as _, Parser as _};

use crate::commands::shared::help::{self, TASKS, WIDTH_MAX};
use crate::commands::{Cli, package_files};

/// Returns every visible command, each with a full name such as `quorate key add`.
fn visible_commands() -> Vec<(String, Command)> {
    let mut commands = Vec::new();
    let mut pending = vec![("quorate".to_owned(), Cli::command())];
    while let Some((name, command)) = pending.pop() {
        for subcommand in command.get_subcommands() {
            if !subcommand.is_hide_set() {
                pending.push((
                    format!("{name} {}", subcommand.get_name()),
                    subcommand.clone(),
                ));
            }
        }
        commands.push((name, command));
    }

    assert!(commands.len() > 40, "found only {}", commands.len());
    commands
}

fn render_help(name: &str, flag: &str, width: usize) -> String {
    let help = help::for_terminal(Cli::command(), width)
        .try_get_matches_from(name.split(' ').chain([flag]))
        .unwrap_err();
    assert_eq!(help.kind(), ErrorKind::DisplayHelp, "{help}");
    help.to_string()
}

/// Returns the first column of the lists in a help text.
fn listed_names(help: &str) -> Vec<&str> {
    help.lines()
        .filter_map(|line| line.strip_prefix("  ")?.split("  ").next())
        .filter(|name| !name.is_empty())
        .collect()
}

/// Returns the invocations of `quorate` under a command's "Examples:" heading.
fn examples(command: &Command) -> Vec<String> {
    let epilogue = help::epilogue(command).unwrap_or_default();
    let Some((_, section)) = epilogue.split_once("Examples:\n") else {
        return Vec::new();
    };

    let lines: Vec<&str> = section
        .lines()
        .take_while(|line| help::epilogue_heading(line).is_none())
        .map(str::trim)
        .filter(|line| !line.is_empty() && !line.starts_with('#'))
        .collect();

    let mut examples = Vec::new();
    for line in lines.join("\n").replace("\\\n", "").lines() {
        // Drop any description, and the rest of a pipeline or redirection.
        let shell_command = line.split("  ").next().unwrap();
        let start = shell_command.find("quorate ").expect(line);
        let invocation = shell_command[start..]
            .split(['|', '<', '>'])
            .next()
            .unwrap();
        examples.push(invocation.trim().to_owned());
    }
    examples
}

fn fill_placeholder(word: &str) -> &str {
    match word {
        "tz1..." => "tz1KqTpEZ7Yob7QbPE4Hy4Wo8fHG8LhKxZSx",
        "tz4..." => "tz4QHqq9jZmqfDSfeoycRJq3DhHPbQop8Jtp",
        "edpk..." => "edpkuBknW28nW72KG6RoHtYW7p12T6GKc7nAbwYX5m8Wd9sDVC9yav",
        "URL" => "http://127.0.0.1:8000/ping",
        literal => literal,
    }
}

#[test]
fn every_visible_command_is_listed_once_and_no_hidden_one() {
    for (name, command) in visible_commands() {
        assert!(command.get_about().is_some(), "`{name}` has no summary");

        for flag in ["-h", "--help"] {
            let help = render_help(&name, flag, WIDTH_MAX);
            let listed = listed_names(&help);
            for subcommand in command.get_subcommands() {
                let name = subcommand.get_name();
                let count = listed.iter().filter(|entry| **entry == name).count();
                assert_eq!(
                    count,
                    usize::from(!subcommand.is_hide_set()),
                    "{name} in\n{help}"
                );
            }
        }
    }
}

#[test]
fn everyday_commands_precede_the_low_level_ones() {
    let everyday_commands = |name| {
        let help = render_help(name, "--help", WIDTH_MAX);
        let (everyday, _) = help.split_once("\nLow-level commands:\n").unwrap();
        listed_names(everyday).join(", ")
    };

    assert_eq!(
        everyday_commands("quorate"),
        "status, check, setup, join, connect, dev, invite, drill, recover, erase, \
         key add, key list, key edit, key rotate, key disable, key enable"
    );
    assert_eq!(
        everyday_commands("quorate key"),
        "add, list, edit, rotate, disable, enable"
    );
}

#[test]
fn every_everyday_command_has_examples() {
    let root = Cli::command();
    for path in TASKS.iter().flat_map(|task| task.commands) {
        let name = format!("quorate {path}");
        let examples = examples(help::find(&root, path).expect(path));

        assert!(
            examples.iter().any(|example| example.starts_with(&name)),
            "`{name}` has no example"
        );
        for flag in ["-h", "--help"] {
            let help = render_help(&name, flag, WIDTH_MAX);
            assert!(help.contains("\nExamples:\n"), "{help}");
        }
    }
}

#[test]
fn every_example_parses() {
    for (_, command) in visible_commands() {
        for example in examples(&command) {
            // This option accepts only the addresses of the local machine.
            let example = example.replace("--address 10.", "--address 127.");
            if let Err(error) = Cli::try_parse_from(example.split(' ').map(fill_placeholder)) {
                panic!("{example}\n{error}");
            }
        }
    }
}

/// Clap would wrap a longer example without a backslash, so it would break when copied.
#[test]
fn examples_fit_80_columns_without_wrapping() {
    for (name, command) in visible_commands() {
        for line in help::epilogue(&command).unwrap_or_default().lines() {
            assert!(line.chars().count() <= 80, "`{name}`: {line}");
        }
    }
}

#[test]
fn no_help_line_exceeds_the_width() {
    for (name, _) in visible_commands() {
        for width in [80, WIDTH_MAX] {
            let help = render_help(&name, "-h", width) + &render_help(&name, "--help", width);
            for line in help.lines() {
                assert!(
                    line.chars().count() <= width,
                    "`{name}` at {width} columns: {line}"
                );
            }
        }
    }
}

#[test]
fn man_pages_and_completions_cover_every_command() {
    let dir = tempfile::tempdir().unwrap();
    package_files::write(&Cli::command(), dir.path()).unwrap();
    let read = |file: &str| fs::read_to_string(dir.path().join(file)).expect(file);
    let completions = read("_quorate");

    for (name, command) in visible_commands() {
        assert!(
            completions.contains(&format!("'{name} commands'")),
            "`{name}` has no completion"
        );

        let page = read(&format!("{}.1", name.replace(' ', "-")));
        if !examples(&command).is_empty() {
            let (_, section) = page.split_once(".SH EXAMPLES\n").expect(&name);
            assert!(section.replace("\\-", "-").contains(&name), "{page}");
        }
    }
}
