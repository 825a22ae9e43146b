//! The command line.
//!
//! **Invariant:** no password and no secret key is ever an argument, because every user of the
//! machine can read arguments in `/proc` (R32). The code of an invitation is one; see `docs/threats.md`.

mod args;
mod check;
mod cluster;
mod connect;
mod drill;
mod guided;
mod init;
mod key;
mod package_files;
mod status;
mod typed;
mod watermarks;

#[cfg(test)]
mod reference;
#[cfg(test)]
mod tests;

use std::env;
use std::path::{Path, PathBuf};
use std::process::ExitCode;

use clap::{Parser, Subcommand};
use node::config::{CONFIG, Config, HeartbeatUrl};
use node::exit::{Exit, ExitError};
use node::http::tls::Certificate;
use node::keys::share_file;
use node::keys::shared_keys::SharedKeys;
use node::run::audit::AuditFile;
use node::{input, keys, run};

use self::guided::{erase, invite, join, recover_command, setup};
use crate::dev;
use crate::local::machine::{EXIT_CODE, Machine};
use crate::local::{output, user};

/// Remote signer for Tezos bakers that runs on three nodes
#[derive(Debug, Parser)]
#[command(name = "quorate", version, propagate_version = true, after_long_help = include_str!("help.txt"))]
pub struct Cli {
    /// Configuration file of the node
    #[arg(
        long,
        short,
        global = true,
        value_name = "FILE",
        default_value = CONFIG,
        value_parser = crate::path_argument::parser()
    )]
    config: PathBuf,
    #[command(subcommand)]
    command: Command,
}

#[derive(Debug, Subcommand)]
enum Command {
    /// Set up the first node, resume an interrupted setup, or change a node's address or settings
    ///
    /// On a node without a quorum, this helps you find the cause. If the other nodes are lost for good, it offers the
    /// same disaster recovery as `quorate recover`.
    Setup(Box<setup::Setup>),
    /// Set up another machine, with the line that `setup` or `invite` has printed
    Join(join::Join),
    /// Connect the baker of this machine to the cluster, or update its load balancer
    Connect(connect::Connect),
    /// Take this node out for three levels, and show whether your baker gets all signatures
    Drill(drill::Drill),
    /// Print the line for a machine that replaces a node, and add that machine
    Invite(invite::Invite),
    /// Look for problems, and say what to type
    #[command(alias = "doctor")]
    Check(check::Check),
    /// Start a new cluster after most or all nodes are lost for good
    ///
    /// Recovery is the last resort: if the old nodes or another signer are still running, you can double sign. Run
    /// `quorate check` first to rule out other causes. Then run this command on the surviving node, or with `--backup`
    /// on one new machine if none has survived.
    Recover(Box<recover_command::Recover>),
    /// Delete a node that was removed or signs with no key, and its secret keys
    Erase(erase::Erase),
    /// Run a three-node test cluster on this machine and show what it does
    Dev(dev::DevArgs),
    /// Create this node's data directory and key, and print its address and fingerprint
    Init(init::Args),
    /// Run this node
    Node,
    /// Show the status of this node
    Status(args::Json),
    /// Create a cluster, show its nodes, and replace them
    #[command(subcommand)]
    Cluster(cluster::Command),
    /// Create keys, and set what they may sign
    #[command(subcommand)]
    Key(Box<key::Command>),
    /// Export or raise high watermarks
    #[command(subcommand, alias = "marks")]
    Watermarks(watermarks::Command),
    /// Check the configuration
    #[command(subcommand)]
    Config(ConfigCommand),
    /// An earlier name of `quorate key apply`
    #[command(hide = true)]
    Apply(key::apply::Args),
    /// Write the manual pages and shell completions for a package to a directory
    #[command(hide = true)]
    PackageFiles { dir: PathBuf },
    /// Run a PKCS#11 module for the node that started this process
    #[command(name = keys::token::COMMAND, hide = true)]
    Pkcs11Module,
}

#[derive(Debug, Subcommand)]
enum ConfigCommand {
    /// Check the configuration file and list all errors
    Check,
}

/// Runs the command in the arguments of this process.
pub fn main() -> ExitCode {
    let arguments = typed::arguments(env::args_os());
    let cli = match Cli::try_parse_from(&arguments) {
        Ok(cli) => cli,
        Err(error) if error.use_stderr() => {
            output::note(error.to_string().trim_end());
            typed::show_hidden(&arguments);
            return ExitCode::from(Exit::Config.code());
        }
        Err(help) => {
            help.print().ok();
            return ExitCode::SUCCESS;
        }
    };
    let mut texts = arguments.iter().filter_map(|argument| argument.to_str());
    if let Err(error) = texts.try_for_each(input::check_not_secret) {
        output::note(&format!("quorate: an argument is wrong: {error}"));
        return ExitCode::from(Exit::Config.code());
    }
    // Their errors are paragraphs, with commands to copy.
    let is_guided = matches!(
        cli.command,
        Command::Setup(_)
            | Command::Recover(_)
            | Command::Join(_)
            | Command::Invite(_)
            | Command::Connect(_)
            | Command::Drill(_)
            | Command::Erase(_)
    );
    let done = match cli.command {
        Command::Setup(args) => Machine::with(&cli.config, async |machine| args.run(machine).await),
        Command::Recover(args) => {
            Machine::with(&cli.config, async |machine| args.run(machine).await)
        }
        Command::Join(args) => Machine::with(&cli.config, async |machine| args.run(machine).await),
        Command::Invite(args) => {
            Machine::with(&cli.config, async |machine| args.run(machine).await)
        }
        Command::Connect(args) => {
            Machine::with(&cli.config, async |machine| args.run(machine).await)
        }
        Command::Drill(args) => Machine::with(&cli.config, async |machine| args.run(machine).await),
        Command::Erase(args) => Machine::with(&cli.config, async |machine| args.run(machine).await),
        Command::Check(args) => args.run(&cli.config),
        // The exit code is 1, whatever failed on a node.
        Command::Dev(args) => dev::run(&args).map_err(ExitError::failed),
        Command::Pkcs11Module => return hsm::child::main(),
        Command::Node => node(&cli.config),
        Command::Init(args) => init::init(&cli.config, &args),
        Command::Cluster(command) => command.run(&cli.config),
        Command::Key(command) => key(&cli.config, *command),
        Command::Watermarks(command) => command.run(&cli.config),
        Command::Apply(args) => args.run(&cli.config),
        Command::Config(ConfigCommand::Check) => check_config(&cli.config),
        Command::PackageFiles { dir } => package_files::write(&dir),
        Command::Status(args) => status::run(&cli.config, false, args.json),
    };
    output::finish();
    match done {
        Ok(()) => ExitCode::SUCCESS,
        Err(failure) => {
            for (index, line) in failure.what.lines().enumerate() {
                let start = if is_guided && index > 0 {
                    ""
                } else {
                    "quorate: "
                };
                output::note(&format!("{start}{line}"));
            }
            ExitCode::from(failure.exit.code())
        }
    }
}

fn node(file: &Path) -> Result<(), ExitError> {
    // An error in the configuration comes from the node itself. Another owner can be that of a directory
    // whose volume comes late, so systemd tries again.
    if let Ok(config) = Config::load(file) {
        user::become_owner(&config).map_err(|error| ExitError::io(error.what))?;
    }
    run::node(file).map_err(|error| {
        ExitError::new(
            error.exit,
            format!("{error}\n{EXIT_CODE}{}", error.exit.code()),
        )
    })
}

fn key(file: &Path, mut command: key::Command) -> Result<(), ExitError> {
    use key::Command::{Copy, Delete, Generate, Import, Seal, Trust};
    if matches!(
        command,
        Copy(_) | Delete(_) | Generate(_) | Import(_) | Seal(_) | Trust(_)
    ) {
        let config = Config::load(file)?;
        command.open_files()?;
        // No core dump may have a credential.
        run::harden()?;
        keys::credential::load(&config.keystores);
        user::become_owner(&config)?;
    }
    command.run(file)
}

fn check_config(file: &Path) -> Result<(), ExitError> {
    let config = Config::load(file)?;
    if let Err(error) = &config.log.level {
        let what = format!("{}: log.level: {error}", file.display());
        return Err(ExitError::new(Exit::Config, what));
    }
    config
        .heartbeat_url
        .iter()
        .try_for_each(check_heartbeat_url)?;
    config.check_disks()?;
    // The node must be able to open these files. Any user may check the rest.
    user::become_owner(&config).ok();
    match Config::load(file) {
        Err(error) if file.ends_with("node.toml") => return Err(error),
        // A tool may check a draft before it gives that its place and its mode.
        Err(error) => output::note(&format!("warning: {error}")),
        Ok(_) => {}
    }
    if let Some(tls) = &config.signer.tls {
        let (_, ending) = Certificate::open(tls)?.ending();
        ending
            .iter()
            .for_each(|fault| output::note(&fault.to_string()));
    }
    for (_, share) in share_file::stored(&config.keystores) {
        if SharedKeys::load(&config)?
            .bakers(&share.key(), &config.signer.bakers)
            .is_empty()
        {
            return Err(ExitError::new(Exit::Config, keys::no_bakers(&share.key())));
        }
    }
    if let Some(path) = &config.audit_file {
        AuditFile::check(path)?;
    }
    output::line(&format!("{} is valid", file.display()));
    Ok(())
}

/// Rejects the example URL from the manual. Other placeholders only cause a warning, because version 0.6.0 accepted
/// them and scripts may validate a template before filling it in.
fn check_heartbeat_url(url: &HeartbeatUrl) -> Result<(), ExitError> {
    let Err(problem) = url.check() else {
        return Ok(());
    };
    if url.secret().as_str().ends_with("...") {
        return Err(ExitError::new(Exit::Config, problem));
    }

    output::note(&format!("warning: {problem}"));
    Ok(())
}
