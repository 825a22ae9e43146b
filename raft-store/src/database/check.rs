//! The startup check of a database: its rows must decode, and the vote, log and snapshot must be
//! consistent with each other.
//!
//! An entry is *purged* when it is dropped from the start of the log because a snapshot covers it.

use std::path::PathBuf;

use openraft::LogIdOptionExt as _;
use rules::mutant::{self, Mutant};

use super::backend::Database;
use super::rows::{self, APPLIED, COMMITTED, ColumnFamilyId, FIRST_WITH_GAPS, PURGED, VOTE};
use super::{DurableExtent, StoreError};
use crate::types::{LogId, Vote, display_or_none};

/// A summary of what a database contained when it was opened.
#[derive(Debug, Clone, Default)]
pub(crate) struct Inventory {
    vote: Option<Vote>,
    pub(super) purged: Option<LogId>,
    /// The last entry in the log, or the last purged entry if the log is empty.
    pub(super) last: Option<LogId>,
    pub(super) committed: Option<LogId>,
    pub(super) first_with_gaps: Option<LogId>,
    /// The last applied entry, if the database still holds the state of a version up to 0.4.0.
    legacy_applied: Option<LogId>,
    /// The sequence number of the last write. Only RocksDB reports one.
    pub(crate) sequence: Option<u64>,
    /// The lowest log index that can still have a row, even if its entry has been purged.
    pub(super) first_row: u64,
    pub(crate) torn: Option<TornTail>,
}

/// The unreadable end of a write-ahead log, which is discarded when the database is opened.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct TornTail {
    pub path: PathBuf,
    pub readable_bytes: u64,
    /// Includes any preallocated zeros.
    pub dropped_bytes: u64,
    /// The sequence number of the last readable write.
    pub sequence: u64,
}

impl Inventory {
    /// Syncs a newly opened database, and then reads its metadata and every log entry.
    ///
    /// **Invariant:** nothing counts as durable until this process has synced it, because a killed
    /// process can leave unsynced writes in the page cache.
    pub(crate) fn read(database: &dyn Database) -> Result<Self, StoreError> {
        if mutant::active(Mutant::RestartTrustsPageCache) {
            return Self::read_rows(database);
        }

        database.sync()?;
        Self::read_rows(database)
    }

    fn read_rows(database: &dyn Database) -> Result<Self, StoreError> {
        let mut inventory = Self {
            vote: database.decode_row(ColumnFamilyId::Meta, VOTE)?,
            purged: database.decode_row(ColumnFamilyId::Meta, PURGED)?,
            committed: database.decode_row(ColumnFamilyId::Meta, COMMITTED)?,
            first_with_gaps: database.decode_row(ColumnFamilyId::Meta, FIRST_WITH_GAPS)?,
            legacy_applied: database.decode_row(ColumnFamilyId::State, APPLIED)?,
            ..Self::default()
        };
        inventory.read_log(database)?;
        Ok(inventory)
    }

    /// Finds the bounds of the log, and checks that it has no gaps and its terms never decrease.
    fn read_log(&mut self, database: &dyn Database) -> Result<(), StoreError> {
        let mut last = self.purged;
        let mut first_row = None;

        for row in database.rows(ColumnFamilyId::Log, b"")? {
            let (key, value) = row?;
            let id = rows::decode_entry(database.path(), &key, &value)?.log_id;
            first_row.get_or_insert(id.index);

            // Purged entries are deleted in batches, so some of their rows can remain.
            if self.purged.is_some_and(|purged| id.index <= purged.index) {
                continue;
            }

            if id.index != last.next_index() {
                let entry = rows::describe_log_key(&key);
                let last = display_or_none(last);
                let reason = format!("entries are missing between {last} and {entry}");
                return Err(StoreError::damaged(database.path(), reason));
            }
            if last.is_some_and(|last| id < last) {
                let entry = rows::describe_log_key(&key);
                let reason = format!("{entry} ({id}) has a lower term than the entry before it");
                return Err(StoreError::damaged(database.path(), reason));
            }
            last = Some(id);
        }

        self.first_row = first_row.unwrap_or_else(|| last.next_index());
        self.last = last;
        Ok(())
    }

    /// Checks that the vote, log, applied state and snapshot belong to the same history.
    ///
    /// `None` sorts before every log ID, so a missing part counts as empty. An older but consistent
    /// database passes these checks; detecting that is the rollback guard's job.
    pub(crate) fn check(&self, database: &dyn Database) -> Result<(), StoreError> {
        let snapshot = database.snapshot()?.and_then(|(meta, _)| meta.last_log_id);
        let Self {
            purged,
            last,
            committed,
            legacy_applied,
            ..
        } = *self;
        let damaged = |reason| StoreError::damaged(database.path(), reason);

        // The state can be ahead of the log only if it came from a snapshot.
        if legacy_applied > last && legacy_applied > snapshot {
            return Err(damaged(format!(
                "entry {} is applied, but the log ends at {}",
                display_or_none(legacy_applied),
                display_or_none(last)
            )));
        }

        // Purged entries can't be replayed, so their watermarks are lost unless a state covers
        // them.
        if purged > legacy_applied.max(snapshot) {
            let problem = if snapshot.is_some() {
                "ends before that entry"
            } else {
                "is missing"
            };
            return Err(damaged(format!(
                "the log is purged up to entry {}, but the snapshot file {problem}",
                display_or_none(purged)
            )));
        }

        // The commit position is never written ahead of its entry, and a crash leaves a prefix of
        // the writes. A position beyond the log therefore means that entries were lost.
        if committed > last.max(legacy_applied) {
            return Err(damaged(format!(
                "entry {} is committed, but the log ends at {}",
                display_or_none(committed),
                display_or_none(last)
            )));
        }

        // A node stores a term's vote before it accepts any entry from that term.
        let term = last.map(|last| last.leader_id.term);
        let vote = self.vote.map(|vote| vote.leader_id.term);
        if term > vote {
            return Err(damaged(format!(
                "the log has entries of term {}, but the term of the stored vote is {}",
                display_or_none(term),
                display_or_none(vote)
            )));
        }
        Ok(())
    }

    /// Returns the [extent](DurableExtent) of the log alone.
    pub(crate) fn durable_log(&self) -> DurableExtent {
        DurableExtent {
            vote: self.vote,
            last: self.last,
            committed: self.committed,
            ..DurableExtent::default()
        }
    }

    /// Returns the extent to compare with the rollback guard. Entries that survive only in a legacy
    /// applied state count as present.
    pub(crate) fn extent(&self) -> DurableExtent {
        DurableExtent {
            last: self.last.max(self.legacy_applied),
            sequence: self.sequence,
            ..self.durable_log()
        }
    }
}
