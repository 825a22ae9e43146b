//! Copies, empties and swaps data directories, and runs a second node on a copy.

use std::fs;
use std::io;
use std::path::{Path, PathBuf};
use std::process::ExitStatus;
use std::time::Duration;

use cli::dev::ports::Ports;
use cli::dev::process::NodeProcess;
use raft_store::disk;

use super::config::{self, Settings};
use super::error::ScenarioError;
use super::machine::Machine;

/// Copies a directory. Skips sockets, because they belong to the process that created them.
pub(crate) fn copy(from: &Path, to: &Path) -> Result<(), ScenarioError> {
    disk::create_dir(to).map_err(ScenarioError::file(to))?;
    for entry in entries(from)? {
        let source = entry.path();
        let target = to.join(entry.file_name());
        let kind = entry.file_type().map_err(ScenarioError::file(&source))?;
        if kind.is_dir() {
            copy(&source, &target)?;
        } else if kind.is_file() {
            fs::copy(&source, &target).map_err(ScenarioError::file(&source))?;
        }
    }
    Ok(())
}

/// Empties a directory. Returns the number of removed files.
pub(crate) fn clear(directory: &Path) -> Result<usize, ScenarioError> {
    let count = files(directory)?.len();
    for entry in entries(directory)? {
        let path = entry.path();
        let kind = entry.file_type().map_err(ScenarioError::file(&path))?;
        let removed = if kind.is_dir() {
            fs::remove_dir_all(&path)
        } else {
            fs::remove_file(&path)
        };
        removed.map_err(ScenarioError::file(&path))?;
    }
    Ok(count)
}

/// Replaces the contents of a directory with a copy.
pub(crate) fn restore(copied: &Path, directory: &Path) -> Result<(), ScenarioError> {
    clear(directory)?;
    copy(copied, directory)
}

/// Restores the identity file, where a node records that its peers rejected its data directory. The
/// peers then have to detect the problem again.
pub(crate) fn forget_rejection(copied: &Path, data_dir: &Path) -> Result<(), ScenarioError> {
    let from = copied.join("identity");
    let to = data_dir.join("identity");
    fs::copy(&from, &to).map_err(ScenarioError::file(&to))?;
    Ok(())
}

/// Exchanges two directories atomically.
pub(crate) fn swap(one: &Path, other: &Path) -> Result<(), ScenarioError> {
    let exchanged = rustix::fs::renameat_with(
        rustix::fs::CWD,
        one,
        rustix::fs::CWD,
        other,
        rustix::fs::RenameFlags::EXCHANGE,
    );
    exchanged.map_err(|error| ScenarioError::file(one)(io::Error::from(error)))
}

/// Returns all files in a directory and its subdirectories, sorted by path.
pub(crate) fn files(directory: &Path) -> Result<Vec<PathBuf>, ScenarioError> {
    let mut found = Vec::new();
    for entry in entries(directory)? {
        let path = entry.path();
        let kind = entry.file_type().map_err(ScenarioError::file(&path))?;
        if kind.is_dir() {
            found.extend(files(&path)?);
        } else if kind.is_file() {
            found.push(path);
        }
    }

    found.sort();
    Ok(found)
}

fn entries(directory: &Path) -> Result<Vec<fs::DirEntry>, ScenarioError> {
    let entries = fs::read_dir(directory).and_then(Iterator::collect);
    entries.map_err(ScenarioError::file(directory))
}

/// A second node on a copy of a data directory, with its own ports. Dropping it kills its process.
#[derive(Debug)]
pub(crate) struct ClonedNode {
    process: NodeProcess,
    directory: PathBuf,
}

impl ClonedNode {
    /// Sets up a clone of `machine` in `directory` from a copy of `data`, without starting it.
    pub(crate) fn new(
        machine: Machine<'_>,
        data: &Path,
        directory: &Path,
        program: &Path,
    ) -> Result<Self, ScenarioError> {
        let free = Ports::plan(0, 1)?;
        let ports = free.first().copied();
        let ports = ports.ok_or_else(|| ScenarioError::step("no free ports"))?;

        disk::create_dir(directory).map_err(ScenarioError::file(directory))?;
        let process = NodeProcess::new(machine.id(), program, directory.to_owned(), ports);
        config::write(&process, &Settings::default())?;
        copy(data, &process.data_dir())?;

        Ok(Self {
            process,
            directory: directory.to_owned(),
        })
    }

    pub(crate) fn data_dir(&self) -> PathBuf {
        self.process.data_dir()
    }

    pub(crate) fn audit(&self) -> PathBuf {
        self.directory.join("audit.jsonl")
    }

    pub(crate) const fn process_mut(&mut self) -> &mut NodeProcess {
        &mut self.process
    }

    /// Starts the node and waits until it exits.
    pub(crate) async fn run(&mut self, limit: Duration) -> Result<ExitStatus, ScenarioError> {
        self.process.start()?;
        Ok(self.process.wait_for_exit(limit).await?)
    }

    pub(crate) fn last_log_line(&self) -> String {
        last_log_line(&self.process.log())
    }
}

/// Returns the last line of a log, shortened for use in a proof.
pub(crate) fn last_log_line(log: &Path) -> String {
    let text = fs::read_to_string(log).unwrap_or_default();
    let last = text.lines().rev().find(|line| !line.trim().is_empty());
    last.unwrap_or_default()
        .chars()
        .take(LOG_LINE_CHARS_MAX)
        .collect()
}

const LOG_LINE_CHARS_MAX: usize = 240;

#[cfg(test)]
mod tests {
    use super::*;

    fn directory() -> tempfile::TempDir {
        let directory = tempfile::tempdir().unwrap();
        disk::create_dir(&directory.path().join("db")).unwrap();
        for (name, text) in [("identity", "me"), ("db/1.log", "one")] {
            disk::write_atomically(&directory.path().join(name), &[text.as_bytes()]).unwrap();
        }
        directory
    }

    #[test]
    fn copy_clear_and_restore_include_subdirectories() {
        let directory = directory();
        let other = tempfile::tempdir().unwrap();
        let copied = other.path().join("copy");

        copy(directory.path(), &copied).unwrap();
        let names = ["db/1.log", "identity"].map(|name| copied.join(name));
        assert_eq!(files(&copied).unwrap(), names);
        assert_eq!(fs::read_to_string(&names[0]).unwrap(), "one");

        assert_eq!(clear(directory.path()).unwrap(), 2);
        assert!(files(directory.path()).unwrap().is_empty());

        restore(&copied, directory.path()).unwrap();
        assert_eq!(files(directory.path()).unwrap().len(), 2);
    }

    #[test]
    fn swapped_directories_have_each_others_files() {
        let parent = tempfile::tempdir().unwrap();
        let [one, other] = ["one", "other"].map(|name| parent.path().join(name));
        copy(directory().path(), &one).unwrap();
        disk::create_dir(&other).unwrap();

        swap(&one, &other).unwrap();

        assert!(files(&one).unwrap().is_empty());
        assert_eq!(files(&other).unwrap().len(), 2);
    }
}
