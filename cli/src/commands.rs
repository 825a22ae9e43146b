//! The command line. Each command parses its arguments, calls operations and prints the result.
//!
//! **Invariant:** passwords and secret keys are never passed as arguments, because any local user
//! can read those in `/proc` (R32). The invitation code is an exception; see
//! `docs/reference/threat-model.md`.

mod check;
mod cluster;
mod config;
mod connect;
mod dev;
mod drill;
mod erase;
mod init;
mod invite;
mod join;
mod key;
mod package_files;
mod pasted;
mod recover;
mod run_node;
mod setup;
mod shared;
mod status;
mod watermarks;
mod worker;

#[cfg(test)]
mod reference;
#[cfg(test)]
mod tests;

use std::env;
use std::ffi::OsString;
use std::path::PathBuf;
use std::process::ExitCode;

use clap::error::ErrorKind;
use clap::{CommandFactory as _, FromArgMatches as _, Parser, Subcommand};
use node::config::DEFAULT_CONFIG_PATH;
use node::exit::{Exit, ExitError};
use node::{input, keys};

use self::shared::{help, path};
use crate::ui::{output, prompt};

/// A highly available remote signer for Tezos bakers
#[derive(Debug, Parser)]
#[command(name = "quorate", version, propagate_version = true)]
#[command(after_long_help = include_str!("commands/help.txt"))]
pub struct Cli {
    /// Path to the node's configuration file
    #[arg(
        long,
        short,
        global = true,
        value_name = "FILE",
        default_value = DEFAULT_CONFIG_PATH,
        value_parser = path::parser()
    )]
    config: PathBuf,
    #[command(subcommand)]
    command: Command,
}

// A variant without a doc comment takes its help from its arguments' type. `help::TASKS` decides
// where the help lists each command.
#[derive(Debug, Subcommand)]
enum Command {
    Setup(Box<setup::SetupArgs>),
    Join(join::JoinArgs),
    /// Connect this host's baker to the cluster
    ///
    /// Run this on the baker host. It sets up HAProxy in front of the nodes, backs up the baker's
    /// wallet and points the wallet at HAProxy. It asks before changing a wallet or restarting a
    /// baker, and is safe to run again.
    Connect(connect::ConnectArgs),
    Drill(drill::DrillArgs),
    Invite(invite::InviteArgs),
    /// Diagnose this host and the cluster, and suggest fixes
    ///
    /// This goes further than `quorate status`. On a node, it also tests the configuration, secrets
    /// and service. On a baker host, it tests the load balancer, wallets and baker. On both, it
    /// searches for other signers that have your keys. It signs nothing, and exits with 1 if
    /// something needs fixing.
    Check(check::CheckArgs),
    Recover(Box<recover::RecoverArgs>),
    Erase(erase::EraseArgs),
    Dev(dev::DevArgs),
    Init(init::InitArgs),
    /// Run the signer in the foreground
    ///
    /// The systemd service runs this command for you. Use it directly in a container or under
    /// another supervisor, after creating the node with `quorate init`.
    Node,
    /// Show whether the cluster is signing, and any problems
    ///
    /// This is the status page as text. It works on any node, and on a baker host after `quorate
    /// connect`. The exit code is 0 whenever the status is available, even if it shows problems, so
    /// use `quorate check` to test for problems in a script.
    Status(status::StatusArgs),
    #[command(subcommand)]
    Cluster(cluster::Command),
    /// Manage keys, keystores and signing policies
    #[command(subcommand)]
    Key(Box<key::Command>),
    #[command(subcommand)]
    Watermarks(watermarks::Command),
    #[command(subcommand)]
    Config(config::Command),
    /// Generate the man pages and shell completions in a directory
    #[command(hide = true)]
    PackageFiles {
        dir: PathBuf,
    },
    /// Run a task as the node's user for the command that started this process
    #[command(name = crate::local::worker::COMMAND, hide = true)]
    Worker,
    /// Run a PKCS#11 module for the node that started this process
    #[command(name = keys::token::COMMAND, hide = true)]
    Pkcs11Module,
}

impl Command {
    /// Returns whether the command is a dialog, whose errors are paragraphs of advice rather than
    /// lists of independent problems.
    const fn is_guided(&self) -> bool {
        matches!(
            self,
            Self::Setup(_)
                | Self::Recover(_)
                | Self::Join(_)
                | Self::Invite(_)
                | Self::Connect(_)
                | Self::Drill(_)
                | Self::Erase(_)
        )
    }
}

/// Parses the process's arguments and runs the command.
pub fn main() -> ExitCode {
    let arguments = pasted::clean_arguments(env::args_os());
    let cli = match parse(&arguments) {
        Ok(cli) => cli,
        Err(error) => return print_usage(&error),
    };

    for argument in arguments.iter().filter_map(|argument| argument.to_str()) {
        if let Err(error) = input::check_not_secret(argument) {
            output::error(&format!("invalid argument: {error}"));
            return ExitCode::from(Exit::Config.code());
        }
    }

    let is_guided = cli.command.is_guided();
    let config_file = &cli.config;
    let result = match cli.command {
        Command::Setup(args) => args.run(config_file),
        Command::Recover(args) => args.run(config_file),
        Command::Join(args) => args.run(config_file),
        Command::Invite(args) => args.run(config_file),
        Command::Connect(args) => args.run(config_file),
        Command::Drill(args) => args.run(config_file),
        Command::Erase(args) => args.run(config_file),
        Command::Check(args) => args.run(config_file),
        Command::Init(args) => args.run(config_file),
        Command::Cluster(command) => command.run(config_file),
        Command::Key(command) => command.run(config_file),
        Command::Watermarks(command) => command.run(config_file),
        Command::Config(command) => command.run(config_file),
        Command::Dev(args) => args.run(),
        Command::Status(args) => args.run(config_file),
        Command::Node => run_node::run(config_file),
        Command::PackageFiles { dir } => package_files::write(&Cli::command(), &dir),
        Command::Worker => worker::run(config_file),
        Command::Pkcs11Module => return hsm::child::main(),
    };
    // Discard the unread rest of any pasted secret, even after an error, or the shell would read
    // it.
    prompt::finish();

    conclude(result, is_guided)
}

/// Prints the command's error and any loss of output. The first of them decides the exit code.
fn conclude(result: Result<(), ExitError>, is_guided: bool) -> ExitCode {
    let errors: Vec<_> = [result, output::finish()]
        .into_iter()
        .filter_map(Result::err)
        .collect();
    for error in &errors {
        print_error(error, is_guided);
    }

    match errors.first() {
        Some(error) => ExitCode::from(error.exit.code()),
        None => ExitCode::SUCCESS,
    }
}

fn parse(arguments: &[OsString]) -> Result<Cli, clap::Error> {
    let mut command = help::for_terminal(Cli::command(), help::WIDTH_MAX);
    let matches = command.try_get_matches_from_mut(arguments)?;
    Cli::from_arg_matches(&matches).map_err(|error| error.format(&mut command))
}

/// Prints a usage error, or the help or version, which clap also reports as errors.
fn print_usage(error: &clap::Error) -> ExitCode {
    if !error.use_stderr() {
        output::print_with(|| error.print());
        let is_guided = false;
        return conclude(Ok(()), is_guided);
    }

    if error.kind() == ErrorKind::DisplayHelpOnMissingArgumentOrSubcommand {
        error.print().ok();
    } else {
        // The message quotes the offending argument, so it must pass through our redaction.
        output::note(error.to_string().trim_end());
    }
    ExitCode::from(Exit::Config.code())
}

fn print_error(error: &ExitError, is_guided: bool) {
    for (index, line) in error.message.lines().enumerate() {
        if is_guided && index > 0 {
            output::paragraph(line);
        } else {
            output::error(line);
        }
    }
}
