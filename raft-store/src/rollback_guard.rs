//! The rollback guard: a small file that reveals when the database has lost synced writes.
//!
//! RocksDB can't distinguish a write-ahead log that has lost its tail from one that was never
//! longer. The node therefore records the database's progress separately, and refuses to start if
//! the database is behind that record. The guard is written in the background every [`INTERVAL`],
//! so it adds no latency, but it can't detect the loss of writes made since its last update.
//!
//! The guard records only what is already durable, so an intact database can be ahead of it but
//! never behind. It omits the end of the log, because Raft can legitimately truncate uncommitted
//! entries. Those entries are covered by RocksDB's sequence number instead, which rises
//! even with a truncation.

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

/// The minimum that a node's database must contain.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct RollbackGuard {
    /// The node that owns this guard. Several nodes could keep their mirrors on the same volume.
    pub fingerprint: Fingerprint,
    /// The boot counter of the process that wrote this.
    pub boot: u64,
    /// The durable vote.
    #[serde(with = "as_form")]
    pub vote: Option<Vote>,
    /// The last entry that was committed and durable.
    #[serde(with = "as_form")]
    pub committed: Option<LogId>,
    /// Whether the guard has a mirror on a second volume, which must then be present at startup.
    pub mirrored: bool,
    /// The sequence number of the last durable write, if known.
    pub synced_sequence: Option<u64>,
}

/// How a database falls short of its rollback guard.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum RollbackError {
    #[error("its vote is {now}, but the guard has {guard}")]
    OlderVote { guard: String, now: String },
    #[error("its last write is number {now}, but the guard has number {guard}")]
    MissingWrites { guard: u64, now: u64 },
    /// Committed entries are missing.
    #[error("its log ends at entry {now}, but the guard has entry {guard} as committed")]
    ShorterLog { guard: String, now: String },
    /// A committed entry has been replaced by one from a different term.
    #[error("its log has entry {now}, but the guard has {guard}")]
    ReplacedEntry { guard: String, now: String },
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
            synced_sequence: Some(0),
        }
    }

    /// Checks that a database contains everything that the guard records.
    ///
    /// `stored_committed` is the database's entry at the index of [`Self::committed`], or `None` if
    /// that entry has been purged.
    pub fn check(
        &self,
        database: &DurableExtent,
        stored_committed: Option<LogId>,
    ) -> Result<(), RollbackError> {
        if let Some(guard) = self.vote
            && !vote_is_at_least(database.vote, guard)
        {
            return Err(RollbackError::OlderVote {
                guard: guard.to_string(),
                now: display_or_none(database.vote),
            });
        }

        // Look for the entry itself, rather than comparing commit positions. The database syncs its
        // position lazily, so it can lose that without having lost an entry.
        if let Some(committed) = self.committed {
            let guard = committed.to_string();
            if !log_contains(database.last, committed) {
                let now = display_or_none(database.last);
                return Err(RollbackError::ShorterLog { guard, now });
            }
            if let Some(stored) = stored_committed
                && stored != committed
            {
                let now = stored.to_string();
                return Err(RollbackError::ReplacedEntry { guard, now });
            }
        }

        // This also covers entries that were acknowledged, but not yet known to be committed.
        let now = database.sequence.unwrap_or_default();
        if let Some(guard) = self.synced_sequence
            && now < guard
        {
            return Err(RollbackError::MissingWrites { guard, now });
        }

        Ok(())
    }

    /// Raises the guard to what is durable now. Returns whether anything has changed.
    pub(crate) fn update(&mut self, durable: &DurableExtent) -> bool {
        let before = (self.vote, self.committed, self.synced_sequence);
        // The vote passed `check` at startup and only moves forward. The commit position can
        // restart below the guard's if that entry has been purged.
        self.vote = durable.vote;
        self.committed = durable.committed.max(self.committed);
        self.synced_sequence = durable.sequence.max(self.synced_sequence);
        before != (self.vote, self.committed, self.synced_sequence)
    }

    /// Durably writes the guard in format 1, as a clean shutdown does.
    pub fn write(&self, path: &Path) -> io::Result<()> {
        Ok(disk::write_atomically(path, &[&codec::encode(self)?])?)
    }
}
