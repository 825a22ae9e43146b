//! The command `quorate-chaos operator`: a clumsy operator does ordinary things to real machines, in
//! a random order. Nothing may be signed twice, and the printed advice must lead to signatures.
//!
//! It uses only the command line and HTTP, and reads JSON loosely. So it can drive earlier programs too.

mod actions;
mod advice;
mod baker;
mod balancer;
mod chain;
mod command;
mod http;
mod judge;
mod lab;
mod machine;
mod old_signer;
mod plan;
mod run;
mod safe;
mod step;
mod threshold_key;
mod verdict;
mod view;

use std::num::NonZeroUsize;
use std::path::{self, PathBuf};
use std::process::ExitCode;
use std::time::Instant;
use std::{env, io, thread};

use parking_lot::Mutex;

use crate::real::stale::{self, Scratch};
use crate::results::results_dir;
use crate::screen;
use machine::Programs;
use run::Runner;
use step::{Steps, Verb};

/// The options of `quorate-chaos operator`.
#[derive(clap::Args, Clone, Debug)]
pub struct Args {
    /// The first seed. A seed fixes the steps, not their timing
    #[arg(long, value_name = "N", default_value_t = 1)]
    seed: u64,
    /// The number of seeds
    #[arg(long, value_name = "M", default_value_t = 1)]
    count: u64,
    /// How many seeds to play at the same time
    #[arg(long, value_name = "J", default_value = "1")]
    jobs: NonZeroUsize,
    /// Play these steps instead of a seed, such as '1 script 1,2,3; 2 wait 1; 3 restore 2,3 @1'
    #[arg(long, conflicts_with_all = ["seed", "count"])]
    steps: Option<Steps>,
    /// Spend this many runs on shortening each failure
    #[arg(long, value_name = "RUNS", default_value_t = 0)]
    shrink: usize,
    /// The program to test [default: `quorate` beside this program]
    #[arg(long, value_name = "PATH")]
    program: Option<PathBuf>,
    /// Version 0.6.0 [default: its line in `QUORATE_EARLIER_BUILDS`]
    #[arg(long, value_name = "PATH")]
    earlier: Option<PathBuf>,
    /// Also keep the logs of runs that pass
    #[arg(long)]
    keep_logs: bool,
    /// This process is in the namespaces of a run
    #[arg(long, hide = true, requires = "steps")]
    inside: bool,
}

/// The binary of version 0.6.0. The verdicts excuse the earlier program for not detecting a competing cluster, which
/// would hide real faults in any later release.
const EARLIER_BUILD: &str = "quorate-31c1fa0";

/// Plays the seeds or the steps.
#[must_use]
pub fn run(args: &Args) -> ExitCode {
    let passed = args
        .programs()
        .and_then(|programs| match (args.inside, &args.steps) {
            (true, Some(steps)) => run::inside(steps, &programs).map(|()| true),
            _ => play_all(args, programs),
        });
    match passed.inspect_err(|error| screen::error(error)) {
        Ok(true) => ExitCode::SUCCESS,
        Ok(false) | Err(_) => ExitCode::FAILURE,
    }
}

impl Args {
    fn programs(&self) -> io::Result<Programs> {
        let beside = env::current_exe()?.with_file_name("quorate");
        let builds = env::var("QUORATE_EARLIER_BUILDS").unwrap_or_default();
        let built = builds
            .lines()
            .map(PathBuf::from)
            .find(|path| path.ends_with(EARLIER_BUILD));
        let earlier = self
            .earlier
            .clone()
            .or_else(|| built.filter(|path| path.exists()));
        let find = |path: PathBuf| match path.is_file() {
            true => path::absolute(path),
            false => Err(io::Error::other(format!(
                "{} does not exist; build it with `make build`",
                path.display()
            ))),
        };
        Ok(Programs {
            tested: find(self.program.clone().unwrap_or(beside))?,
            earlier: earlier.map(find).transpose()?,
        })
    }

    /// Returns the name and the steps of each run.
    fn runs(&self, has_earlier: bool) -> Vec<(String, Steps)> {
        let seeds = (self.seed..self.seed.saturating_add(self.count))
            .map(|seed| (format!("seed-{seed}"), plan::of_seed(seed, has_earlier)));
        match &self.steps {
            Some(steps) => vec![(format!("steps-{}", std::process::id()), steps.clone())],
            None => seeds.collect(),
        }
    }
}

/// Returns whether all runs have passed.
fn play_all(args: &Args, programs: Programs) -> io::Result<bool> {
    let runs = args.runs(programs.earlier.is_some());
    let needs_earlier = runs.iter().any(|(_, steps)| steps.has(Verb::Earlier));
    let missing = (needs_earlier && programs.earlier.is_none())
        .then(|| "no earlier program; use --earlier or `make test-all`".to_owned());
    if let Some(reason) = missing.or_else(run::missing_prerequisite) {
        return Ok(test_kit::record_skip(&reason));
    }
    let dir = path::absolute(results_dir())?;
    let place = test_kit::place_for_nodes(&dir);
    stale::sweep(place);
    let scratch = Scratch::of_this_process(place);
    let runner = Runner::new(programs, scratch.path(), &dir, args.keep_logs);
    let (waiting, failed) = (Mutex::new(runs.iter()), Mutex::new(Vec::new()));
    let next = || waiting.lock().next();
    thread::scope(|scope| {
        for _ in 0..args.jobs.get() {
            scope.spawn(|| {
                while let Some((name, steps)) = next() {
                    if !play_one(&runner, name, steps, args.shrink) {
                        failed.lock().push(name.as_str());
                    }
                }
            });
        }
    });
    let (count, failed) = (runs.len(), failed.into_inner());
    screen::line(&match failed.is_empty() {
        true => format!("{count} of {count} runs passed"),
        false => format!(
            "{} of {count} runs failed: {}",
            failed.len(),
            failed.join(", ")
        ),
    });
    Ok(failed.is_empty() && count > 0)
}

/// Plays a run, and prints its result. Returns whether it has passed.
fn play_one(runner: &Runner, name: &str, steps: &Steps, shrink_runs: usize) -> bool {
    let began = Instant::now();
    let outcome = runner.play(name, steps);
    let (seconds, logs) = (began.elapsed().as_secs(), runner.logs(name));
    let text = outcome.as_ref().map_or_else(
        |error| format!("could not be played: {error}"),
        ToString::to_string,
    );
    let line = format!("{name}: {} steps, {seconds} s, {text}", steps.0.len());
    let broken = outcome.map(|outcome| outcome.broken.into_keys().next());
    if matches!(broken, Ok(None)) {
        screen::line(&line);
        return true;
    }
    let (logs, again) = (logs.display(), runner.command_line(steps));
    screen::line(&format!("{line}\n  logs: {logs}\n  again: {again}"));
    if let Ok(Some(kind)) = broken
        && shrink_runs > 0
    {
        // A run that passes would remove the logs of the last failure.
        let mut number = 0..;
        let shortest = steps.shrink(shrink_runs, |fewer| {
            let name = format!("{name}-shorter-{}", number.next().unwrap_or(0));
            let outcome = runner.play(&name, fewer);
            outcome.is_ok_and(|outcome| outcome.broken.contains_key(&kind))
        });
        screen::line(&format!(
            "{name}, shorter: {}",
            runner.command_line(&shortest)
        ));
    }
    false
}
