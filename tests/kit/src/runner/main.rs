//! The program behind `make test`. It runs each test in a separate process with a deadline, and
//! several at a time, so that tests that wait run beside those that compute.

#![expect(
    clippy::arithmetic_side_effects,
    clippy::print_stderr,
    clippy::print_stdout,
    reason = "it counts tests and seconds, and prints them"
)]

mod find;
mod plan;
mod process;
mod schedule;
mod suite;
mod summary;

use std::env;
use std::error::Error;
use std::fs::{self, File};
use std::num::NonZeroUsize;
use std::path::Path;
use std::process::ExitCode;
use std::thread::available_parallelism;
use std::time::{Duration, Instant};

use clap::Parser;

use suite::Suite;
use summary::Summary;

type Result<T> = std::result::Result<T, Box<dyn Error>>;

/// Run the tests of Quorate. Start it with `make test`, which sets its environment
#[derive(Debug, Parser)]
struct Args {
    suite: Suite,
    /// Instead, run the tests of any suite whose name contains one of these texts
    only: Vec<String>,
    /// How many tests to run at the same time [default: it depends on the cores]
    #[arg(long)]
    jobs: Option<NonZeroUsize>,
    /// How long the build before this command took
    #[arg(long, value_name = "SECONDS", default_value_t = 0)]
    built_in: u64,
}

#[tokio::main(flavor = "current_thread")]
async fn main() -> ExitCode {
    match run(&Args::parse()).await {
        Ok(true) => ExitCode::SUCCESS,
        Ok(false) => ExitCode::FAILURE,
        Err(error) => {
            eprintln!("error: {error}");
            ExitCode::FAILURE
        }
    }
}

async fn run(args: &Args) -> Result<bool> {
    let started = Instant::now();
    let program = env::current_exe()?;
    let programs = program.parent().ok_or("this program has no directory")?;
    let target = programs.parent().ok_or("this program is not in a build")?;

    let lock = File::create(target.join("run-tests.lock"))?;
    lock.try_lock().map_err(|_held| {
        let target = target.display();
        format!("another run of the tests uses {target}; wait for it, or set CARGO_TARGET_DIR")
    })?;

    let logs = target.join("test-logs");
    let results = target.join("chaos/results");
    recreate_dir(&logs)?;
    recreate_dir(&results)?;
    remove_leftovers(&target.join("tmp"));

    let tests = find::all(args.suite, &args.only, programs, &results)?;
    let build = Duration::from_secs(args.built_in) + started.elapsed();

    let started = Instant::now();
    let mut summary = Summary::new(tests.len(), env::var_os("CI").is_some());
    let concurrency = schedule::Concurrency::new(available_parallelism()?.get(), args.jobs);
    let stop = process::interrupted()?;
    schedule::run(tests, concurrency, &logs, stop, |ended| summary.add(ended)).await?;

    println!("{}", summary.text(build, started.elapsed()));
    Ok(summary.is_ok())
}

fn recreate_dir(dir: &Path) -> Result<()> {
    if dir.exists() {
        fs::remove_dir_all(dir)?;
    }
    Ok(fs::create_dir_all(dir)?)
}

/// Removes temporary directories that killed tests left behind. Recent ones are kept, because a
/// plain `cargo test` may still be using them.
fn remove_leftovers(dir: &Path) {
    for entry in fs::read_dir(dir).into_iter().flatten().flatten() {
        let changed = entry.metadata().and_then(|found| found.modified());
        let age = changed.ok().and_then(|changed| changed.elapsed().ok());
        let is_temporary = entry.file_name().as_encoded_bytes().starts_with(b".tmp");
        if is_temporary && age > Some(Duration::from_hours(24)) {
            fs::remove_dir_all(entry.path()).ok();
        }
    }
}
