//! The `quorate-chaos` executable, which runs the fault-injection tests and the benchmark.

use std::process::ExitCode;

use chaos::cli::Cli;
use clap::Parser as _;

// Subcommands run on the main thread, because a node is killed when its parent thread exits.
fn main() -> ExitCode {
    Cli::parse().run()
}
