//! Extends the current write-ahead log with zeros ahead of RocksDB's writes.
//!
//! RocksDB reserves blocks for a log but doesn't set its length, so every append changes the inode
//! and every fdatasync commits the file system's journal. A write within the file's length avoids
//! that.
//!
//! **Invariant:** a log is extended only after its first record is synced. A long log without a
//! readable record is therefore still evidence of damage (see [`torn`](super::torn)).
//!
//! **Invariant:** this uses `fallocate`, which can neither shorten a file nor change its data,
//! because RocksDB can write to the log or close it at any time.

use std::fs::File;
use std::path::Path;

use rustix::fs::{FallocateFlags, fallocate};

use super::wal;

/// Logs are extended to a multiple of this size, which holds several thousand entries.
const STEP: u64 = 1 << 20;

/// RocksDB doesn't announce a new log, so we look for one after this many syncs.
const SYNCS_BETWEEN_CHECKS: u8 = 15;

/// Keeps the newest log extended. This is only an optimization, so it ignores errors: some file
/// systems lack `fallocate`, and RocksDB's own writes report a full or failing disk.
#[derive(Debug, Default)]
pub(super) struct Preallocator {
    syncs_until_check: u8,
}

impl Preallocator {
    /// Calls `sync`, which must sync all logs in `dir`, and then extends the newest one if
    /// necessary.
    pub(super) fn sync_and_extend<T>(&mut self, dir: &Path, sync: impl FnOnce() -> T) -> T {
        if let Some(remaining) = self.syncs_until_check.checked_sub(1) {
            self.syncs_until_check = remaining;
            return sync();
        }
        self.syncs_until_check = SYNCS_BETWEEN_CHECKS;

        // Choose the log first, because the sync doesn't cover a log that RocksDB starts meanwhile.
        let growing = growing_log(dir);
        let synced = sync();
        if let Some(log) = growing {
            log.extend();
        }
        synced
    }
}

/// A log that has no preallocated space left.
struct GrowingLog {
    file: File,
    length: u64,
}

impl GrowingLog {
    fn extend(self) {
        let length = self.length.next_multiple_of(STEP);
        if let Err(error) = fallocate(self.file, FallocateFlags::empty(), 0, length) {
            tracing::debug!(%error, "cannot preallocate the write-ahead log");
        }
    }
}

/// Returns the newest log, unless it is empty or already extended.
fn growing_log(dir: &Path) -> Option<GrowingLog> {
    let path = wal::list(dir).ok()?.pop()?;
    let length = path.metadata().ok()?.len();
    if length.is_multiple_of(STEP) {
        return None;
    }
    let file = File::options().write(true).open(path).ok()?;
    Some(GrowingLog { file, length })
}
