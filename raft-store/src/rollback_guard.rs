//! The rollback guard: a small file that shows whether the database went back in time.
//!
//! RocksDB cannot tell a write-ahead log that lost its end from one that was never longer. So the
//! node refuses a database that has less than the guard. The guard is written every [`INTERVAL`],
//! and requests do not wait for it. A loss of newer data is not noticed.

use std::io;
use std::path::Path;
use std::time::Duration;

use rules::member::Fingerprint;
use serde::{Deserialize, Serialize};

use crate::codec::{self, as_form};
use crate::database::DurableExtent;
use crate::disk;
use crate::types::{LogId, Vote, display_or_none, log_contains, vote_is_at_least};

/// How often the guard is written, if anything has changed.
pub const INTERVAL: Duration = Duration::from_millis(250);

/// The content of the file.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct RollbackGuard {
    /// The node. Copies of several nodes' guards may be in one place.
    pub fingerprint: Fingerprint,
    /// The boot counter of the process that wrote this.
    pub boot: u64,
    /// The durable vote.
    #[serde(with = "as_form")]
    pub vote: Option<Vote>,
    /// The last entry that was committed and durable.
    #[serde(with = "as_form")]
    pub committed: Option<LogId>,
    /// Whether there is a copy on a second volume.
    pub mirrored: bool,
    /// The number of the last durable write. A store that does not count its writes has none.
    pub synced: Option<u64>,
}

/// What a database lost.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum RollbackError {
    /// A later vote.
    #[error("its vote is {now}, and the guard has {guard}")]
    Vote { guard: String, now: String },
    /// Writes.
    #[error("its last write is number {now}, and the guard has number {guard}")]
    Writes { guard: u64, now: u64 },
    /// Committed entries.
    #[error("its log ends at {now}, and the guard has {guard}")]
    Log { guard: String, now: String },
    /// A committed entry that was replaced.
    #[error("its log has entry {now}, and the guard has {guard}")]
    Other { guard: String, now: String },
}

impl RollbackGuard {
    /// Creates the guard of an empty database.
    pub(crate) const fn new(fingerprint: Fingerprint) -> Self {
        Self {
            fingerprint,
            boot: 0,
            vote: None,
            committed: None,
            mirrored: false,
            synced: Some(0),
        }
    }

    /// Checks that a database has everything in the guard. `found` is its entry at the index of
    /// [`Self::committed`], if that is not purged.
    pub fn check(
        &self,
        database: &DurableExtent,
        found: Option<LogId>,
    ) -> Result<(), RollbackError> {
        if let Some(guard) = self
            .vote
            .filter(|guard| !vote_is_at_least(database.vote, *guard))
        {
            return Err(RollbackError::Vote {
                guard: guard.to_string(),
                now: display_or_none(database.vote),
            });
        }
        if let Some(committed) = self.committed {
            let guard = committed.to_string();
            if !log_contains(database.last, committed) {
                let now = display_or_none(database.last);
                return Err(RollbackError::Log { guard, now });
            }
            if let Some(other) = found.filter(|found| *found != committed) {
                let now = other.to_string();
                return Err(RollbackError::Other { guard, now });
            }
        }
        match (self.synced, database.written.unwrap_or_default()) {
            (Some(guard), now) if now < guard => Err(RollbackError::Writes { guard, now }),
            (Some(_) | None, _) => Ok(()),
        }
    }

    /// Raises the guard to what is durable now. Returns whether anything has changed.
    pub(crate) fn update(&mut self, durable: &DurableExtent) -> bool {
        let before = (self.vote, self.committed, self.synced);
        self.vote = durable.vote;
        self.committed = durable.committed.max(self.committed);
        self.synced = durable.written.max(self.synced);
        before != (self.vote, self.committed, self.synced)
    }

    /// Writes and syncs the file in format 1, as a clean shutdown leaves it. A failed fsync ends the process.
    pub fn write(&self, path: &Path) -> io::Result<()> {
        disk::write_atomically(path, &[&codec::encode(self)?])
    }
}
