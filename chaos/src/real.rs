//! `quorate-chaos run` starts three real nodes, injects faults under load and checks the resulting
//! history.
//!
//! **Invariant:** processes are only ever killed by their ID, and none outlives the main thread.

mod audit;
mod baker;
mod config;
mod context;
pub(crate) mod control_group;
mod copies;
pub(crate) mod distance;
mod error;
mod journal;
pub(crate) mod levels;
mod links;
mod load;
mod machine;
mod measure;
pub(crate) mod network;
mod power;
mod report;
pub(crate) mod requirement;
mod runner;
pub(crate) mod scenario;
mod scenarios;
mod soak;
pub(crate) mod stale;
mod stop;
pub(crate) mod test_keys;
pub(crate) mod tz4_baker;
mod world;

use std::env;
use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::sync::Arc;
use std::time::{Duration, Instant};

use node::run::audit::monotonic_us;

use crate::results::{Origin, Results, ScenarioOutcome, ScenarioResult, Tally, results_dir};
use crate::screen;
use error::ScenarioError;
use runner::{ScenarioRun, ScenarioRunner};
use scenario::Scenario;
use stale::Scratch;
use stop::StopSignals;
use test_keys::TestKeys;

/// The options of `quorate-chaos run`.
#[derive(clap::Args, Clone, Debug)]
pub struct Args {
    /// Run only the scenarios whose names contain this text. Can be repeated
    #[arg(long, value_name = "NAME")]
    pub only: Vec<String>,
    /// Seed for the random choice of nodes, timing and lost writes
    #[arg(long, value_name = "N")]
    pub seed: Option<u64>,
    /// Where to write the results [default: `run.json` in the results directory]
    #[arg(long, value_name = "FILE")]
    pub results: Option<PathBuf>,
    /// The `quorate` executable to test [default: the one next to this program]
    #[arg(long, value_name = "PATH")]
    pub program: Option<PathBuf>,
    /// List the scenarios instead of running them
    #[arg(long)]
    pub list: bool,
}

/// The options of `quorate-chaos long`.
#[derive(clap::Args, Clone, Debug)]
pub struct LongArgs {
    /// How long to run, such as 90s, 20m or 8h. Stops early if a scenario fails
    #[arg(value_name = "DURATION", value_parser = parse_duration)]
    pub limit: Duration,
    /// Run the soak test instead: upgrade one cluster from this earlier `quorate` executable, and
    /// inject one fault at a time. `--only` then selects faults
    #[arg(long, value_name = "PATH", conflicts_with_all = ["list", "results"])]
    soak_from: Option<PathBuf>,
    #[command(flatten)]
    args: Args,
}

/// Repeats scenarios with new seeds, or runs the soak test. Like [`run`], it must be called on the
/// main thread.
pub fn long(args: &LongArgs) -> ExitCode {
    let Some(earlier) = &args.soak_from else {
        return run_rounds(&args.args, Some(args.limit));
    };
    exit_code(start(
        &args.args,
        TestKeys::generate_tz4_pair,
        async |runner| soak::run(runner, &args.args, earlier, args.limit).await,
    ))
}

/// Runs each scenario once. It must be called on the main thread, because the kernel kills a node
/// when the thread that started it exits.
pub fn run(args: &Args) -> ExitCode {
    run_rounds(args, None)
}

/// Lists each scenario's name and what it needs from the machine.
pub fn catalog() -> impl Iterator<Item = (&'static str, Vec<&'static str>)> {
    scenarios::all().into_iter().map(|scenario| {
        let needs = scenario.needs.iter().map(|need| need.name()).collect();
        (scenario.name, needs)
    })
}

fn run_rounds(args: &Args, limit: Option<Duration>) -> ExitCode {
    let chosen = choose(&args.only);
    if args.list {
        report::list(&chosen);
        return ExitCode::SUCCESS;
    }
    if chosen.is_empty() {
        screen::note("no scenario has this name; see `quorate-chaos run --list`");
        return ExitCode::FAILURE;
    }

    exit_code(start(args, TestKeys::generate, async |runner| {
        run_all(args, limit, runner, &chosen).await
    }))
}

fn exit_code(result: Result<ExitCode, ScenarioError>) -> ExitCode {
    match result {
        Ok(code) => code,
        Err(error) => {
            screen::error(&error);
            ExitCode::FAILURE
        }
    }
}

fn start(
    args: &Args,
    generate_keys: fn() -> Result<TestKeys, ScenarioError>,
    test: impl AsyncFnOnce(&ScenarioRunner) -> Result<ExitCode, ScenarioError>,
) -> Result<ExitCode, ScenarioError> {
    let dir = results_dir();
    let scratch_root = test_kit::node_base_dir(&dir);
    stale::sweep(scratch_root);
    let scratch = Scratch::of_this_process(scratch_root);
    let runner = ScenarioRunner {
        program: find_program(args)?,
        scratch: scratch.path().to_owned(),
        histories: dir.join("histories"),
        test_keys: Arc::new(generate_keys()?),
    };

    let runtime = tokio::runtime::Builder::new_multi_thread()
        .worker_threads(2)
        .enable_all()
        .build()
        .map_err(ScenarioError::system("cannot start tokio"))?;

    // Drop the scenario before `scratch`: this kills its processes and unmounts their disks.
    runtime.block_on(async {
        let mut stop =
            StopSignals::listen().map_err(ScenarioError::system("cannot handle signals"))?;
        tokio::select! {
            code = test(&runner) => code,
            code = stop.wait() => {
                screen::note("\nstopped: all nodes have exited, all disks are unmounted");
                Ok(code)
            }
        }
    })
}

async fn run_all(
    args: &Args,
    limit: Option<Duration>,
    runner: &ScenarioRunner,
    chosen: &[Scenario],
) -> Result<ExitCode, ScenarioError> {
    let default = || results_dir().join("run.json");
    let file = args.results.clone().unwrap_or_else(default);
    remove_old_results(&file)?;

    let began = Instant::now();
    let mut tally = Tally::start();
    let mut results = Results::of(Origin::here());
    let mut seed = args.seed.unwrap_or_else(monotonic_us);

    let written = loop {
        screen::note(&format!("seed {seed}: {} scenarios", chosen.len()));
        for scenario in chosen {
            report::started(scenario);
            let ScenarioRun { row, measured } = runner.run(scenario, seed).await;
            results.measured.extend(measured);
            count(&row, &mut tally);
            report::ended(&row, &runner.histories);
            results.scenarios.push(row);
        }
        report::progress(&tally);

        // Write the results after every round, because the next one may be interrupted.
        let written = results.write(&file);

        // Stop after a failure, so that its files can be inspected.
        let has_time_left = limit.is_some_and(|limit| began.elapsed() < limit);
        if !has_time_left || !tally.is_ok() || written.is_err() {
            break written;
        }
        seed = seed.wrapping_add(1);
    };

    report::table(&results.scenarios);
    match &written {
        Ok(()) => screen::note(&format!("seed {seed}; results in {}", file.display())),
        Err(error) => screen::error(error),
    }
    screen::line(&tally.to_string());
    if tally.passed() == 0 && tally.failed() == 0 {
        screen::note("nothing was tested: all scenarios were skipped");
    }

    let mut has_recorded_skip = false;
    for row in &results.scenarios {
        if let ScenarioOutcome::Skipped(reason) = &row.outcome {
            has_recorded_skip |= test_kit::record_skip(reason);
        }
    }

    let may_skip = has_recorded_skip && tally.failed() == 0;
    if (tally.is_ok() || may_skip) && written.is_ok() {
        return Ok(ExitCode::SUCCESS);
    }
    Ok(ExitCode::FAILURE)
}

/// Removes the results of an earlier run, so that nobody reads them if this run is interrupted.
fn remove_old_results(file: &Path) -> Result<(), ScenarioError> {
    match std::fs::remove_file(file) {
        Err(error) if error.kind() != std::io::ErrorKind::NotFound => {
            Err(ScenarioError::file(file)(error))
        }
        Ok(()) | Err(_) => Ok(()),
    }
}

fn count(row: &ScenarioResult, tally: &mut Tally) {
    match &row.outcome {
        ScenarioOutcome::Held | ScenarioOutcome::FoundAsExpected(_) => tally.count(true),
        ScenarioOutcome::Broken | ScenarioOutcome::Failed(_) => tally.count(false),
        ScenarioOutcome::Skipped(_) => {}
    }
}

fn choose(only: &[String]) -> Vec<Scenario> {
    let is_wanted = |scenario: &Scenario| {
        only.is_empty()
            || only
                .iter()
                .any(|part| scenario.name.contains(part.as_str()))
    };
    scenarios::all().into_iter().filter(is_wanted).collect()
}

fn find_program(args: &Args) -> Result<PathBuf, ScenarioError> {
    if let Some(program) = &args.program {
        return program.canonicalize().map_err(ScenarioError::file(program));
    }

    let current_exe = env::current_exe().map_err(ScenarioError::file("this program"))?;
    let program = current_exe.with_file_name("quorate");
    if !program.exists() {
        let program = program.display();
        let text = format!("{program} does not exist; build it with `make build`");
        return Err(ScenarioError::step(text));
    }
    Ok(program)
}

/// Parses `90s`, `20m` or `8h`.
fn parse_duration(text: &str) -> Result<Duration, String> {
    let invalid = || format!("{text:?} is not a duration; use for example 90s, 20m or 8h");
    let unit = text.chars().next_back().ok_or_else(invalid)?;
    let number = text.strip_suffix(unit).unwrap_or_default();
    let number: u64 = number.parse().map_err(|_not_a_number| invalid())?;

    let seconds = match unit {
        's' => Some(number),
        'm' => number.checked_mul(60),
        'h' => number.checked_mul(3_600),
        _ => None,
    };
    seconds.map(Duration::from_secs).ok_or_else(invalid)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_duration_needs_a_number_and_a_unit() {
        assert_eq!(parse_duration("90s"), Ok(Duration::from_secs(90)));
        assert_eq!(parse_duration("20m"), Ok(Duration::from_mins(20)));
        assert_eq!(parse_duration("8h"), Ok(Duration::from_hours(8)));

        for invalid in ["", "s", "90", "1d", "-1s", "99999999999999999999h"] {
            assert!(parse_duration(invalid).is_err(), "{invalid}");
        }
    }

    #[test]
    fn old_results_are_removed_and_errors_name_the_file() {
        let directory = tempfile::tempdir().unwrap();
        let file = directory.path().join("run.json");
        remove_old_results(&file).unwrap(); // A missing file is not an error.

        raft_store::disk::write_atomically(&file, &[b"{}".as_slice()]).unwrap();
        remove_old_results(&file).unwrap();
        assert!(!file.exists());

        let error = remove_old_results(directory.path())
            .unwrap_err()
            .to_string();
        assert!(
            error.contains(directory.path().to_str().unwrap()),
            "{error}"
        );
    }

    #[test]
    fn scenarios_are_chosen_by_a_part_of_their_name() {
        let all = choose(&[]);
        assert!(all.len() > 5);

        let matching = choose(&["leader".to_owned()]);
        assert!(!matching.is_empty() && matching.len() < all.len());
        assert!(choose(&["no such scenario".to_owned()]).is_empty());
    }
}
