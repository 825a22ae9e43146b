//! The command line of `quorate-chaos`.

mod check;
mod report;

use std::process::ExitCode;

use clap::{Parser, Subcommand};

use crate::screen;

/// Test Quorate by breaking it
///
/// Exit codes: 0 all promises held, 1 a promise was broken or nothing was tested, 2 wrong
/// arguments.
#[derive(Debug, Parser)]
#[command(name = "quorate-chaos", version)]
pub struct Cli {
    #[command(subcommand)]
    command: Command,
}

#[derive(Debug, Subcommand)]
enum Command {
    /// Run three real nodes under load, cause faults, and check the history
    Run(crate::real::Args),
    /// Like `run`, again and again with new seeds
    Long(crate::real::LongArgs),
    /// Do ordinary things to real machines in a random order, and look for a second signature
    Operator(crate::operator::Args),
    /// Measure how fast three real nodes sign, beside the limit of this machine
    Bench(crate::bench::Args),
    /// Mount a file system that loses unsynced writes on command
    Lossyfs(lossyfs::cli::Args),
    /// Explain how to test with bugs that are built into the signer
    Mutants,
    /// Simulate whole clusters with virtual time
    Sim(crate::sim::Args),
    /// Check the history of a run
    Check(check::Args),
    /// Write the report in Markdown, from results files
    Report(report::Args),
}

impl Cli {
    pub fn run(self) -> ExitCode {
        match self.command {
            Command::Run(args) => crate::real::run(&args),
            Command::Long(args) => crate::real::long(&args),
            Command::Operator(args) => crate::operator::run(&args),
            Command::Bench(args) => crate::bench::run(&args),
            Command::Lossyfs(args) => lossyfs::cli::run(&args),
            Command::Mutants => mutants(),
            Command::Sim(args) => crate::sim::run(&args),
            Command::Check(args) => check::run(&args),
            Command::Report(args) => report::run(&args),
        }
    }
}

/// **Invariant:** mutants are only built for their test, so no shipped executable contains them.
fn mutants() -> ExitCode {
    screen::note("this program contains no mutants; run `make chaos-mutants SEEDS=100`");
    ExitCode::FAILURE
}

#[cfg(test)]
mod tests {
    use clap::CommandFactory as _;

    use super::*;

    #[test]
    fn every_subcommand_has_a_help_text() {
        Cli::command().debug_assert();
        for command in Cli::command().get_subcommands() {
            assert!(command.get_about().is_some(), "{}", command.get_name());
        }
    }
}
