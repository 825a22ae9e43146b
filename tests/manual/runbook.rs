//! Checks `docs/runbook.md`: every alert and exit code is there, and its commands work.

use tezos::Curve;

use crate::support::world::World;

const PAGE: &str = include_str!("../../docs/runbook.md");
const RULES: &str = include_str!("../../deploy/quorate.rules.yaml");
const EXITS: &str = include_str!("../../node/src/exit.rs");

#[test]
fn the_runbook_has_every_alert_and_exit_code() {
    let alerts = RULES.split("- alert: ").skip(1).map(|rule| rule.lines().next().unwrap().to_owned());
    // Lines like `Self::Io => 74,`.
    let codes = EXITS
        .lines()
        .filter_map(|line| line.split_once(" => "))
        .filter_map(|(_, code)| code.trim_end_matches(',').parse::<u8>().ok());
    let codes: Vec<_> = codes.map(|code| format!("Exit code {code}")).collect();
    assert!(codes.len() > 5, "{codes:?}");
    for name in alerts.chain(codes) {
        let heading = format!("\n### {name}\n");
        assert!(PAGE.contains(&heading), "{name} is missing");
    }
    let headings = PAGE.lines().filter_map(|line| line.strip_prefix("### Q"));
    for heading in headings {
        let alert = format!("- alert: Q{heading}\n");
        assert!(RULES.contains(&alert), "there is no alert Q{heading}");
    }
}

/// Every `quorate` command in the page and in the alerts.
#[tokio::test]
async fn the_commands_of_the_runbook_work() {
    let world = World::of(&[Curve::Ed25519]).await;
    let texts = [PAGE, RULES].into_iter();
    let commands = texts
        .flat_map(|text| text.split('`').skip(1).step_by(2))
        .filter_map(|command| command.strip_prefix("quorate "));
    let mut commands: Vec<_> = commands.collect();
    commands.sort_unstable();
    commands.dedup();
    assert!(commands.len() > 5, "{commands:?}");
    for command in commands {
        let is_value = |word: &str| word.chars().all(|char| char.is_ascii_uppercase());
        let words = command.split_whitespace().filter(|word| !is_value(word));
        let mut words: Vec<_> = words.collect();
        // These need a value, a secret or a baker's machine, so they are only looked up.
        if command.split_whitespace().any(is_value) || ["check", "cluster replace", "key import"].contains(&command) {
            words.push("--help");
        }
        println!("{}", world.quorate(1, &words).await);
    }
}
