//! The `quorate-chaos sim` command, which runs a range of seeds and prints the results.

use std::io::Write as _;
use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::time::Duration;
use std::{fs, io};

use super::history::json_lines;
use super::range::{Report, SeedRange, reproduce_command};
use super::saved_seed;
use super::saved_seed::SavedSeed;
use super::schedule::Outcome;
use super::theme::Theme;
use crate::results::{Origin, Results, Tally};

/// The options of `quorate-chaos sim`.
#[derive(clap::Args, Clone, Debug)]
pub struct Args {
    /// First seed to run
    #[arg(long, default_value_t = 1)]
    pub seed: u64,
    /// How many seeds to run
    #[arg(long, default_value_t = 1, value_parser = clap::value_parser!(u64).range(1..))]
    pub count: u64,
    /// How long to inject faults, in seconds of virtual time
    #[arg(long, default_value_t = 10, value_parser = clap::value_parser!(u64).range(1..=86_400))]
    pub seconds: u64,
    /// Kind of faults to inject [default: each seed picks a theme from `mixed` to `members`]
    #[arg(long)]
    pub theme: Option<Theme>,
    /// How many schedules to run in parallel
    #[arg(long, default_value_t = 1)]
    pub threads: u64,
    /// Write the history of the last schedule to this file
    #[arg(long, value_name = "FILE")]
    pub trace: Option<PathBuf>,
    /// Write the results to this file, for `quorate-chaos report`
    #[arg(long, value_name = "FILE")]
    pub results: Option<PathBuf>,
    /// Save the first failing seed as a regression test with this name
    #[arg(long, value_name = "NAME")]
    pub save: Option<String>,
    /// Print how often each situation occurred
    #[arg(long)]
    pub coverage: bool,
}

/// Runs the seeds, printing the violations of each failing seed and how to reproduce them.
pub fn run(args: &Args) -> ExitCode {
    match simulate(args) {
        Ok(true) => ExitCode::SUCCESS,
        Ok(false) => ExitCode::FAILURE,
        Err(error) => {
            writeln!(io::stderr(), "quorate-chaos sim: {error}").ok();
            ExitCode::FAILURE
        }
    }
}

/// A node trips openraft's assertions when a Byzantine peer rewrites its log. That is expected and
/// shows up in the coverage counts, so the panic messages would only be noise.
fn silence_openraft_panics() {
    let previous_hook = std::panic::take_hook();
    std::panic::set_hook(Box::new(move |panic| {
        let is_in_openraft = panic
            .location()
            .is_some_and(|location| location.file().contains("/openraft-"));
        if !is_in_openraft {
            previous_hook(panic);
        }
    }));
}

/// Returns whether every seed passed.
fn simulate(args: &Args) -> Result<bool, Box<dyn std::error::Error>> {
    let range = SeedRange {
        first: args.seed,
        count: args.count,
        fault_duration: Duration::from_secs(args.seconds),
        theme: args.theme,
        threads: args.threads,
    };
    if args.theme == Some(Theme::Traitor) {
        silence_openraft_panics();
    }

    let mut out = io::stdout();
    let mut tally = Tally::start();
    let end = args
        .seed
        .checked_add(args.count)
        .ok_or_else(|| format!("the seed range exceeds {}; use a smaller --count", u64::MAX))?;
    let last = end.saturating_sub(1);
    // Create the file first, so that a wrong path doesn't waste a long run.
    let trace_file = args.trace.as_deref().map(create).transpose()?;
    writeln!(out, "seeds {} to {last}", args.seed)?;

    let mut trace = None;
    let mut print_error = None;
    let report = range.run(|seed, outcome| {
        tally.count(outcome.is_ok());
        let done = tally.passed().saturating_add(tally.failed());
        if let Err(error) = print_outcome(seed, outcome, args, done) {
            print_error.get_or_insert(error);
        }
        if args.trace.is_some() {
            trace = Some(json_lines(&outcome.lines));
        }
    });
    if let Some(error) = print_error {
        return Err(error.into());
    }

    if let (Some(mut file), Some(trace)) = (trace_file, trace) {
        file.write_all(&trace?)?;
    }
    save_first_failure(args, &report)?;
    if args.coverage {
        write!(out, "{}", report.counts)?;
    }

    // A long run must reach every situation, or it proves less than it claims.
    let missing = report.counts.missing();
    if args.theme.is_none() && args.count >= FULL_COVERAGE_SEEDS {
        for name in &missing {
            writeln!(out, "did not occur in {} seeds: {name}", args.count)?;
        }
        tally.count(missing.is_empty());
    }

    if let Some(path) = &args.results {
        let mut results = Results::of(Origin::here());
        results.simulations.push(report.result());
        results.write(path)?;
    }
    writeln!(
        out,
        "seeds {} to {last}: trace {}, {} schedules per minute",
        args.seed,
        report.history_hash,
        report.per_minute()
    )?;
    writeln!(out, "{tally}")?;
    Ok(tally.is_ok())
}

fn create(path: &Path) -> Result<fs::File, String> {
    fs::File::create(path).map_err(|error| format!("cannot write {}: {error}", path.display()))
}

/// Prints a failure in detail. A passing seed gets its own line only in a short run.
fn print_outcome(seed: u64, outcome: &Outcome, args: &Args, done: u64) -> io::Result<()> {
    let mut out = io::stdout();
    let result = &outcome.result;
    if !outcome.is_ok() {
        writeln!(out, "seed {seed} ({}) FAILED", outcome.theme.name())?;
        for violation in result.violations.iter().take(VIOLATIONS_SHOWN) {
            writeln!(
                out,
                "  {:?} at {} ms: {}",
                violation.invariant,
                violation.at_us / 1000,
                violation.text
            )?;
        }
        for text in &outcome.unexplained {
            writeln!(out, "  unexplained: {text}")?;
        }

        let span = Duration::from_secs(args.seconds);
        let command = reproduce_command(seed, 1, span, args.theme);
        writeln!(
            out,
            "  trace {}; run it again: {command}",
            outcome.history_hash
        )?;
    } else if args.count <= VERBOSE_SEEDS_MAX {
        let lines = outcome.lines.len();
        writeln!(
            out,
            "seed {seed} ({}): {lines} lines, trace {}",
            outcome.theme.name(),
            outcome.history_hash
        )?;
    } else if done.is_multiple_of(PROGRESS_INTERVAL) {
        writeln!(out, "{done} of {} schedules", args.count)?;
    }
    Ok(())
}

fn save_first_failure(args: &Args, report: &Report) -> Result<(), Box<dyn std::error::Error>> {
    let (Some(name), Some((seed, outcome))) = (&args.save, report.failing.first()) else {
        return Ok(());
    };

    let result = &outcome.result;
    let description = match result.violations.first() {
        Some(violation) => violation.text.clone(),
        None => outcome.unexplained.first().cloned().unwrap_or_default(),
    };
    let saved = SavedSeed {
        seed: *seed,
        seconds: args.seconds,
        theme: args.theme,
        schedule: saved_seed::VERSION,
        found: format!("{:?}", result.violated_invariants()),
        description,
    };

    let path = saved.save(&saved_seed::directory(), name)?;
    writeln!(io::stdout(), "saved in {}", path.display())?;
    Ok(())
}

/// A run with at least this many seeds must reach every required situation.
const FULL_COVERAGE_SEEDS: u64 = 200;
/// The maximum number of violations to print for each seed.
const VIOLATIONS_SHOWN: usize = 8;
/// A run with at most this many seeds prints a line for each.
const VERBOSE_SEEDS_MAX: u64 = 20;
/// A longer run prints its progress once per this many seeds.
const PROGRESS_INTERVAL: u64 = 50;
