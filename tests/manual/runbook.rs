//! Checks `docs/incidents/troubleshooting.md`: it covers every problem code, alert and exit code,
//! and its commands work.

use std::collections::BTreeSet;

use node::exit::Exit;
use tezos::Curve;

use crate::support::world::World;

const PAGE: &str = include_str!("../../docs/incidents/troubleshooting.md");
const RULES: &str = include_str!("../../deploy/quorate.rules.yaml");

/// Commands that prompt, change the cluster or need a baker host. The test only reads their help.
const NOT_RUN: [&str; 8] = [
    "check",
    "cluster replace",
    "erase",
    "invite",
    "key add",
    "key import",
    "key send",
    "setup",
];

/// Returns the code spans of a Markdown text.
fn code_spans(text: &str) -> impl Iterator<Item = &str> {
    text.split('`').skip(1).step_by(2)
}

/// Returns the problem codes and the alerts of each symptom, which an explanation must follow.
fn symptoms() -> impl Iterator<Item = (&'static str, &'static str)> {
    symptom_sections().chain(symptom_items())
}

/// A list item has the symptom in bold, then its codes, its alerts or both, and then the advice.
fn symptom_items() -> impl Iterator<Item = (&'static str, &'static str)> {
    let items = PAGE.split(".**\n  ").skip(1);
    let items = items.filter(|item| item.starts_with("Code") || item.starts_with("Alert"));
    items.map(|item| {
        let (names, advice) = item.split_once("\n\n").unwrap();
        assert!(advice.starts_with("  "), "no advice after {names}");
        names.split_once("Alert").unwrap_or((names, ""))
    })
}

fn symptom_sections() -> impl Iterator<Item = (&'static str, &'static str)> {
    let sections = PAGE
        .split("\n### ")
        .skip(1)
        .filter(|section| !section.starts_with("Exit code "));
    sections.map(|section| {
        let mut lines = section.lines().skip(1).filter(|line| !line.is_empty());
        let codes = lines.next().unwrap_or_default();
        let alerts = lines.next().unwrap_or_default();
        assert!(
            codes.starts_with("- Problem code") && alerts.starts_with("- Alert"),
            "no code or alert: {section}"
        );
        assert!(
            lines.next().is_some_and(|line| !line.starts_with('#')),
            "no explanation: {section}"
        );
        (codes, alerts)
    })
}

#[test]
fn the_runbook_defines_every_problem_code_once() {
    let mut defined: Vec<_> = symptoms()
        .flat_map(|(codes, _)| code_spans(codes))
        .collect();
    let mut codes: Vec<_> = status::Code::ALL.iter().map(|code| code.name()).collect();
    defined.sort_unstable();
    codes.sort_unstable();
    assert_eq!(defined, codes);
}

#[test]
fn the_runbook_has_every_alert_and_exit_code() {
    let alerts: BTreeSet<_> = RULES
        .split("- alert: ")
        .skip(1)
        .map(|rule| rule.lines().next().unwrap())
        .collect();
    let explained: BTreeSet<_> = symptoms().flat_map(|(_, line)| code_spans(line)).collect();
    assert_eq!(explained, alerts);

    for exit in Exit::ALL {
        let name = format!("Exit code {}", exit.code());
        let heading = format!("\n### {name}\n");
        assert!(PAGE.contains(&heading), "{name} is missing");
    }
}

/// Every `quorate` command in the page and in the alerts.
#[tokio::test]
async fn the_commands_of_the_runbook_work() {
    let world = World::of(&[Curve::Ed25519]).await;

    let texts = [PAGE, RULES].into_iter();
    let commands = texts
        .flat_map(code_spans)
        .filter_map(|command| command.strip_prefix("quorate "));
    let mut commands: Vec<_> = commands.collect();
    commands.sort_unstable();
    commands.dedup();
    assert!(commands.len() > 5, "{commands:?}");

    for command in commands {
        let is_placeholder = |word: &str| word.starts_with(char::is_uppercase);
        let mut args: Vec<_> = command.split_whitespace().collect();
        let has_placeholder = command.split_whitespace().any(is_placeholder);
        if !has_placeholder && !NOT_RUN.contains(&command) {
            println!("{}", world.quorate(1, &args).await);
            continue;
        }

        args.retain(|word| word.starts_with(char::is_lowercase));
        args.push("--help");
        let help = world.quorate(1, &args).await;

        let options = command
            .split_whitespace()
            .filter(|word| word.starts_with("--"));
        for option in options {
            assert!(
                help.contains(option),
                "`quorate {command}` has no option {option}"
            );
        }
    }
}
