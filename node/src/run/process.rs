//! Sets up the process: memory protection, the limit of open files, and signals.

use std::env;
use std::io;
use std::sync::Arc;
use std::time::Duration;

use raft_store::rocks::OPEN_TABLES_MAX;
use rustix::fs::Mode;
use rustix::process::{
    DumpableBehavior, Resource, Rlimit, Signal as ProcessSignal, getppid, getrlimit,
    set_dumpable_behavior, set_parent_process_death_signal, setrlimit, umask,
};
use tokio::signal::unix::{Signal, SignalKind, signal};
use tokio::task::spawn_blocking;
use tokio::time::interval;

use crate::config::Limits;
use crate::config::PARENT_PID;
use crate::exit::{Exit, ExitError};
use crate::run::audit::AuditFile;
use crate::{ops, peers};

/// Open files besides database tables and incoming connections: logs, the rollback guard, tokens,
/// the admin socket, and idle connections to peers.
const OTHER_FILES_MAX: usize = 96;

/// How often the audit file is looked for.
const AUDIT_INTERVAL: Duration = Duration::from_secs(5);

/// Makes the kernel kill this process when the thread that started it ends, if `quorate dev` or a
/// test started it. Call this before anything is opened.
pub fn die_with_parent() -> io::Result<()> {
    let Ok(expected) = env::var(PARENT_PID) else {
        return Ok(());
    };
    // SIGKILL, since no process can miss it.
    set_parent_process_death_signal(Some(ProcessSignal::KILL))?;
    // If the parent ended before that call, no signal comes.
    match getppid() {
        Some(parent) if parent.as_raw_nonzero().to_string() == expected => Ok(()),
        _ => Err(io::Error::other(format!(
            "process {expected} has ended, and {PARENT_PID} says that this one ends with it"
        ))),
    }
}

/// Protects secrets in memory and files: no core dumps, no access by other processes of this user,
/// and new files that only this user can read.
pub fn harden() -> Result<(), ExitError> {
    umask(Mode::RWXG | Mode::RWXO);
    let no_core_dumps = Rlimit {
        current: Some(0),
        maximum: Some(0),
    };
    // An older kernel may refuse this. It only adds to the limit below.
    set_dumpable_behavior(DumpableBehavior::NotDumpable).ok();
    setrlimit(Resource::Core, no_core_dumps)
        .map_err(|error| ExitError::io(format!("cannot disable core dumps: {error}")))
}

/// Raises the soft limit of open files to what the configuration needs, if it is lower.
///
/// A node that has no file left for its rollback guard stops. So the limit must allow everything
/// that the configuration allows at the same time. It gets no higher, because HSM modules inherit
/// it, and some of them loop over every possible file.
pub(super) fn raise_open_file_limit(limits: &Limits) -> Result<(), ExitError> {
    let connections_max = limits.connections_max;
    let needed = [
        connections_max,
        ops::CONNECTIONS_MAX,
        peers::accept::OPEN_FILES_MAX,
        OPEN_TABLES_MAX.into(),
        OTHER_FILES_MAX,
    ];
    let needed = needed.into_iter().fold(0, usize::saturating_add);
    let needed = u64::try_from(needed).unwrap_or(u64::MAX);
    let Rlimit { current, maximum } = getrlimit(Resource::Nofile);
    if let Some(allowed) = maximum.filter(|hard| *hard < needed) {
        let text = format!(
            "this process may have {allowed} open files, but needs {needed} for connections_max = \
             {connections_max} in [signer.limits]; lower that, or set `LimitNOFILE={needed}` in the \
             systemd unit"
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
        .map_err(|error| ExitError::io(format!("cannot open more files: {error}")))
}

/// SIGTERM and SIGINT.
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

/// Catches SIGHUP, which would end the process. `systemctl reload` must not do that.
pub(super) fn catch_hangup() -> io::Result<Signal> {
    signal(SignalKind::hangup())
}

/// Reopens the audit file at every SIGHUP, so that it can be rotated, and after a volume was mounted over
/// it.
pub(super) async fn reopen_audit(mut hangup: Signal, audit: Option<Arc<AuditFile>>) {
    let mut ticks = interval(AUDIT_INTERVAL);
    let mut last_error = None;
    loop {
        let requested = tokio::select! {
            Some(()) = hangup.recv() => true,
            _ = ticks.tick() => false,
        };
        let Some(audit) = audit.clone() else { continue };
        // The file system can hang, which must not stop the tasks that sign.
        let reopened =
            spawn_blocking(move || (requested || audit.is_hidden()).then(|| audit.reopen()));
        match reopened.await {
            Ok(Some(Ok(()))) => tracing::info!("reopened the audit file"),
            Ok(Some(Err(error))) if requested || last_error.as_ref() != Some(&error) => {
                tracing::error!(%error, "still writing to the old audit file");
                last_error = Some(error);
            }
            Ok(_) | Err(_) => {}
        }
    }
}
