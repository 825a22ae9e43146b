//! Process-wide setup: protection of secrets, the open-file limit and signal handling.

use std::env;
use std::io;

use raft_store::rocks::OPEN_TABLES_MAX;
use rustix::fs::Mode;
use rustix::process::{
    DumpableBehavior, Resource, Rlimit, Signal as ProcessSignal, getppid, getrlimit,
    set_dumpable_behavior, set_parent_process_death_signal, setrlimit, umask,
};
use tokio::signal::unix::{Signal, SignalKind, signal};

use crate::config::{Limits, PARENT_PID_VARIABLE};
use crate::exit::{Exit, ExitError};
use crate::{ops, peers};

/// The file descriptors needed for everything but database tables and incoming connections: logs,
/// the rollback guard, HSMs, the admin socket and idle connections to peers.
const OTHER_FILES_MAX: usize = 96;

/// Makes the kernel kill this process when the thread that started it ends, if `quorate dev` or a
/// test started it. Call this before anything is opened.
pub fn die_with_parent() -> io::Result<()> {
    let Ok(expected) = env::var(PARENT_PID_VARIABLE) else {
        return Ok(());
    };

    // SIGKILL can't be caught or ignored.
    set_parent_process_death_signal(Some(ProcessSignal::KILL))
        .map_err(|error| io::Error::other(format!("cannot follow the parent process: {error}")))?;

    // No signal will arrive if the parent had already exited before that call.
    match getppid() {
        Some(parent) if parent.as_raw_nonzero().to_string() == expected => Ok(()),
        _ => Err(io::Error::other(format!(
            "exiting because parent process {expected}, named in {PARENT_PID_VARIABLE}, is no longer \
             running"
        ))),
    }
}

/// Protects secrets in memory and files: no core dumps, no access by other processes of this user,
/// and new files that only this user can read.
pub fn harden() -> Result<(), ExitError> {
    umask(Mode::RWXG | Mode::RWXO);

    // Older kernels may refuse this, in which case the limit below still prevents core dumps.
    set_dumpable_behavior(DumpableBehavior::NotDumpable).ok();
    let no_core_dumps = Rlimit {
        current: Some(0),
        maximum: Some(0),
    };
    setrlimit(Resource::Core, no_core_dumps)
        .map_err(|error| ExitError::io(format!("cannot disable core dumps: {error}")))
}

/// Raises the soft open-file limit to what the configuration needs.
///
/// A node exits if it can't open its rollback guard, so the limit must cover every connection limit
/// being reached at once. We don't raise it further, because HSM libraries inherit it, and some of
/// them iterate over every possible descriptor.
pub(super) fn raise_open_file_limit(limits: &Limits) -> Result<(), ExitError> {
    let connections_max = limits.connections_max;
    let needed = [
        connections_max,
        ops::CONNECTIONS_MAX,
        peers::accept::OPEN_FILES_MAX,
        OPEN_TABLES_MAX.into(),
        OTHER_FILES_MAX,
    ]
    .into_iter()
    .fold(0, usize::saturating_add);
    let needed = u64::try_from(needed).unwrap_or(u64::MAX);

    let Rlimit { current, maximum } = getrlimit(Resource::Nofile);
    if let Some(allowed) = maximum.filter(|hard| *hard < needed) {
        let text = format!(
            "this process is limited to {allowed} open files, but needs {needed} for \
             connections_max = {connections_max} in [signer.limits]; lower that, or set \
             `LimitNOFILE={needed}` in the systemd unit"
        );
        return Err(ExitError::new(Exit::Config, text));
    }
    if current.is_none_or(|soft| soft >= needed) {
        return Ok(());
    }

    let raised = Rlimit {
        current: Some(needed),
        maximum,
    };
    setrlimit(Resource::Nofile, raised)
        .map_err(|error| ExitError::io(format!("cannot raise the open-file limit: {error}")))
}

/// Listens for the shutdown signals, SIGTERM and SIGINT.
#[derive(Debug)]
pub struct Signals {
    terminate: Signal,
    interrupt: Signal,
}

impl Signals {
    /// Catches both signals from now on.
    pub fn catch() -> io::Result<Self> {
        Ok(Self {
            terminate: signal(SignalKind::terminate())?,
            interrupt: signal(SignalKind::interrupt())?,
        })
    }

    /// Waits for the next signal, and returns its name.
    pub async fn next(&mut self) -> &'static str {
        tokio::select! {
            _ = self.terminate.recv() => "SIGTERM",
            _ = self.interrupt.recv() => "SIGINT",
        }
    }
}

/// Catches SIGHUP, so that `systemctl reload` doesn't terminate the process.
pub(super) fn catch_hangup() -> io::Result<Signal> {
    signal(SignalKind::hangup())
}

pub(super) fn signal_error(error: io::Error) -> ExitError {
    ExitError::io(format!("cannot install signal handlers: {error}"))
}
