//! The command line of `quorate-chaos`.

mod check;
mod report;

use std::process::ExitCode;

use clap::{Parser, Subcommand};

use crate::screen;

/// Fault-injection tests and benchmarks for Quorate
///
/// Exits with 0 if all invariants held, 1 if a test failed or nothing was tested, and 2 if the
/// arguments are invalid.
#[derive(Debug, Parser)]
#[command(name = "quorate-chaos", version)]
pub struct Cli {
    #[command(subcommand)]
    command: Command,
}

#[derive(Debug, Subcommand)]
enum Command {
    /// Inject faults into three real nodes under load, and check the invariants
    Run(crate::real::Args),
    /// Repeat `run` with new seeds for a given duration, or run the soak test
    Long(crate::real::LongArgs),
    /// Run random operator actions on real nodes, and check for double signing
    Operator(crate::operator::Args),
    /// Benchmark three real nodes against this machine's lower bound
    Bench(crate::bench::Args),
    /// Show how to run the mutation tests, which add deliberate bugs to the signer
    Mutants,
    /// Simulate clusters and faults deterministically, in virtual time
    Sim(crate::sim::Args),
    /// Check a recorded history against the invariants
    Check(check::Args),
    /// Generate a Markdown report from results files
    Report(report::Args),
}

impl Cli {
    pub fn run(self) -> ExitCode {
        match self.command {
            Command::Run(args) => crate::real::run(&args),
            Command::Long(args) => crate::real::long(&args),
            Command::Operator(args) => crate::operator::run(&args),
            Command::Bench(args) => crate::bench::run(&args),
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
