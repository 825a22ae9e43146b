//! The Raft log in a database.

use std::fmt::Debug;
use std::io;
use std::ops::{Bound, RangeBounds};
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use openraft::storage::{IOFlushed, RaftLogStorage};
use openraft::{LogIdOptionExt as _, LogState, OptionalSend, RaftLogReader};
use parking_lot::Mutex;
use tokio::sync::{oneshot, watch};

use super::check::{self, Inventory};
use super::entry_cache::EntryCache;
use super::progress::{Effect, Waiter};
use super::rows::{self, Batch, COMMITTED, Family, PURGED, VOTE};
use super::{Database, DurableExtent, StoreError, TornTail};
use crate::audit::{Auditor, audited_entry};
use crate::codec::MAX_FRAME;
use crate::state_machine::run_blocking;
use crate::types::{Entry, LogId, Types, Vote, log_contains};

/// The minimum number of purged rows to delete at a time. Many small tombstones slow down every
/// seek.
const PURGE_BATCH: u64 = 1024;

/// The maximum number of bytes that one read for replication returns, so that a message stays below
/// [`MAX_FRAME`].
const READ_LIMIT: usize = MAX_FRAME / 4;

/// The Raft log of a node. Clones are the same log.
#[derive(Debug, Clone)]
pub struct Log {
    pub(super) database: Arc<dyn Database>,
    bounds: Arc<Mutex<Bounds>>,
    /// What the database had when it was opened.
    found: Arc<Inventory>,
    /// The last entry that was appended.
    appended: watch::Sender<Option<LogId>>,
}

/// Where the log starts and ends. Its end may not be written yet.
#[derive(Debug)]
struct Bounds {
    purged: Option<LogId>,
    last: Option<LogId>,
    /// The first index that may have a row.
    first_row: u64,
    /// The last written value of [`COMMITTED`].
    committed_row: Option<LogId>,
    /// The newest entries.
    entry_cache: EntryCache,
}

impl Log {
    pub(crate) fn new(database: impl Database + 'static, found: Inventory) -> Self {
        *database.progress().extent() = found.durable_log();
        let bounds = Bounds {
            purged: found.purged,
            last: found.last,
            first_row: found.first_row,
            committed_row: found.committed,
            entry_cache: EntryCache::default(),
        };
        Self {
            database: Arc::new(database),
            bounds: Arc::new(Mutex::new(bounds)),
            found: Arc::new(found),
            appended: watch::Sender::default(),
        }
    }

    /// Returns what is durable.
    pub fn durable(&self) -> DurableExtent {
        self.database.progress().durable()
    }

    /// Returns how long the oldest write has waited for the disk and the auditor.
    pub fn delay(&self) -> Duration {
        self.database.progress().delay()
    }

    /// Waits until an entry after `last` is appended.
    pub async fn grows_beyond(&self, last: Option<LogId>) {
        let mut appended = self.appended.subscribe();
        appended.wait_for(|appended| *appended > last).await.ok();
    }

    /// Returns what was cut off the write-ahead log when it was opened.
    pub fn torn(&self) -> Option<&TornTail> {
        self.found.torn.as_ref()
    }

    /// Writes which entry is committed, if no append has done that, so that the next start applies it.
    pub(crate) fn write_committed(&self) -> io::Result<()> {
        let DurableExtent {
            committed, last, ..
        } = *self.database.progress().extent();
        let mut batch = Batch::default();
        // This write overtakes the queue, so the entry must be on disk already.
        let stored = committed.filter(|_| committed <= last);
        self.bounds.lock().put_committed(&mut batch, stored)?;
        match batch.0.is_empty() {
            true => Ok(()),
            false => self.database.write(batch, None),
        }
    }

    /// Syncs everything. Returns the number of the last synced write.
    pub(crate) fn sync(&self) -> io::Result<u64> {
        self.write_committed()?;
        let written = self.database.sync()?;
        let mut extent = self.database.progress().extent();
        extent.written = extent.written.max(Some(written));
        Ok(written)
    }

    /// Reports the log to `auditor`, starting after entry `reported`. Call it before the log is
    /// used.
    pub(crate) fn set_auditor(
        &self,
        auditor: &Auditor,
        reported: Option<LogId>,
    ) -> Result<(), StoreError> {
        if !auditor.is_enabled() {
            return Ok(());
        }
        let entries = self.read(reported.next_index().., usize::MAX)?;
        auditor.log_truncated(self.bounds.lock().last);
        auditor.entries_synced(entries.iter().map(audited_entry).collect());
        self.database.progress().set_auditor(auditor.clone());
        Ok(())
    }

    /// Returns the path of the database, for errors.
    pub(crate) fn path(&self) -> &Path {
        self.database.path()
    }

    /// Returns what the database had when it was opened.
    pub(crate) fn found(&self) -> DurableExtent {
        self.found.extent()
    }

    /// Returns the entry at `index`, unless that is purged.
    pub(crate) fn id_at(&self, index: u64) -> Result<Option<LogId>, StoreError> {
        if Some(index) <= self.found.purged.index() {
            return Ok(None);
        }
        check::id_at(self.database.as_ref(), index)
    }

    /// Reads the entries in `range`. It may stop after `limit` bytes, and stops before twice that.
    pub(crate) fn read(
        &self,
        range: impl RangeBounds<u64>,
        limit: usize,
    ) -> Result<Vec<Entry>, StoreError> {
        let start = match range.start_bound() {
            Bound::Included(&start) => start,
            Bound::Excluded(&before) => before.saturating_add(1),
            Bound::Unbounded => 0,
        };
        let (start, newest) = {
            let bounds = self.bounds.lock();
            // Start after the purged entry, because its rows and tombstones may still be there.
            let start = start.max(bounds.purged.next_index());
            (start, bounds.entry_cache.read(start, &range, limit))
        };
        if newest
            .first()
            .is_some_and(|entry| entry.log_id.index == start)
        {
            return Ok(newest);
        }
        run_blocking(|| self.read_from_disk(start, &range, limit, newest))
    }

    /// Reads the entries from `start` that are no longer in memory, and appends `newest` if they fit.
    fn read_from_disk(
        &self,
        start: u64,
        range: &impl RangeBounds<u64>,
        limit: usize,
        newest: Vec<Entry>,
    ) -> Result<Vec<Entry>, StoreError> {
        let end = newest.first().map(|entry| entry.log_id.index);
        let path = self.database.path();
        let mut entries: Vec<Entry> = Vec::new();
        let mut bytes: usize = 0;
        for row in self.database.rows(Family::Log, &rows::log_key(start))? {
            let (key, value) = row?;
            let entry = rows::decode_entry(path, &key, &value)?;
            let index = entry.log_id.index;
            if !range.contains(&index) || end == Some(index) || bytes > limit {
                break;
            }
            bytes = bytes.saturating_add(value.len());
            entries.push(entry);
        }
        if bytes <= limit {
            entries.extend(newest);
        }
        let indexes = || entries.iter().map(|entry| entry.log_id.index);
        let mut pairs = indexes().zip(indexes().skip(1));
        if let Some((_, next)) = pairs.find(|(index, next)| index.saturating_add(1) != *next) {
            let reason = format!("entries are missing before log entry {next}");
            return Err(StoreError::damaged(path, reason));
        }
        Ok(entries)
    }

    /// Writes a batch and waits until it is synced.
    async fn write(&self, batch: Batch, effect: Effect) -> io::Result<()> {
        let (done, wait) = oneshot::channel();
        let completion = self
            .database
            .progress()
            .completion(effect, Waiter::Call(done));
        self.database.write(batch, Some(completion))?;
        let ended = |_dropped| io::Error::other("the database was closed before the sync");
        wait.await.map_err(ended)
    }
}

impl Bounds {
    fn put_committed(&mut self, batch: &mut Batch, committed: Option<LogId>) -> io::Result<()> {
        if let Some(id) = committed.filter(|_| committed != self.committed_row) {
            batch.put_form(Family::Meta, COMMITTED, &id)?;
            self.committed_row = committed;
        }
        Ok(())
    }
}

impl RaftLogReader<Types> for Log {
    async fn try_get_log_entries<R: RangeBounds<u64> + Clone + Debug + OptionalSend>(
        &mut self,
        range: R,
    ) -> io::Result<Vec<Entry>> {
        Ok(self.read(range, usize::MAX)?)
    }

    async fn limited_get_log_entries(&mut self, start: u64, end: u64) -> io::Result<Vec<Entry>> {
        Ok(self.read(start..end, READ_LIMIT)?)
    }

    async fn read_vote(&mut self) -> io::Result<Option<Vote>> {
        Ok(check::row(self.database.as_ref(), Family::Meta, VOTE)?)
    }
}

impl RaftLogStorage<Types> for Log {
    type LogReader = Self;

    async fn get_log_state(&mut self) -> io::Result<LogState<Types>> {
        let bounds = self.bounds.lock();
        Ok(LogState {
            last_purged_log_id: bounds.purged,
            last_log_id: bounds.last,
        })
    }

    async fn get_log_reader(&mut self) -> Self {
        self.clone()
    }

    async fn save_vote(&mut self, vote: &Vote) -> io::Result<()> {
        if let Some(auditor) = self.database.progress().auditor() {
            auditor.writing_vote(vote);
        }
        let mut batch = Batch::default();
        batch.put_form(Family::Meta, VOTE, vote)?;
        self.write(batch, Effect::Vote(*vote)).await
    }

    /// Stores the id in memory. The next append writes it, or `write_committed`. If it is lost, a
    /// restarted node applies the last entries only when a leader has told it again.
    async fn save_committed(&mut self, committed: Option<LogId>) -> io::Result<()> {
        self.database.progress().extent().committed = committed;
        Ok(())
    }

    async fn read_committed(&mut self) -> io::Result<Option<LogId>> {
        Ok(self.database.progress().extent().committed)
    }

    async fn append<I>(&mut self, entries: I, callback: IOFlushed<Types>) -> io::Result<()>
    where
        I: IntoIterator<Item = Entry> + OptionalSend,
        I::IntoIter: OptionalSend,
    {
        let progress = self.database.progress();
        let is_audited = progress.auditor().is_some();
        let (mut batch, mut synced, mut last) = (Batch::default(), Vec::new(), None);
        let mut written = Vec::new();
        for entry in entries {
            if is_audited {
                synced.push(audited_entry(&entry));
            }
            let bytes = batch.put_form(Family::Log, &rows::log_key(entry.log_id.index), &entry)?;
            last = Some(entry.log_id);
            written.push((entry, bytes));
        }
        let extent = *progress.extent();
        let end = {
            let mut bounds = self.bounds.lock();
            bounds.put_committed(&mut batch, extent.committed)?;
            bounds.last = bounds.last.max(last);
            for (entry, bytes) in written {
                bounds.entry_cache.push(entry, bytes);
            }
            bounds.entry_cache.evict(extent.last.index());
            bounds.last
        };
        self.appended.send_replace(end);
        let completion =
            progress.completion(Effect::Appended(synced, end), Waiter::Append(callback));
        self.database.write(batch, Some(completion))
    }

    async fn truncate_after(&mut self, last: Option<LogId>) -> io::Result<()> {
        check_truncation(self.database.progress().extent().committed, last)?;
        let mut batch = Batch::default();
        let end = {
            let mut bounds = self.bounds.lock();
            let (from, to) = (last.next_index(), bounds.last.next_index());
            if from < to {
                batch.delete(Family::Log, &rows::log_key(from), &rows::log_key(to));
            }
            bounds.last = bounds.last.min(last);
            bounds.entry_cache.truncate(last.index());
            bounds.last
        };
        self.write(batch, Effect::Truncated(end)).await
    }

    async fn purge(&mut self, upto: LogId) -> io::Result<()> {
        let mut batch = Batch::default();
        batch.put_form(Family::Meta, PURGED, &upto)?;
        {
            let mut bounds = self.bounds.lock();
            let end = upto.index.saturating_add(1);
            let is_whole_log = bounds.last <= Some(upto);
            if is_whole_log || end.saturating_sub(bounds.first_row) >= PURGE_BATCH {
                let (from, to) = (rows::log_key(bounds.first_row), rows::log_key(end));
                batch.delete(Family::Log, &from, &to);
                bounds.first_row = end;
            }
            bounds.purged = Some(upto);
            bounds.last = bounds.last.max(Some(upto));
        }
        self.write(batch, Effect::Purged(upto)).await
    }
}

/// Refuses to truncate committed entries, because they were acknowledged.
fn check_truncation(committed: Option<LogId>, last: Option<LogId>) -> io::Result<()> {
    match committed {
        Some(committed) if !log_contains(last, committed) => Err(io::Error::other(format!(
            "refusing to truncate the log to {last:?}: {committed} is committed"
        ))),
        Some(_) | None => Ok(()),
    }
}
