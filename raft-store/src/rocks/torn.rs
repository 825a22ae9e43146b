//! Handles a write-ahead log with an unreadable end, which a power cut can leave.
//!
//! Any part of the unsynced data may survive: one sector is lost and a later one is not. RocksDB
//! cannot tell that from a damaged synced record, and refuses to open. The rollback guard has the
//! number of a synced write. If all writes up to that one are readable, the rest was written at
//! most [`INTERVAL`](crate::rollback_guard::INTERVAL) before the power cut, and is dropped.
//! Otherwise the database is refused.
//!
//! A log can also end with [preallocated](super::preallocate) zeros. Lost writes look the same, so the
//! zeros are trimmed before RocksDB opens the database, and every check that detects a short log
//! still applies: the guard, [`check_gaps`], and the synced lengths in RocksDB's manifest.
//!
//! **Invariant:** the check works on a copy. A database that it refuses is not changed.
//!
//! **Invariant:** only the newest log loses more than zeros. No table has anything of it, so the rest
//! is a prefix of all writes, in every column family.
//!
//! **Invariant:** the last write is read from the logs. RocksDB's own number may come from the
//! manifest, which may be ahead of the logs.

use std::io;
use std::path::{Path, PathBuf};

use super::wal::{self, Wal};
use crate::database::{StoreError, TornTail, check};
use crate::disk;
use crate::rollback_guard::RollbackGuard;

/// The size of the empty record at the start of each log, see [`open`](super::open).
const FIRST_RECORD_LEN: usize = 19;

/// The content of all write-ahead logs.
#[derive(Debug, Default)]
pub(super) struct LogEnd {
    /// The newest log, if its end is unreadable.
    pub(super) torn: Option<TornTail>,
    /// The number of the last write in the newest log, if it has one.
    pub(super) written: Option<u64>,
}

/// Cuts off the unreadable end of the newest log, if everything up to the guard is readable.
/// Nothing is cut if the guard has no number of a write.
pub(super) fn truncate_torn_tail(
    dir: &Path,
    snapshot: &Path,
    guard: &RollbackGuard,
) -> Result<LogEnd, StoreError> {
    let copy = copy_path(dir);
    disk::remove(&copy)?;
    let logs = wal::read_all(dir)?;
    check_gaps(&logs)?;
    let Some(synced) = guard.synced else {
        return Ok(LogEnd::default());
    };
    let end = inspect_end(&logs, synced)?;
    let Some(torn) = &end.torn else {
        trim_zeros(&logs, dir)?;
        return Ok(end);
    };
    let result = torn.check(&logs, dir, &copy, snapshot, guard);
    disk::remove(&copy)?;
    result?;
    trim_zeros(&logs, dir)?;
    disk::truncate(&torn.path, torn.readable)?;
    tracing::warn!(
        path = %torn.path.display(),
        readable = torn.readable,
        dropped = torn.dropped,
        synced,
        "dropped the unreadable end of the write-ahead log, as expected after a power cut; \
         every write up to the rollback guard is there"
    );
    Ok(end)
}

/// Removes the trailing zeros of each log from its file in `dir`, which can be a copy of the database.
fn trim_zeros(logs: &[Wal], dir: &Path) -> io::Result<()> {
    for log in logs.iter().filter(|log| log.used < log.length) {
        let path = dir.join(log.path.file_name().unwrap_or_default());
        disk::truncate(&path, u64::try_from(log.used).map_err(io::Error::other)?)?;
    }
    Ok(())
}

/// Checks that no writes are missing between two logs. RocksDB starts a new log before it syncs the
/// old one, so a power cut may lose the end of the old one. RocksDB does not notice that.
///
/// Intact logs have no such gap, because each start deletes the old logs before it writes a new
/// one.
fn check_gaps(logs: &[Wal]) -> Result<(), StoreError> {
    let mut next = None;
    for pair in logs.windows(2) {
        let [older, newer] = pair else { continue };
        let last = older.readable.last;
        next = last.and_then(|last| last.checked_add(1)).or(next);
        if newer.readable.first.is_some() && newer.readable.first != next {
            let (end, length) = (older.readable.end, older.length);
            let newer = newer.path.display();
            let reason = format!(
                "writes are missing after byte {end} of {length}: {newer} starts with a later one"
            );
            return Err(StoreError::damaged(&older.path, reason));
        }
    }
    Ok(())
}

/// Returns the content of the logs, and whether the newest one has an unreadable end. Zeros count
/// as unused space only if the records before them include write number `synced`.
fn inspect_end(logs: &[Wal], synced: u64) -> Result<LogEnd, StoreError> {
    let Some((newest, older)) = logs.split_last() else {
        return Ok(LogEnd::default());
    };
    let written = newest.readable.last;
    if newest.used == newest.readable.end && written >= Some(synced) {
        return Ok(LogEnd {
            torn: None,
            written,
        });
    }

    // If it is unreadable from its first record on, the last write is in the log before it.
    let whole = older.iter().all(|log| log.readable.end == log.used);
    let before = older.last().and_then(|log| log.readable.last);
    let dropped = newest.length.saturating_sub(newest.readable.end);
    let torn = match written.or(before) {
        Some(written) if dropped > 0 && whole => Some(TornTail {
            path: newest.path.clone(),
            readable: u64::try_from(newest.readable.end).map_err(io::Error::other)?,
            dropped: u64::try_from(dropped).map_err(io::Error::other)?,
            written,
        }),
        // Each start writes one synced record before the guard. A shorter log is from a start that
        // ended before that, and has nothing that counts.
        None if dropped > FIRST_RECORD_LEN => {
            let reason = "it is unreadable from its first record on, and there is no log before it";
            return Err(StoreError::damaged(&newest.path, reason));
        }
        Some(_) | None => None,
    };
    Ok(LogEnd { torn, written })
}

impl TornTail {
    /// Cuts the log in a copy of the database, opens that, and compares it with the guard.
    fn check(
        &self,
        logs: &[Wal],
        dir: &Path,
        copy: &Path,
        snapshot: &Path,
        guard: &RollbackGuard,
    ) -> Result<(), StoreError> {
        disk::copy_files(dir, copy)?;
        trim_zeros(logs, copy)?;
        let name = self.path.file_name().unwrap_or_default();
        disk::truncate(&copy.join(name), self.readable)?;
        let (database, mut found) =
            super::load(copy, snapshot).map_err(|error| error.with_path(copy, dir))?;
        found.written = Some(self.written);
        let committed = match guard.committed {
            Some(committed) => check::id_at(&database, committed.index)?,
            None => None,
        };
        guard.check(&found.extent(), committed).map_err(|error| {
            let length = self.readable.saturating_add(self.dropped);
            let reason = format!(
                "it is unreadable from byte {} of {length} on; without the rest, {error}",
                self.readable
            );
            StoreError::damaged(&self.path, reason)
        })
    }
}

/// Returns the path of the copy. A power cut may leave one, which is never read.
fn copy_path(dir: &Path) -> PathBuf {
    let mut name = dir.file_name().unwrap_or_default().to_os_string();
    name.push(".checked");
    dir.with_file_name(name)
}
