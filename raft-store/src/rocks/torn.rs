//! Recovers from a write-ahead log with an unreadable tail, which a power cut can leave.
//!
//! Unsynced sectors reach the disk in any order, so a power cut can leave a hole followed by valid
//! data. RocksDB can't distinguish that from a corrupt synced record, and refuses to open. We can,
//! because the rollback guard stores the sequence number of a synced write. If everything up to
//! that write is readable, the rest dates from about the last
//! [`INTERVAL`](crate::rollback_guard::INTERVAL) before the power cut, and we discard it.
//! Otherwise, we refuse to open the database.
//!
//! A log can also end with [preallocated](super::preallocate) zeros. Lost writes look the same, so
//! the zeros are trimmed before RocksDB opens the database, and every check that detects a short
//! log still applies: the guard, [`check_gaps`], and the synced lengths in RocksDB's manifest.
//!
//! **Invariant:** the truncation is tried on a copy first, so a database that fails the check is
//! left unchanged.
//!
//! **Invariant:** only the newest log loses anything but zeros. None of its writes have been
//! flushed to a table, so what remains is a prefix of all writes in every column family.
//!
//! **Invariant:** the last sequence number is read from the logs. The number that RocksDB reports
//! can come from its manifest, which can be ahead of the logs.

use std::io;
use std::path::{Path, PathBuf};

use super::backend;
use super::wal::{self, Wal};
use crate::data_dir::layout::DATABASE_COPY;
use crate::database::backend::Database;
use crate::database::{StoreError, TornTail};
use crate::disk;
use crate::rollback_guard::RollbackGuard;

/// The size of the empty record that [`open`](super::open) writes at the start of a new log.
///
/// It consists of a fragment header (7), a sequence number (8) and a write count (4).
const FIRST_RECORD_LEN: usize = 19;

/// How the newest write-ahead log ends.
#[derive(Debug, Default)]
pub(super) struct LogEnd {
    pub(super) torn: Option<TornTail>,
    /// The sequence number of the log's last readable write, if it has any.
    pub(super) sequence: Option<u64>,
}

/// Discards the unreadable tail of the newest log, provided that everything the guard covers is
/// readable. Leaves the logs alone if the guard has no sequence number.
pub(super) fn truncate_torn_tail(
    dir: &Path,
    snapshot: &Path,
    guard: &RollbackGuard,
) -> Result<LogEnd, StoreError> {
    let copy = copy_path(dir);
    disk::remove(&copy)?;

    let logs = wal::read_all(dir)?;
    check_gaps(&logs)?;

    // Without a sequence number, nothing shows whether an unreadable tail had been synced.
    let Some(synced) = guard.synced_sequence else {
        return Ok(LogEnd::default());
    };
    let end = inspect_end(&logs, synced)?;
    let Some(torn) = &end.torn else {
        trim_zeros(&logs, dir)?;
        return Ok(end);
    };

    let result = try_truncation_on_copy(torn, &logs, dir, snapshot, guard);
    disk::remove(&copy)?;
    result?;

    trim_zeros(&logs, dir)?;
    disk::truncate(&torn.path, torn.readable_bytes)?;
    tracing::warn!(
        path = %torn.path.display(),
        readable = torn.readable_bytes,
        dropped = torn.dropped_bytes,
        synced,
        "discarded the unreadable tail of the write-ahead log, which is normal after a power cut; \
         all writes covered by the rollback guard are intact"
    );
    Ok(end)
}

/// What a starting node would make of the logs.
pub(super) struct Prediction {
    /// The sequence number of the last write that it would keep, if the logs reveal it.
    pub(super) sequence: Option<u64>,
    /// Whether it would leave unreadable records in place for RocksDB to judge.
    pub(super) keeps_damage: bool,
}

/// Judges the logs as [`truncate_torn_tail`] does, but without changing them.
pub(super) fn predict(dir: &Path, guard: &RollbackGuard) -> Result<Prediction, StoreError> {
    let logs = wal::read_all(dir)?;
    check_gaps(&logs)?;

    let end = inspect_end(&logs, guard.synced_sequence.unwrap_or_default())?;
    // Trimming the zeros at the end of an unreadable first record turns it into an incomplete one,
    // which RocksDB tolerates.
    let is_tolerated = |log: &Wal| log.ends_cleanly() || log.len_without_zeros < FIRST_RECORD_LEN;
    Ok(Prediction {
        keeps_damage: end.torn.is_none() && !logs.iter().all(is_tolerated),
        sequence: end.torn.map(|torn| torn.sequence).or(end.sequence),
    })
}

/// Removes the trailing zeros of each log from its file in `dir`, which can be a copy of the
/// database.
fn trim_zeros(logs: &[Wal], dir: &Path) -> io::Result<()> {
    for log in logs.iter().filter(|log| log.has_trailing_zeros()) {
        let path = dir.join(log.path.file_name().unwrap_or_default());
        disk::truncate(
            &path,
            u64::try_from(log.len_without_zeros).map_err(io::Error::other)?,
        )?;
    }
    Ok(())
}

/// Checks that no writes are missing between two logs. RocksDB doesn't always notice that an older
/// log has lost its end.
///
/// Intact logs have no such gap, because each start deletes the old logs before it writes a new
/// one.
fn check_gaps(logs: &[Wal]) -> Result<(), StoreError> {
    let mut expected = None;
    for [older, newer] in logs.array_windows() {
        // A log without readable records leaves `expected` as it is, so the next log must continue
        // from the one before it. If there is none, we can't rule out a gap, and report one.
        if let Some(next) = older.readable.next_sequence() {
            expected = Some(next);
        }

        if newer.readable.first_sequence.is_some() && newer.readable.first_sequence != expected {
            let end = older.readable.end;
            let length = older.file_len;
            let newer = newer.path.display();
            let reason = format!(
                "writes are missing after byte {end} of {length}: {newer} does not continue from \
                 there"
            );
            return Err(StoreError::damaged(&older.path, reason));
        }
    }
    Ok(())
}

/// Determines whether the newest log has a torn tail. Trailing zeros count as unused space only if
/// the records before them reach the guard's sequence number, `synced`.
///
/// A result without a torn tail doesn't mean that the database is intact, only that we discard
/// nothing. RocksDB still checks the logs when it opens them, and the caller then compares the
/// database with the guard. Likewise, a torn tail is only a candidate until it has passed
/// `try_truncation_on_copy`. The cases are, in order:
///
/// 1. The log ends cleanly and reaches `synced`, which is the normal case.
/// 2. Neither this log nor the previous one has a readable record. With no sequence number to
///    compare, only the file's size can show that nothing was lost.
/// 3. Truncating can't help, because nothing follows the records or an older log is damaged.
/// 4. Anything else is a torn tail. That includes zeros where synced writes should be, so that the
///    guard rejects the copy before RocksDB can replay and delete the original log.
fn inspect_end(logs: &[Wal], synced: u64) -> Result<LogEnd, StoreError> {
    let Some((newest, older)) = logs.split_last() else {
        return Ok(LogEnd::default());
    };

    let sequence = newest.readable.last_sequence;
    let not_torn = LogEnd {
        torn: None,
        sequence,
    };
    if newest.ends_cleanly() && sequence >= Some(synced) {
        return Ok(not_torn);
    }

    // If even the first record is unreadable, the last write is in the previous log.
    let previous_sequence = older.last().and_then(|log| log.readable.last_sequence);
    let dropped = newest.file_len.saturating_sub(newest.readable.end);
    let Some(last_readable) = sequence.or(previous_sequence) else {
        // A starting node syncs one empty record before anything else. A log that is no longer than
        // that record is from an interrupted start, and can't have lost any data.
        if dropped <= FIRST_RECORD_LEN {
            return Ok(not_torn);
        }
        let reason =
            "the write-ahead log is unreadable from its first record, and there is no earlier log";
        return Err(StoreError::damaged(&newest.path, reason));
    };

    // Damage to an older log isn't a torn tail, so we leave it for RocksDB to judge.
    let older_logs_are_intact = older.iter().all(Wal::ends_cleanly);
    if dropped == 0 || !older_logs_are_intact {
        return Ok(not_torn);
    }

    let torn = TornTail {
        path: newest.path.clone(),
        readable_bytes: u64::try_from(newest.readable.end).map_err(io::Error::other)?,
        dropped_bytes: u64::try_from(dropped).map_err(io::Error::other)?,
        sequence: last_readable,
    };
    Ok(LogEnd {
        torn: Some(torn),
        sequence,
    })
}

/// Discards the torn tail in a copy of the database, and checks the result against the guard. The
/// caller must remove the copy.
fn try_truncation_on_copy(
    torn: &TornTail,
    logs: &[Wal],
    dir: &Path,
    snapshot: &Path,
    guard: &RollbackGuard,
) -> Result<(), StoreError> {
    let copy = copy_path(dir);
    disk::copy_files(dir, &copy)?;
    trim_zeros(logs, &copy)?;
    let name = torn.path.file_name().unwrap_or_default();
    disk::truncate(&copy.join(name), torn.readable_bytes)?;

    let (database, mut inventory) =
        backend::load(&copy, snapshot).map_err(|error| error.with_path(&copy, dir))?;
    inventory.sequence = Some(torn.sequence);
    let database: &dyn Database = &database;
    let committed = match guard.committed {
        Some(committed) => database.log_id_at(committed.index)?,
        None => None,
    };

    guard
        .check(&inventory.extent(), committed)
        .map_err(|error| {
            let length = torn.readable_bytes.saturating_add(torn.dropped_bytes);
            let reason = format!(
                "the write-ahead log is unreadable from byte {} of {length}, and synced data was \
                 lost: {error}",
                torn.readable_bytes
            );
            StoreError::damaged(&torn.path, reason)
        })
}

/// Returns the path of the temporary copy. One left over from a crash is deleted unread.
fn copy_path(dir: &Path) -> PathBuf {
    dir.with_file_name(DATABASE_COPY)
}
