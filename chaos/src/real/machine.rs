//! A machine of the cluster: a `quorate node` process, its disk and its audit file.

use std::fs::{self, File, OpenOptions};
use std::io::{self, Read as _, Seek as _, SeekFrom};
use std::path::{Path, PathBuf};

use cli::dev::deadline::wait_for;
use cli::dev::process::NodeProcess;
use lossyfs::{Control, Mount};
use raft_store::disk;
use rustix::process::Signal;
use tokio::time::Duration;

use super::error::ScenarioError;

pub(crate) const NODES: [u64; 3] = [1, 2, 3];

/// The file system of a data directory.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(crate) enum DiskKind {
    /// A lossyfs mount, which can lose unsynced writes, including directory entries.
    Lossy,
    /// The host's own file system.
    Plain,
}

/// A view of one node and its lossy disk, if it has one, for injecting faults.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Machine<'a> {
    process: &'a NodeProcess,
    disk: Option<&'a Mount>,
}

/// The name of the audit file. It is not on the lossy disk, so that a power cut keeps it.
pub(super) const AUDIT_FILE: &str = "audit.jsonl";

/// How long a thread may stay in the kernel after SIGSTOP, for example in an fsync.
const PAUSE_TIMEOUT: Duration = Duration::from_secs(30);

impl<'a> Machine<'a> {
    pub(super) const fn new(process: &'a NodeProcess, disk: Option<&'a Mount>) -> Self {
        Self { process, disk }
    }

    pub(crate) const fn id(&self) -> u64 {
        self.process.id()
    }

    pub(crate) const fn process(&self) -> &'a NodeProcess {
        self.process
    }

    /// Returns the directory that contains the configuration, log, audit file and data directory.
    pub(crate) fn directory(&self) -> &'a Path {
        &self.process.dir
    }

    pub(crate) fn audit(&self) -> PathBuf {
        self.process.dir.join(AUDIT_FILE)
    }

    pub(crate) fn disk(&self) -> Result<Control, ScenarioError> {
        let disk = self.disk.map(Mount::control);
        disk.ok_or_else(|| self.disk_error("this scenario doesn't use lossy disks"))
    }

    /// Sends SIGSTOP, and waits until every thread has left the kernel and stopped.
    pub(crate) async fn pause(&self) -> Result<(), ScenarioError> {
        self.process.signal(Signal::STOP)?;

        let threads = format!("/proc/{}/task", self.process.pid().unwrap_or_default());
        let check = || async {
            for thread in fs::read_dir(&threads).map_err(|error| error.to_string())? {
                let stat = thread
                    .and_then(|thread| fs::read_to_string(thread.path().join("stat")))
                    .map_err(|error| error.to_string())?;

                // The state follows the name, which is in parentheses and may contain anything.
                let rest = stat.rsplit(')').next().unwrap_or_default();
                match rest.split_whitespace().next() {
                    Some("T") => {}
                    other => return Err(format!("a thread has state {other:?}")),
                }
            }
            Ok(())
        };
        Ok(wait_for("a process to stop", PAUSE_TIMEOUT, check).await?)
    }

    pub(crate) fn resume(&self) -> Result<(), ScenarioError> {
        Ok(self.process.signal(Signal::CONT)?)
    }

    /// Waits until a power cut has frozen its disk.
    pub(crate) async fn wait_for_power_cut(
        &self,
        fault: &str,
        limit: Duration,
    ) -> Result<(), ScenarioError> {
        let control = self.disk()?;
        let check = || async {
            let stats = control.stats();
            if stats.is_cut {
                return Ok(());
            }
            Err(format!(
                "the disk still has power after {} fsyncs",
                stats.fsyncs
            ))
        };

        wait_for("the power cut", limit, check)
            .await
            .map_err(|error| ScenarioError::no_effect(fault, error))
    }

    pub(crate) fn disk_error(&self, what: impl Into<String>) -> ScenarioError {
        ScenarioError::Disk {
            node: self.id(),
            what: what.into(),
        }
    }
}

/// Mounts an empty lossy disk.
pub(super) fn mount(node: u64, at: &Path) -> Result<Mount, ScenarioError> {
    disk::create_dir(at).map_err(ScenarioError::file(at))?;
    Mount::start(at, lossyfs::Options::strict()).map_err(|error| ScenarioError::Disk {
        node,
        what: error.to_string(),
    })
}

/// Removes an audit file's incomplete last line. That is safe, because the process was killed
/// before it acted on the line.
pub(super) fn trim_incomplete_line(file: &Path) -> Result<(), ScenarioError> {
    let opened = OpenOptions::new().read(true).write(true).open(file);
    let mut audit = match opened {
        Ok(audit) => audit,
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(()),
        Err(error) => return Err(ScenarioError::file(file)(error)),
    };
    truncate_after_last_newline(&mut audit).map_err(ScenarioError::file(file))
}

fn truncate_after_last_newline(file: &mut File) -> io::Result<()> {
    let length = file.metadata()?.len();
    let mut tail = Vec::new();
    file.seek(SeekFrom::Start(length.saturating_sub(LINE_BYTES_MAX)))?;
    file.read_to_end(&mut tail)?;

    let torn = tail.iter().rev().take_while(|byte| **byte != b'\n').count();
    file.set_len(length.saturating_sub(u64::try_from(torn).unwrap_or(u64::MAX)))
}

/// The maximum length of a line in an audit file. Messages are short here.
const LINE_BYTES_MAX: u64 = 1 << 16;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_incomplete_last_line_is_removed() {
        let directory = tempfile::tempdir().unwrap();
        let file = directory.path().join(AUDIT_FILE);
        trim_incomplete_line(&file).unwrap(); // A missing file is not an error.

        for (written, expected) in [
            ("", ""),
            ("one\n", "one\n"),
            ("one\ntw", "one\n"),
            ("on", ""),
        ] {
            disk::write_atomically(&file, &[written.as_bytes()]).unwrap();
            trim_incomplete_line(&file).unwrap();
            assert_eq!(fs::read_to_string(&file).unwrap(), expected);
        }
    }
}
