//! The audit file: every decision of this node and what led to it, as one line of JSON each (R46).
//!
//! Each line is written with one `write(2)` when the event happens, so that of a signature exists before
//! the signature is released. Lines are not fsynced. They survive the process, but after a power cut the
//! newest ones may be missing; the replicated log still has those decisions.
//!
//! **Invariant:** the file decides nothing. If a line cannot be written, it is counted and logged, and
//! neither blocks nor allows a signature. If a write hangs, this node is stuck, and another one leads.

#[cfg(test)]
mod tests;

use std::fs::{File, OpenOptions};
use std::io::{self, Write as _};
use std::os::unix::fs::{MetadataExt as _, OpenOptionsExt as _};
use std::path::{Path, PathBuf};

use parking_lot::Mutex;
use prometheus_client::metrics::counter::Counter;
use raft_store::audit::{AuditEvent, AuditSink};
use raft_store::data_dir::file_id;
use raft_store::state_machine::run_blocking;
use rustix::fs::{Access, access};
use rustix::time::{ClockId, clock_gettime};
use serde::Serialize;
use tracing_subscriber::fmt::format::Writer;
use tracing_subscriber::fmt::time::{FormatTime as _, SystemTime};

use crate::exit::{Exit, ExitError};

/// An open audit file.
#[derive(Debug)]
pub struct AuditFile {
    path: PathBuf,
    appender: Mutex<Appender>,
    lost: Counter,
}

/// A line. The checker of the fault tests reads the same format.
#[derive(Serialize)]
struct Line<'a> {
    /// Microseconds on `CLOCK_MONOTONIC`.
    at_us: u64,
    node: u64,
    #[serde(flatten)]
    event: AuditEvent<'a>,
    /// The time of day in UTC, for people. It may step back.
    time: String,
}

/// Where the next line goes.
#[derive(Debug)]
struct Appender {
    file: File,
    /// The last line is incomplete, so the next one must start with a line feed.
    torn: bool,
    /// Writing fails, and that has been logged.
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

    /// Checks that [`Self::open`] would succeed. Creates no file, because the configuration may be checked
    /// by another user than that of the node.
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
        (appender.file, appender.torn) = (file, false);
        Ok(())
    }

    /// Returns whether the open file was moved or deleted, or a volume was mounted over it.
    pub fn is_hidden(&self) -> bool {
        // Without the lock, because signatures wait for that.
        let open = self.appender.lock().file.try_clone();
        let open = open.and_then(|file| file.metadata()).ok();
        let open = open.map(|file| (file.dev(), file.ino()));
        file_id(&self.path) != open
    }

    /// Returns the number of lines that could not be written.
    pub const fn lost(&self) -> &Counter {
        &self.lost
    }
}

impl AuditSink for AuditFile {
    fn emit(&self, node: u64, event: AuditEvent<'_>) {
        // If the file hangs, the other tasks must continue, so that this node gives way.
        run_blocking(|| self.write_line(node, event));
    }
}

impl AuditFile {
    fn write_line(&self, node: u64, event: AuditEvent<'_>) {
        // The time is read while the file is locked, so that lines are in the order of their times.
        let mut appender = self.appender.lock();
        let mut time = String::new();
        // Only people read the time of day, so it may be missing.
        SystemTime.format_time(&mut Writer::new(&mut time)).ok();
        let line = Line {
            at_us: monotonic_us(),
            node,
            event,
            time,
        };
        let text = serde_json::to_string(&line).map_err(io::Error::other);
        let written = text.and_then(|text| appender.write(text + "\n"));
        match written {
            Ok(()) => appender.failing = false,
            Err(error) => {
                self.lost.inc();
                if !std::mem::replace(&mut appender.failing, true) {
                    let path = self.path.display();
                    tracing::error!(%path, %error, "cannot write to the audit file; signing continues");
                }
            }
        }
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
                    return Err(io::Error::other("a line was written incompletely"));
                }
                Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
                Err(error) => return Err(error),
            }
        }
    }
}

fn append_to(path: &Path) -> Result<File, ExitError> {
    let mut options = OpenOptions::new();
    let file = options.append(true).create(true).mode(0o600).open(path);
    file.map_err(|error| cannot_write(path, &error))
}

fn cannot_write(path: &Path, error: &io::Error) -> ExitError {
    let text = format!(
        "audit_file: cannot write {}: {error}; change the permissions, use another file, or remove \
         the line",
        path.display()
    );
    ExitError::new(Exit::Config, text)
}

/// Returns the microseconds of `CLOCK_MONOTONIC`, which never goes back and is the same for all processes.
#[must_use]
pub fn monotonic_us() -> u64 {
    let now = clock_gettime(ClockId::Monotonic);
    let seconds = u64::try_from(now.tv_sec).unwrap_or(0);
    let nanos = u64::try_from(now.tv_nsec).unwrap_or(0);
    seconds
        .saturating_mul(1_000_000)
        .saturating_add(nanos / 1_000)
}
