//! The command line, which either serves a file system or sends a command to a running one. It's
//! part of the library so that `quorate-chaos` can offer it as a subcommand.

mod command;
mod socket;
mod stop;

use std::{
    io::{self, Write as _},
    path::{Path, PathBuf},
    process::ExitCode,
    sync::mpsc::{self, RecvTimeoutError},
    time::Duration,
};

use stop::{Signals, StopReason};

use crate::{
    mount::{self, Mount, MountError},
    options::{FsyncOrdering, Options},
};

/// Mount a file system that loses unsynced writes, or send a command to one
#[derive(Debug, clap::Args)]
#[command(args_conflicts_with_subcommands = true, subcommand_negates_reqs = true)]
pub struct Args {
    #[command(subcommand)]
    command: Option<Command>,
    /// Existing directory to mount the file system on
    #[arg(required = true)]
    mountpoint: Option<PathBuf>,
    /// Unix socket to listen on for commands (must be outside the mount)
    #[arg(long, required = true, value_name = "SOCKET")]
    control: Option<PathBuf>,
    /// Persist a directory entry only when its directory is fsynced, instead of acting like ext4
    #[arg(long)]
    strict: bool,
    /// Size of the in-memory disk
    #[arg(long, value_name = "BYTES", default_value_t = Options::default().capacity_bytes)]
    capacity: u64,
    /// Amount of unsynced data above which the oldest is written back
    #[arg(long, value_name = "BYTES", default_value_t = Options::default().pending_bytes_max)]
    pending_max: u64,
    /// Seed for random fsync delays
    #[arg(long, default_value_t = 0)]
    seed: u64,
}

#[derive(Debug, clap::Subcommand)]
enum Command {
    /// Send a command to a mounted file system and print the response
    #[command(after_help = command::HELP)]
    Ctl {
        /// Path that was passed to --control
        socket: PathBuf,
        /// The command and its arguments
        #[arg(required = true, value_name = "COMMAND")]
        text: Vec<String>,
    },
}

#[derive(Debug, thiserror::Error)]
enum CliError {
    #[error(transparent)]
    Mount(#[from] MountError),
    #[error("{}: {error}", path.display())]
    Socket { path: PathBuf, error: io::Error },
    #[error(
        "--control {} is on the mount, where it cannot be reached; use a path outside {}",
        control.display(),
        point.display()
    )]
    ControlInside { control: PathBuf, point: PathBuf },
    #[error("cannot wait for signals: {0}")]
    Signals(io::Error),
    #[error("{0}")]
    Refused(String),
    #[error("cannot write to standard output: {0}")]
    Print(#[from] io::Error),
}

/// Runs the command line. Mounting blocks until a `stop` command, `umount`, SIGINT or SIGTERM.
#[must_use]
pub fn run(args: &Args) -> ExitCode {
    let result = match (&args.command, &args.mountpoint, &args.control) {
        (Some(Command::Ctl { socket, text }), _, _) => send(socket, &text.join(" ")),
        (None, Some(point), Some(control)) => serve(point, control, args),
        (None, _, _) => Err(CliError::Refused(
            "a mount point and --control are required; see --help".to_owned(),
        )),
    };

    match result {
        Ok(code) => code,
        Err(error) => {
            // If standard error is closed, the exit code still reports the failure.
            let _ignored: io::Result<()> = writeln!(io::stderr(), "error: {error}");
            ExitCode::FAILURE
        }
    }
}

fn serve(point: &Path, control: &Path, args: &Args) -> Result<ExitCode, CliError> {
    let socket_error = |error| CliError::Socket {
        path: control.to_owned(),
        error,
    };

    let directory = mount::resolve_mount_point(point)?;
    if is_inside(control, &directory) {
        return Err(CliError::ControlInside {
            control: control.to_owned(),
            point: point.to_owned(),
        });
    }

    // Threads inherit the signal mask, so this must precede the mount, which starts the first ones.
    let signals = Signals::block().map_err(CliError::Signals)?;

    // Bind first, so that a bad socket path fails before anything is mounted. Commands are served
    // only after mounting, which lets clients use any response as a sign of readiness.
    let control_socket = socket::listen(control).map_err(socket_error)?;
    let mount = Mount::start(point, args.options())?;

    let (stop, stop_requests) = mpsc::channel();
    signals
        .forward_to(stop.clone())
        .map_err(CliError::Signals)?;
    socket::spawn_server(&control_socket, mount.control(), stop).map_err(socket_error)?;
    writeln!(
        io::stdout(),
        "mounted on {}; commands on {}",
        mount.path().display(),
        control.display()
    )?;

    // An external `umount` sends no notification, so poll for it.
    while !mount.is_unmounted() {
        match stop_requests.recv_timeout(Duration::from_millis(200)) {
            Ok(reason) => return Ok(reason.exit_code()),
            Err(RecvTimeoutError::Disconnected) => break,
            Err(RecvTimeoutError::Timeout) => {}
        }
    }
    Ok(StopReason::Command.exit_code())
}

/// Returns whether a path, which may not exist yet, is inside a directory.
fn is_inside(path: &Path, directory: &Path) -> bool {
    let parent = match path.parent() {
        // A path without a parent is in the working directory.
        Some(parent) if parent.as_os_str().is_empty() => Path::new("."),
        Some(parent) => parent,
        None => return false,
    };
    // If the parent does not exist, binding the socket fails later.
    parent
        .canonicalize()
        .is_ok_and(|parent| parent.starts_with(directory))
}

fn send(path: &Path, line: &str) -> Result<ExitCode, CliError> {
    let answer = socket::send_command(path, line).map_err(|error| CliError::Socket {
        path: path.to_owned(),
        error,
    })?;
    match answer.strip_prefix("error: ") {
        Some(text) => Err(CliError::Refused(text.to_owned())),
        None => {
            writeln!(io::stdout(), "{answer}")?;
            Ok(ExitCode::SUCCESS)
        }
    }
}

impl Args {
    fn options(&self) -> Options {
        Options {
            order: if self.strict {
                FsyncOrdering::Strict
            } else {
                FsyncOrdering::Journal
            },
            capacity_bytes: self.capacity,
            pending_bytes_max: self.pending_max,
            seed: self.seed,
        }
    }
}
