//! `quorate-chaos check`: checks a recorded history against the invariants.

use std::path::PathBuf;
use std::process::ExitCode;

use checker::{CheckResult, check};

use crate::results::Figures;
use crate::screen;

#[derive(Debug, clap::Args)]
pub(super) struct Args {
    /// History file to check, with one JSON object per line
    history: PathBuf,
    /// Print the result as JSON
    #[arg(long)]
    json: bool,
}

pub(super) fn run(args: &Args) -> ExitCode {
    let lines = match checker::read_file(&args.history) {
        Ok(lines) => lines,
        Err(error) => {
            screen::error(&error);
            return ExitCode::FAILURE;
        }
    };

    let result = check(&lines);
    if args.json {
        match serde_json::to_string_pretty(&result) {
            Ok(text) => screen::line(&text),
            Err(error) => screen::error(&error),
        }
    } else {
        print(&result, &Figures::of(&lines), lines.len());
    }

    if result.is_ok() {
        ExitCode::SUCCESS
    } else {
        ExitCode::FAILURE
    }
}

fn print(result: &CheckResult, figures: &Figures, lines: usize) {
    for violation in &result.violations {
        screen::line(&violation.to_string());
        let summary = violation.invariant.summary();
        screen::line(&format!("    invariant: {summary}"));
    }

    screen::line(&format!(
        "{lines} lines, {} ms: {} requests, {} signed, {} refused, {} failed, {} lost; longest gap {} ms",
        figures.duration_ms,
        figures.requests,
        figures.signed,
        figures.refused,
        figures.failed,
        figures.lost,
        figures.worst_gap_ms(),
    ));
    screen::line(if result.is_ok() {
        "all invariants held"
    } else {
        "an invariant was violated, or the history proves nothing"
    });
}
