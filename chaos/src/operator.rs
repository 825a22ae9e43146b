//! `quorate-chaos operator`: runs ordinary operator actions on real nodes in a random order.
//!
//! A run fails if Quorate double signs, or if following its printed advice doesn't restore signing.
//! The test only uses the command line and HTTP, and parses JSON without a schema, so that it can
//! also drive an earlier release.
//!
//! Each machine is a network namespace that runs the real `quorate`, and the mock chain advances
//! one level per second. These runs write no history and don't use the checker, so `verdict` judges
//! each double signature. At the end, the test reconnects everything and follows the advice from
//! `quorate check` and the most recent errors. The baker must then be able to obtain signatures
//! through HAProxy.
//!
//! There is no baker host that runs Quorate, so the test assumes the advice that `quorate check`
//! gives there when none of the load balancer's nodes is left.

mod actions;
mod activation;
mod advice;
mod baker;
mod baker_state;
mod balancer;
mod chain;
mod command;
mod http;
mod judge;
mod lab;
mod machine;
mod old_signer;
mod plan;
mod repair;
mod replay;
mod run;
mod safe;
mod step;
mod threshold_key;
mod verdict;
mod view;

use std::num::NonZeroUsize;
use std::path::{self, Path, PathBuf};
use std::process::ExitCode;
use std::time::Instant;
use std::{env, io, thread};

use parking_lot::Mutex;
use test_kit::releases::Release;

use crate::real::stale::{self, Scratch};
use crate::results::results_dir;
use crate::screen;
use machine::Programs;
use run::Runner;
use step::{Steps, Verb};

/// The options of `quorate-chaos operator`.
#[derive(clap::Args, Clone, Debug)]
pub struct Args {
    /// First seed to run. A seed determines the steps, but not their timing
    #[arg(long, value_name = "N", default_value_t = 1)]
    seed: u64,
    /// Number of seeds to run
    #[arg(long, value_name = "M", default_value_t = 1)]
    count: u64,
    /// Number of seeds to run in parallel
    #[arg(long, value_name = "J", default_value = "1")]
    jobs: NonZeroUsize,
    /// Run these steps instead of a seed, such as '1 script 1,2,3; 2 wait 1; 3 restore 2,3 @1'
    #[arg(long, conflicts_with_all = ["seed", "count"])]
    steps: Option<Steps>,
    /// Spend up to this many runs minimizing the steps of each failure
    #[arg(long, value_name = "RUNS", default_value_t = 0)]
    shrink: usize,
    /// Executable to test [default: `quorate` in the same directory as this program]
    #[arg(long, value_name = "PATH")]
    program: Option<PathBuf>,
    /// Executable for `earlier` steps [default: the previous release, in the `$CACHE` that `make` sets]
    #[arg(long, value_name = "PATH")]
    earlier: Option<PathBuf>,
    /// Also keep the logs of runs that pass
    #[arg(long)]
    keep_logs: bool,
    /// Internal: marks the child process that runs inside the namespaces
    #[arg(long, hide = true, requires = "steps")]
    inside: bool,
}

/// Plays the given steps, or those that the seeds generate.
pub fn run(args: &Args) -> ExitCode {
    match try_run(args) {
        Ok(true) => ExitCode::SUCCESS,
        Ok(false) => ExitCode::FAILURE,
        Err(error) => {
            screen::error(&error);
            ExitCode::FAILURE
        }
    }
}

fn try_run(args: &Args) -> io::Result<bool> {
    let programs = args.programs()?;
    if args.inside
        && let Some(steps) = &args.steps
    {
        // The parent process reads the outcome from a file.
        run::inside(steps, &programs)?;
        return Ok(true);
    }

    play_all(args, programs)
}

impl Args {
    fn programs(&self) -> io::Result<Programs> {
        let default = env::current_exe()?.with_file_name("quorate");
        let tested = self.program.clone().unwrap_or(default);
        let built = Release::previous().binary().ok();
        let earlier = self.earlier.clone().or(built);

        Ok(Programs {
            tested: resolve_program(&tested)?,
            earlier: earlier.as_deref().map(resolve_program).transpose()?,
        })
    }

    /// Returns the name and steps of each run.
    fn runs(&self, has_earlier: bool) -> Vec<(String, Steps)> {
        if let Some(steps) = &self.steps {
            return vec![(format!("steps-{}", std::process::id()), steps.clone())];
        }

        (self.seed..self.seed.saturating_add(self.count))
            .map(|seed| (format!("seed-{seed}"), plan::of_seed(seed, has_earlier)))
            .collect()
    }
}

fn resolve_program(program: &Path) -> io::Result<PathBuf> {
    if !program.is_file() {
        return Err(io::Error::other(format!(
            "{} does not exist; build it with `make build`",
            program.display()
        )));
    }
    path::absolute(program)
}

/// Returns whether all runs passed.
fn play_all(args: &Args, programs: Programs) -> io::Result<bool> {
    let runs = args.runs(programs.earlier.is_some());
    let needs_earlier = runs.iter().any(|(_, steps)| steps.has(Verb::Earlier));
    if needs_earlier && programs.earlier.is_none() {
        return Ok(test_kit::record_skip(&format!(
            "no earlier program; use --earlier, or `make test RELEASES={} ONLY=...`",
            Release::previous().version
        )));
    }
    if let Some(reason) = run::missing_prerequisite() {
        return Ok(test_kit::record_skip(&reason));
    }

    let dir = path::absolute(results_dir())?;
    let place = test_kit::node_base_dir(&dir);
    stale::sweep(place);
    let scratch = Scratch::of_this_process(place);
    let runner = Runner::new(programs, scratch.path(), &dir, args.keep_logs);

    let queue = Mutex::new(runs.iter());
    let failed = Mutex::new(Vec::new());
    // Locking in the loop's condition would hold the lock for the entire run.
    let next = || queue.lock().next();
    thread::scope(|scope| {
        for _ in 0..args.jobs.get() {
            scope.spawn(|| {
                while let Some((name, steps)) = next() {
                    let passed = play_one(&runner, name, steps, args.shrink);
                    if !passed {
                        failed.lock().push(name.as_str());
                    }
                }
            });
        }
    });

    let count = runs.len();
    let failed = failed.into_inner();
    if !failed.is_empty() {
        screen::line(&format!(
            "{} of {count} runs failed: {}",
            failed.len(),
            failed.join(", ")
        ));
        return Ok(false);
    }

    screen::line(&format!("{count} of {count} runs passed"));
    Ok(count > 0)
}

/// Plays a run, prints its result and returns whether it passed.
fn play_one(runner: &Runner, name: &str, steps: &Steps, shrink_runs: usize) -> bool {
    let started = Instant::now();
    let outcome = runner.play(name, steps);
    let seconds = started.elapsed().as_secs();

    let description = match &outcome {
        Ok(outcome) => outcome.to_string(),
        Err(error) => format!("failed to run: {error}"),
    };
    let summary = format!(
        "{name}: {} steps, {seconds} s, {description}",
        steps.0.len()
    );
    if outcome
        .as_ref()
        .is_ok_and(|outcome| outcome.broken.is_empty())
    {
        screen::line(&summary);
        return true;
    }

    screen::line(&format!(
        "{summary}\n  logs: {}\n  reproduce: {}",
        runner.logs(name).display(),
        runner.command_line(steps)
    ));
    if shrink_runs > 0
        && let Ok(outcome) = &outcome
        && let Some(violation) = outcome.broken.keys().next()
    {
        let mut attempt = 0_usize;
        let shortest = steps.shrink(shrink_runs, |candidate| {
            // Each attempt needs its own name, or one that passes would delete the failure's logs.
            let outcome = runner.play(&format!("{name}-shorter-{attempt}"), candidate);
            attempt = attempt.saturating_add(1);
            outcome.is_ok_and(|outcome| outcome.broken.contains_key(violation))
        });
        screen::line(&format!(
            "{name}, minimized: {}",
            runner.command_line(&shortest)
        ));
    }
    false
}
