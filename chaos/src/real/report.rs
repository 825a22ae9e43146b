//! Prints the progress and the results of scenarios.

#![expect(
    clippy::print_stdout,
    clippy::print_stderr,
    reason = "this module prints to the terminal"
)]

use std::path::Path;
use std::time::Duration;

use super::scenario::Scenario;
use crate::results::{ScenarioOutcome, ScenarioResult, Tally};

/// Prints the names and descriptions of scenarios, with a tab between them for `run-tests`.
pub(super) fn list(scenarios: &[Scenario]) {
    for scenario in scenarios {
        println!("{:<36}\t{}", scenario.name, scenario.text);
    }
}

/// Prints the name of a scenario that starts.
pub(super) fn started(scenario: &Scenario) {
    eprint!("{:<36} ", scenario.name);
}

/// Prints the outcome of a scenario, and the details of a failure.
pub(super) fn ended(row: &ScenarioResult, histories: &Path) {
    eprintln!("{}", outcome_text(row));
    let (ScenarioOutcome::Broken | ScenarioOutcome::Failed(_)) = &row.outcome else {
        return;
    };

    if let ScenarioOutcome::Failed(reason) = &row.outcome {
        eprintln!("{reason}");
    }
    for violation in row.violations.iter().take(5) {
        eprintln!(
            "  {} at {} ms: {}",
            violation.invariant, violation.at_ms, violation.text
        );
    }

    if let Some(history) = &row.history {
        let file = histories.parent().unwrap_or(histories).join(history);
        eprintln!("  history: {}", file.display());
    }
    eprintln!("  run it again: {}", row.reproduce);
}

/// Prints the counts after each round.
pub(super) fn progress(tally: &Tally) {
    eprintln!(
        "{} passed, {} failed in {} s",
        tally.passed(),
        tally.failed(),
        tally.elapsed().as_secs()
    );
}

/// Prints a table with one row for each scenario.
pub(super) fn table(rows: &[ScenarioResult]) {
    println!(
        "{:<36} {:>8} {:>7} {:>7} {:>7} {:>5} {:>8} {:>11} {:>6}  result",
        "scenario", "requests", "signed", "refused", "failed", "lost", "gap ms", "recovery ms", "s"
    );

    for row in rows {
        let figures = &row.figures;
        let recovery = figures.recovery_ms.map(|ms| ms.to_string());
        println!(
            "{:<36} {:>8} {:>7} {:>7} {:>7} {:>5} {:>8} {:>11} {:>6.1}  {}",
            row.name,
            figures.requests,
            figures.signed,
            figures.refused,
            figures.failed,
            figures.lost,
            figures.worst_gap_ms(),
            recovery.as_deref().unwrap_or("-"),
            Duration::from_millis(row.wall_ms).as_secs_f64(),
            outcome_text(row)
        );
    }
}

fn outcome_text(row: &ScenarioResult) -> String {
    match &row.outcome {
        ScenarioOutcome::Held => "held".to_owned(),
        ScenarioOutcome::FoundAsExpected(what) => format!("violation found, as expected ({what})"),
        ScenarioOutcome::Broken => format!("BROKEN ({} violations)", row.violations.len()),
        ScenarioOutcome::Failed(reason) => {
            let first = reason.lines().next().unwrap_or_default();
            format!("FAILED: {first}")
        }
        ScenarioOutcome::Skipped(reason) => format!("SKIPPED: {reason}"),
    }
}
