//! The standalone `lossyfs` executable.

use std::process::ExitCode;

use clap::Parser;

/// A file system that loses unsynced writes on command
#[derive(Debug, Parser)]
#[command(name = "lossyfs", version)]
struct Cli {
    #[command(flatten)]
    args: lossyfs::cli::Args,
}

fn main() -> ExitCode {
    lossyfs::cli::run(&Cli::parse().args)
}
