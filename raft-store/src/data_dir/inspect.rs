//! Runs the startup checks on a data directory without locking it or writing to it, to find out
//! whether its node would start.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::{fs, io};

use rustix::io::Errno;
use zeroize::Zeroizing;

use super::guard_check::check_guard;
use super::layout::{BOOT, DATABASE, GUARD, IDENTITY, SNAPSHOT};
use super::stored_node::StoredNode;
use super::{DataDir, DataDirError, directory, legacy};
use crate::database::StoreError;
use crate::state_machine::StateMachine;
use crate::{disk, rocks};

/// How many times to start over because RocksDB replaced files during the inspection.
const ATTEMPTS_MAX: usize = 10;

impl DataDir {
    /// Returns the error that a node would meet if it started from the directory at `path`.
    pub fn inspect(path: &Path, mirror: Option<&Path>) -> Result<(), DataDirError> {
        if !path.is_dir() {
            return Err(DataDirError::Empty(path.to_owned()));
        }
        if legacy::needs_conversion(path) {
            return Err(inconclusive(path, "they are from a pre-release build"));
        }

        // A flush or compaction deletes files that we may be about to read, so an error counts only
        // if there was none.
        for _ in 0..ATTEMPTS_MAX {
            let files_before = database_files(path);
            let result = run_startup_checks(path, mirror);
            if let Err(DataDirError::Io(_)) = result {
                check_sectors(path)?;
            }
            if result.is_ok() || database_files(path) == files_before {
                return result;
            }
        }
        Err(inconclusive(path, "they keep changing"))
    }

    /// Inspects this open directory as it is on the disk, rather than in the page cache.
    ///
    /// The guard's mirror is left out, because its volume could hang. Each update of the mirror
    /// compares its contents anyway, and replaces it if it is damaged.
    pub fn inspect_disk(&self) -> Result<(), DataDirError> {
        disk::evict_from_cache(self.path());
        disk::evict_from_cache(&self.path().join(DATABASE));
        Self::inspect(self.path(), None)
    }
}

fn run_startup_checks(path: &Path, mirror: Option<&Path>) -> Result<(), DataDirError> {
    directory::check_initialized(path)?;

    // Read the guard before the database, so that a running node can't move it past what we see.
    let read = |name| directory::read_unsynced(&path.join(name));
    let guard = StoredNode::read(path, mirror, read)?.guard;
    let log = rocks::open_read_only(&path.join(DATABASE), &path.join(SNAPSHOT), &guard)?;
    check_guard(&log, &guard)?;

    StateMachine::open(log).map_err(|error| StoreError::from_read(path, error))?;
    Ok(())
}

/// Tells a bad sector from an error that the operator can fix, such as a wrong file mode. This
/// reads the files again, because RocksDB reports both only as text.
fn check_sectors(path: &Path) -> Result<(), DataDirError> {
    let small_files = [IDENTITY, BOOT, GUARD, SNAPSHOT].map(|name| path.join(name));
    for file in small_files.into_iter().chain(database_files(path)) {
        if disk::has_content(&file)
            && let Err(error) = fs::read(&file).map(Zeroizing::new)
            && let Some(Errno::IO | Errno::UCLEAN | Errno::BADMSG) = Errno::from_io_error(&error)
        {
            return Err(DataDirError::damaged(&file, error));
        }
    }
    Ok(())
}

fn database_files(path: &Path) -> BTreeSet<PathBuf> {
    let entries = fs::read_dir(path.join(DATABASE)).into_iter().flatten();
    entries.flatten().map(|entry| entry.path()).collect()
}

fn inconclusive(path: &Path, reason: &str) -> DataDirError {
    io::Error::other(format!(
        "cannot check the files in {}, because {reason}",
        path.display()
    ))
    .into()
}
