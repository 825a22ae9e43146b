//! Checks every row of a database before it is used, and that the rows fit together.

use std::path::PathBuf;

use openraft::LogIdOptionExt as _;
use rules::mutant::{self, Mutant};

use super::rows::{self, APPLIED, COMMITTED, Family, PURGED, VOTE};
use super::{Database, DurableExtent, StoreError};
use crate::codec::{self, SerdeForm};
use crate::types::{LogId, Vote, display_or_none};

/// What a database contains.
#[derive(Debug, Clone, Default)]
pub(crate) struct Inventory {
    vote: Option<Vote>,
    pub(super) purged: Option<LogId>,
    /// The last entry, or the last purged one.
    pub(super) last: Option<LogId>,
    pub(super) committed: Option<LogId>,
    /// The last entry in the rows of an earlier version.
    applied: Option<LogId>,
    /// The number of the last write, if the database counts its writes.
    pub(crate) written: Option<u64>,
    /// The first index that may have a row.
    pub(super) first_row: u64,
    /// What was cut off the write-ahead log.
    pub(crate) torn: Option<TornTail>,
}

/// The end of a write-ahead log that was cut off when the database was opened.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct TornTail {
    /// The file.
    pub path: PathBuf,
    /// The number of readable bytes, which are still there.
    pub readable: u64,
    /// The number of dropped bytes, including any preallocated zeros.
    pub dropped: u64,
    /// The number of the last readable write.
    pub written: u64,
}

/// Decodes a row of `meta` or `state`.
pub(super) fn row<T: SerdeForm>(
    database: &dyn Database,
    family: Family,
    key: &[u8],
) -> Result<Option<T>, StoreError> {
    let Some(frame) = database.value(family, key)? else {
        return Ok(None);
    };
    codec::decode_form(&frame).map(Some).map_err(|error| {
        let (name, family) = (String::from_utf8_lossy(key), family.name());
        StoreError::damaged(database.path(), format!("row {name} of {family}: {error}"))
    })
}

/// Returns the id of the entry at `index`, if it has a row.
pub(crate) fn id_at(database: &dyn Database, index: u64) -> Result<Option<LogId>, StoreError> {
    let key = rows::log_key(index);
    let Some(frame) = database.value(Family::Log, &key)? else {
        return Ok(None);
    };
    let entry = rows::decode_entry(database.path(), &key, &frame)?;
    Ok(Some(entry.log_id))
}

impl Inventory {
    /// Syncs an opened database, and reads and checks every row.
    ///
    /// **Invariant:** nothing that was read counts as durable until this process has synced it. A
    /// killed process may leave unsynced bytes in the page cache.
    pub(crate) fn read(database: &dyn Database) -> Result<Self, StoreError> {
        if !mutant::active(Mutant::RestartTrustsPageCache) {
            database.sync()?;
        }
        let mut found = Self {
            vote: row(database, Family::Meta, VOTE)?,
            purged: row(database, Family::Meta, PURGED)?,
            committed: row(database, Family::Meta, COMMITTED)?,
            applied: row(database, Family::State, APPLIED)?,
            ..Self::default()
        };
        found.read_log(database)?;
        Ok(found)
    }

    /// Checks that the log has every entry after the purged one, and that no term goes down.
    fn read_log(&mut self, database: &dyn Database) -> Result<(), StoreError> {
        let mut last = self.purged;
        let mut first_row = None;
        for item in database.rows(Family::Log, b"")? {
            let (key, value) = item?;
            let id = rows::decode_entry(database.path(), &key, &value)?.log_id;
            first_row.get_or_insert(id.index);
            if self.purged.is_some_and(|purged| id.index <= purged.index) {
                continue; // rows of purged entries are deleted later, in batches
            }
            let problem = if id.index != last.next_index() {
                format!("entries are missing between {last:?} and")
            } else if last.is_some_and(|last| id < last) {
                format!("the term goes down to {id} in")
            } else {
                last = Some(id);
                continue;
            };
            let reason = format!("{problem} {}", rows::name(&key));
            return Err(StoreError::damaged(database.path(), reason));
        }
        self.first_row = first_row.unwrap_or_else(|| last.next_index());
        self.last = last;
        Ok(())
    }

    /// Checks that all parts belong to one history. The state may be ahead of the log if it comes
    /// from the published snapshot.
    pub(crate) fn check(&self, database: &dyn Database) -> Result<(), StoreError> {
        let snapshot = database.snapshot()?.and_then(|(meta, _)| meta.last_log_id);
        let Self {
            purged,
            last,
            committed,
            applied,
            ..
        } = self;
        let damaged = |reason| StoreError::damaged(database.path(), reason);
        if applied > last && *applied > snapshot {
            return Err(damaged(format!(
                "entry {applied:?} is applied, but the log ends at {last:?}"
            )));
        }
        if *purged > (*applied).max(snapshot) {
            let state = snapshot.map_or("is missing", |_| "is older");
            return Err(damaged(format!(
                "the log is purged up to entry {}, and the file `snapshot` beside it {state}",
                display_or_none(*purged)
            )));
        }
        if committed > last.max(applied) {
            return Err(damaged(format!(
                "entry {committed:?} is committed, but the log ends at {last:?}"
            )));
        }
        let term = last.map(|last| last.leader_id.term);
        let vote = self.vote.map(|vote| vote.leader_id.term);
        if term > vote {
            return Err(damaged(format!(
                "the log has entries of term {term:?}, but the vote is for term {vote:?}"
            )));
        }
        Ok(())
    }

    /// Returns what is durable in the log.
    pub(crate) fn durable_log(&self) -> DurableExtent {
        DurableExtent {
            vote: self.vote,
            last: self.last,
            committed: self.committed,
            ..DurableExtent::default()
        }
    }

    /// Returns what the rollback guard is compared with. Entries in the state count like those in
    /// the log.
    pub(crate) fn extent(&self) -> DurableExtent {
        DurableExtent {
            last: self.last.max(self.applied),
            written: self.written,
            ..self.durable_log()
        }
    }
}
