//! Lays out `--help`: groups the commands by task, and styles the examples.
//!
//! Clap can list subcommands only under a single heading, so we have it render one list per group
//! and assemble those into a help template. Nothing is hidden from clap, which keeps its
//! suggestions, the completions and the man pages complete.

use clap::Command;
use clap::builder::styling::{AnsiColor, Style, Styles};

/// Help wraps to the terminal, but longer lines than this are hard to read.
pub(crate) const WIDTH_MAX: usize = 100;

/// The everyday commands, in the order in which the help shows them. Every other visible command is
/// listed as low-level.
pub(crate) const TASKS: [Task; 4] = [
    Task {
        heading: "Monitor a cluster",
        commands: &["status", "check"],
    },
    Task {
        heading: "Set up a cluster",
        commands: &["setup", "join", "connect", "dev"],
    },
    Task {
        heading: "Maintain a cluster",
        commands: &["invite", "drill", "recover", "erase"],
    },
    Task {
        heading: "Manage keys",
        commands: &[
            "key add",
            "key list",
            "key edit",
            "key rotate",
            "key disable",
            "key enable",
        ],
    },
];

// These match the headings and commands in the rest of our output.
const HEADING: Style = Style::new().bold();
const LITERAL: Style = AnsiColor::Cyan.on_default();
const COMMENT: Style = Style::new().dimmed();
const STYLES: Styles = Styles::plain()
    .header(HEADING)
    .usage(HEADING)
    .literal(LITERAL);

pub(crate) struct Task {
    heading: &'static str,
    pub(crate) commands: &'static [&'static str],
}

/// One section of a command list.
pub(crate) struct Group {
    pub(crate) heading: &'static str,
    /// Each command is named relative to the list's owner, such as `key add` under `quorate`.
    pub(crate) commands: Vec<Command>,
}

/// Prepares the root command for display in a terminal.
pub(crate) fn for_terminal(root: Command, max_width: usize) -> Command {
    lay_out(root, "", max_width)
}

/// Groups the visible subcommands of `parent`. `prefix` is what precedes their names in [`TASKS`]:
/// nothing for the root command, and `"key "` for `quorate key`.
pub(crate) fn groups(parent: &Command, prefix: &str) -> Vec<Group> {
    let mut remaining: Vec<&Command> = visible_subcommands(parent).collect();
    let mut groups = Vec::new();

    for task in TASKS {
        let mut commands = Vec::new();
        for path in task.commands {
            if let Some(name) = path.strip_prefix(prefix)
                && let Some(command) = find(parent, name)
            {
                commands.push(command.clone().name(name));
                remaining.retain(|other| other.get_name() != name);
            }
        }
        if !commands.is_empty() {
            groups.push(Group {
                heading: task.heading,
                commands,
            });
        }
    }

    if !remaining.is_empty() {
        let heading = if groups.is_empty() {
            "Commands"
        } else {
            "Low-level commands"
        };
        groups.push(Group {
            heading,
            commands: remaining.into_iter().cloned().collect(),
        });
    }
    groups
}

/// Looks up a descendant by a path such as `key add`.
pub(crate) fn find<'a>(parent: &'a Command, path: &str) -> Option<&'a Command> {
    path.split_whitespace()
        .try_fold(parent, |command, name| command.find_subcommand(name))
}

pub(crate) fn visible_subcommands(parent: &Command) -> impl Iterator<Item = &Command> {
    parent
        .get_subcommands()
        .filter(|command| !command.is_hide_set())
}

/// Returns the text that follows the options in the long help. It consists of headings such as
/// `Examples:`, each followed by indented lines.
pub(crate) fn epilogue(command: &Command) -> Option<String> {
    command
        .get_after_long_help()
        .or_else(|| command.get_after_help())
        .map(ToString::to_string)
}

/// Returns the title if this line of an epilogue is a heading.
pub(crate) fn epilogue_heading(line: &str) -> Option<&str> {
    line.strip_suffix(':')
        .filter(|title| !title.starts_with(' '))
}

fn lay_out(mut command: Command, prefix: &str, max_width: usize) -> Command {
    let groups = groups(&command, prefix);
    if groups.len() > 1 {
        command = command.help_template(grouped_template(groups, prefix, max_width));
    }

    if let Some(text) = command.get_after_help().map(ToString::to_string) {
        command = command.after_help(style_epilogue(&text));
    }
    if let Some(text) = command.get_after_long_help().map(ToString::to_string) {
        command = command.after_long_help(style_epilogue(&text));
    }

    command
        .styles(STYLES)
        .max_term_width(max_width)
        .mut_subcommands(|subcommand| {
            let prefix = format!("{prefix}{} ", subcommand.get_name());
            lay_out(subcommand, &prefix, max_width)
        })
}

fn grouped_template(groups: Vec<Group>, prefix: &str, max_width: usize) -> String {
    let lists: Vec<String> = groups
        .into_iter()
        .map(|group| render_group(group, max_width))
        .collect();

    format!(
        "{{about-with-newline}}\n\
         {{usage-heading}} {{usage}}\n\n\
         {}\n\
         {HEADING}Options:{HEADING:#}\n\
         {{options}}{{after-help}}\n\n\
         Run `{LITERAL}quorate help {prefix}<COMMAND>{LITERAL:#}` for details.",
        lists.join("\n")
    )
}

/// Renders a group as the help of a temporary command, so that clap aligns and wraps it.
fn render_group(group: Group, max_width: usize) -> String {
    let mut list = Command::new("group")
        .styles(STYLES)
        .max_term_width(max_width)
        .disable_help_subcommand(true)
        .help_template(format!(
            "{HEADING}{}:{HEADING:#}\n{{subcommands}}",
            group.heading
        ));
    for (position, command) in group.commands.into_iter().enumerate() {
        list = list.subcommand(command.display_order(position));
    }
    list.render_help().ansi().to_string()
}

fn style_epilogue(text: &str) -> String {
    let lines: Vec<String> = text.lines().map(style_epilogue_line).collect();
    lines.join("\n")
}

fn style_epilogue_line(line: &str) -> String {
    if epilogue_heading(line).is_some() {
        return format!("{HEADING}{line}{HEADING:#}");
    }

    let content = line.trim_start();
    let indent = line.strip_suffix(content).unwrap_or_default();
    if indent.is_empty() {
        return line.to_owned();
    }
    if content.starts_with('#') {
        return format!("{indent}{COMMENT}{content}{COMMENT:#}");
    }

    // Two spaces separate a command, path or exit code from its description.
    let (literal, description) = content.split_at(content.find("  ").unwrap_or(content.len()));
    format!("{indent}{LITERAL}{literal}{LITERAL:#}{description}")
}
