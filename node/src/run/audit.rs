//! The audit file, which records this node's decisions as JSON lines (R46).
//!
//! Each event is written immediately with a single `write(2)`, so a signature's line exists before
//! the signature is released. Lines aren't fsynced: they survive a crash, but a power failure can
//! lose the latest ones. The replicated log still contains those decisions.
//!
//! **Invariant:** the audit file never affects a decision. A failed write is counted and logged,
//! but neither blocks nor allows a signature. If a write hangs, this node counts as stuck and
//! another one takes over as leader.

#[cfg(test)]
mod tests;

use std::fs::{File, OpenOptions};
use std::io::{self, Write as _};
use std::os::unix::fs::OpenOptionsExt as _;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use prometheus_client::metrics::counter::Counter;
use raft_store::audit::{AuditEvent, AuditSink};
use raft_store::data_dir::{FileId, file_id};
use raft_store::runtime::run_blocking;
use rules::NodeId;
use rustix::fs::{Access, access};
use rustix::time::{ClockId, clock_gettime};
use serde::Serialize;
use tokio::signal::unix::Signal;
use tokio::time::interval;
use tracing_subscriber::fmt::format::Writer;
use tracing_subscriber::fmt::time::{FormatTime as _, SystemTime};

use crate::exit::{Exit, ExitError};
use crate::tasks::unblock;

/// How often to check that the path still refers to the open file.
const CHECK_INTERVAL: Duration = Duration::from_secs(5);

#[derive(Debug)]
pub struct AuditFile {
    path: PathBuf,
    appender: Mutex<Appender>,
    lost: Counter,
}

/// The format of a line, which the chaos checker also parses.
#[derive(Serialize)]
struct Line<'a> {
    /// Microseconds on `CLOCK_MONOTONIC`.
    at_us: u64,
    node: NodeId,
    #[serde(flatten)]
    event: AuditEvent<'a>,
    /// The wall-clock time in UTC, for human readers. It can jump backward.
    time: String,
}

#[derive(Debug)]
struct Appender {
    file: File,
    /// The last line is incomplete, so the next one must start with a line feed.
    torn: bool,
    /// The last write failed, so further failures aren't logged.
    failing: bool,
}

impl AuditFile {
    /// Opens the file for appending. A new file can be read by this user only.
    pub fn open(path: &Path) -> Result<Self, ExitError> {
        Ok(Self {
            path: path.to_owned(),
            appender: Mutex::new(Appender {
                file: append_to(path)?,
                torn: false,
                failing: false,
            }),
            lost: Counter::default(),
        })
    }

    /// Checks that [`Self::open`] would succeed. This doesn't create the file, because the caller
    /// may be running as a different user than the node.
    pub fn check(path: &Path) -> Result<(), ExitError> {
        let writable = if path.exists() {
            OpenOptions::new().append(true).open(path).map(drop)
        } else {
            let dir = path
                .parent()
                .filter(|dir| !dir.as_os_str().is_empty())
                .unwrap_or_else(|| Path::new("."));
            access(dir, Access::WRITE_OK | Access::EXEC_OK).map_err(io::Error::from)
        };
        writable.map_err(|error| cannot_write(path, &error))
    }

    /// Opens the file again after it was moved. If that fails, the old file stays in use.
    pub fn reopen(&self) -> Result<(), ExitError> {
        let file = append_to(&self.path)?;
        let mut appender = self.appender.lock();
        appender.file = file;
        appender.torn = false;
        Ok(())
    }

    /// Returns whether the open file was moved or deleted, or a volume was mounted over it.
    pub fn is_detached(&self) -> bool {
        // Signatures wait for this lock, so release it before a `stat` that could hang.
        let file = self.appender.lock().file.try_clone();
        let open_id = file.and_then(|file| file.metadata()).ok().map(FileId::from);
        file_id(&self.path) != open_id
    }

    /// Returns the number of lines that could not be written.
    pub const fn lost_lines(&self) -> &Counter {
        &self.lost
    }

    fn write_line(&self, node: NodeId, event: AuditEvent<'_>) {
        // Read the clock under the lock, so that the lines are in timestamp order.
        let mut appender = self.appender.lock();
        let mut time = String::new();
        // The wall-clock time is only informational, so a line is still useful without it.
        SystemTime.format_time(&mut Writer::new(&mut time)).ok();
        let line = Line {
            at_us: monotonic_us(),
            node,
            event,
            time,
        };

        let written = serde_json::to_string(&line)
            .map_err(io::Error::other)
            .and_then(|text| appender.write(text + "\n"));
        match written {
            Ok(()) => appender.failing = false,
            Err(error) => {
                self.lost.inc();
                if !appender.failing {
                    let path = self.path.display();
                    tracing::error!(
                        %path,
                        %error,
                        "cannot write to the audit file; signing continues"
                    );
                }
                appender.failing = true;
            }
        }
    }
}

impl AuditSink for AuditFile {
    fn emit(&self, node: NodeId, event: AuditEvent<'_>) {
        // If the write hangs, the other tasks must keep running so that this node can step down.
        run_blocking(|| self.write_line(node, event));
    }
}

impl Appender {
    fn write(&mut self, mut text: String) -> io::Result<()> {
        if self.torn {
            text.insert(0, '\n');
        }

        loop {
            match self.file.write(text.as_bytes()) {
                Ok(written) if written == text.len() => {
                    self.torn = false;
                    return Ok(());
                }
                Ok(written) => {
                    self.torn |= written > 0;
                    return Err(io::Error::other("only part of the line was written"));
                }
                Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
                Err(error) => return Err(error),
            }
        }
    }
}

/// Reopens the audit file on SIGHUP, for log rotation, and whenever its path stops referring to the
/// open file. Runs until aborted.
pub(super) async fn reopen_audit(mut hangup: Signal, audit: Option<Arc<AuditFile>>) {
    let mut ticks = interval(CHECK_INTERVAL);
    let mut last_error: Option<ExitError> = None;
    loop {
        let requested = tokio::select! {
            Some(()) = hangup.recv() => true,
            _ = ticks.tick() => false,
        };
        let Some(audit) = audit.clone() else { continue };

        // The file system can hang, which must not stop the tasks that sign.
        let reopened = unblock(move || {
            if requested || audit.is_detached() {
                Some(audit.reopen())
            } else {
                None
            }
        });
        let result = reopened.await;

        match &result {
            Some(Ok(())) => tracing::info!("reopened the audit file"),
            Some(Err(error)) if requested || last_error.as_ref() != Some(error) => {
                tracing::error!(%error, "cannot reopen the audit file; still using the old one");
            }
            Some(Err(_)) | None => {}
        }
        last_error = result.and_then(Result::err);
    }
}

fn append_to(path: &Path) -> Result<File, ExitError> {
    OpenOptions::new()
        .append(true)
        .create(true)
        .mode(0o600)
        .open(path)
        .map_err(|error| cannot_write(path, &error))
}

fn cannot_write(path: &Path, error: &io::Error) -> ExitError {
    let text = format!(
        "audit_file: cannot write {}: {error}; change the permissions, use another file, or remove \
         the line",
        path.display()
    );
    ExitError::new(Exit::Config, text)
}

/// Returns `CLOCK_MONOTONIC` in microseconds. Unlike an `Instant`, it can be compared across
/// processes.
#[must_use]
pub fn monotonic_us() -> u64 {
    let now = clock_gettime(ClockId::Monotonic);
    let seconds = u64::try_from(now.tv_sec).unwrap_or(0);
    let nanos = u64::try_from(now.tv_nsec).unwrap_or(0);
    seconds
        .saturating_mul(1_000_000)
        .saturating_add(nanos / 1_000)
}
