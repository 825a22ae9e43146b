//! The Raft log: openraft's storage traits, implemented on top of a [`Database`].
//!
//! Writes are queued and synced in the background. An appended entry is readable immediately from
//! the [`EntryCache`], so a leader can replicate it in parallel with its own fsync.
//!
//! The database's `Progress` holds the durable [extent](DurableExtent). Each queued write carries
//! an `Effect`, which updates the extent after the sync. The `Inventory` is what the database
//! contained when it was opened.
//!
//! The commit position reaches the extent as soon as openraft reports it, and the `COMMITTED` row
//! only with the next append, so that it costs no fsync of its own. *Truncating* removes uncommitted
//! entries from the end of the log, whereas *purging* removes entries that a snapshot covers from
//! its start.
//!
//! **Invariant:** openraft is told that an entry or a vote is stored only after it has been synced.

use std::fmt::Debug;
use std::io;
use std::ops::{Bound, RangeBounds};
use std::path::Path;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use openraft::storage::{IOFlushed, RaftLogStorage};
use openraft::{LogIdOptionExt as _, LogState, OptionalSend, RaftLogReader};
use parking_lot::Mutex;
use rules::mutant::{self, Mutant};
use tokio::sync::{oneshot, watch};

use super::backend::{Database, Row};
use super::check::Inventory;
use super::entry_cache::EntryCache;
use super::progress::{Effect, Waiter};
use super::rows::{
    self, APPLIED, Batch, COMMITTED, ColumnFamilyId, FIRST_WITH_GAPS, MEMBERSHIP, PURGED,
    STATE_ROW_END, STATE_ROW_PREFIX, VOTE,
};
use super::{DurableExtent, StoreError, TornTail};
use crate::audit::{AuditedEntry, Auditor};
use crate::cause::Cause;
use crate::codec::MAX_FRAME;
use crate::history::LostHistory;
use crate::runtime::run_blocking;
use crate::types::{Entry, LogId, SnapshotMeta, Types, Vote, display_or_none, log_contains};

/// The minimum number of purged rows to delete at a time. Many small tombstones slow down every
/// seek.
const PURGE_BATCH: u64 = 1024;

/// The soft limit on the bytes read for one replication message. A read can exceed it, so it leaves
/// plenty of room below [`MAX_FRAME`].
const READ_LIMIT: usize = MAX_FRAME / 4;

/// A node's Raft log, vote and snapshot. Clones share the same storage.
#[derive(Debug, Clone)]
pub struct Log {
    database: Arc<dyn Database>,
    bounds: Arc<Mutex<Bounds>>,
    inventory: Arc<Inventory>,
    /// Announces the end of the log after each append, without waiting for the sync.
    appended: watch::Sender<Option<LogId>>,
    failure: Arc<OnceLock<Cause>>,
}

/// The extent of the log as openraft sees it, including writes that are still queued.
#[derive(Debug)]
struct Bounds {
    purged: Option<LogId>,
    last_queued: Option<LogId>,
    /// The lowest log index that can still have a row, even if its entry has been purged.
    first_row: u64,
    /// The value that was last written to the [`COMMITTED`] row.
    written_committed: Option<LogId>,
    /// The value of the [`FIRST_WITH_GAPS`] row.
    first_with_gaps: Option<LogId>,
    entry_cache: EntryCache,
}

impl Bounds {
    /// Adds the commit position to `batch` if it has changed since it was last written.
    fn put_committed(&mut self, batch: &mut Batch, committed: Option<LogId>) -> io::Result<()> {
        if committed != self.written_committed
            && let Some(id) = committed
        {
            batch.put_form(ColumnFamilyId::Meta, COMMITTED, &id)?;
            self.written_committed = committed;
        }
        Ok(())
    }

    /// Adds `id` to `batch` if it is the first entry that we append. Since they share a batch, a crash
    /// can't make one of our entries look inherited.
    fn put_first_with_gaps(&mut self, batch: &mut Batch, id: LogId) -> io::Result<()> {
        if self.first_with_gaps.is_none() {
            batch.put_form(ColumnFamilyId::Meta, FIRST_WITH_GAPS, &id)?;
            self.first_with_gaps = Some(id);
        }
        Ok(())
    }
}

impl Log {
    pub(crate) fn new(database: impl Database + 'static, inventory: Inventory) -> Self {
        *database.progress().lock_extent() = inventory.durable_log();

        let bounds = Bounds {
            purged: inventory.purged,
            last_queued: inventory.last,
            first_row: inventory.first_row,
            written_committed: inventory.committed,
            first_with_gaps: inventory.first_with_gaps,
            entry_cache: EntryCache::default(),
        };
        Self {
            database: Arc::new(database),
            bounds: Arc::new(Mutex::new(bounds)),
            inventory: Arc::new(inventory),
            appended: watch::Sender::default(),
            failure: Arc::default(),
        }
    }

    /// Returns how much of the log has been synced.
    pub fn durable(&self) -> DurableExtent {
        self.database.progress().durable()
    }

    /// Returns how long the oldest pending write has been waiting for the disk or the audit sink.
    pub fn pending_write_age(&self) -> Duration {
        self.database.progress().pending_write_age()
    }

    /// Waits until an entry after `last` is appended.
    pub async fn wait_for_append_after(&self, last: Option<LogId>) {
        let mut appended = self.appended.subscribe();
        appended.wait_for(|appended| *appended > last).await.ok();
    }

    /// Returns the cause of the first error that the log or the state machine gave to openraft,
    /// which keeps only its text.
    pub fn failure(&self) -> Option<Cause> {
        self.failure.get().copied()
    }

    /// Passes a result on to openraft, and remembers the cause of an error.
    pub(crate) fn track<T>(&self, result: Result<T, impl Into<io::Error>>) -> io::Result<T> {
        result.map_err(Into::into).inspect_err(|error| {
            self.failure.set(Cause::of_storage(error)).ok();
        })
    }

    /// Describes the tail of the write-ahead log that was discarded at startup, if any.
    pub fn torn_tail(&self) -> Option<&TornTail> {
        self.inventory.torn.as_ref()
    }

    /// Durably replaces the snapshot, unless the current one is newer.
    pub fn publish_snapshot(&self, meta: &SnapshotMeta, bytes: &[u8]) -> io::Result<()> {
        if mutant::active(Mutant::PurgeBeforeSnapshotDurable) {
            return Ok(());
        }
        self.database.publish_snapshot(meta, bytes)
    }

    /// Reads the published snapshot.
    pub fn snapshot(&self) -> io::Result<Option<(SnapshotMeta, Vec<u8>)>> {
        self.database.snapshot()
    }

    /// Adopts the rollback guard's commit position, which is usually ahead of the database's. The
    /// log must contain the entry, and Raft must not have started yet.
    pub(crate) fn restore_committed(&self, committed: LogId) {
        let mut extent = self.database.progress().lock_extent();
        extent.committed = extent.committed.max(Some(committed));
    }

    /// Writes and syncs a batch before Raft has started.
    pub(crate) fn write_at_startup(&self, batch: Batch) -> io::Result<()> {
        let sequence = self.database.write_at_startup(batch)?;
        self.database.progress().record_sync(sequence);
        Ok(())
    }

    /// Syncs everything that has been written, and returns the last synced sequence number.
    pub(crate) fn sync(&self) -> io::Result<u64> {
        let sequence = self.database.sync()?;
        self.database.progress().record_sync(sequence);
        Ok(sequence)
    }

    /// Reports the existing entries after `reported`, and all future writes, to `auditor`. Call
    /// this before the first write.
    pub(crate) fn set_auditor(
        &self,
        auditor: &Auditor,
        reported: Option<LogId>,
    ) -> Result<(), StoreError> {
        if !auditor.is_enabled() {
            return Ok(());
        }

        let entries = self.read(reported.next_index().., usize::MAX)?;
        // The previous process may have been killed between a truncation and its report.
        auditor.log_truncated(self.bounds.lock().last_queued);
        auditor.entries_synced(entries.iter().map(AuditedEntry::new).collect());
        self.database.progress().set_auditor(auditor.clone());
        Ok(())
    }

    pub(crate) fn path(&self) -> &Path {
        self.database.path()
    }

    /// Returns what the database contained when it was opened.
    pub(crate) fn initial_extent(&self) -> DurableExtent {
        self.inventory.extent()
    }

    /// Returns whether a stored entry was inherited from a version up to 0.13.0, which kept no
    /// record of gaps.
    pub(crate) fn is_inherited(&self, id: LogId) -> bool {
        let first_with_gaps = self.bounds.lock().first_with_gaps;
        first_with_gaps.is_none_or(|first| id < first)
    }

    /// Returns the ID of the stored entry at `index`, unless it was already purged at startup.
    pub(crate) fn id_at(&self, index: u64) -> Result<Option<LogId>, StoreError> {
        if Some(index) <= self.inventory.purged.index() {
            return Ok(None);
        }
        self.database.log_id_at(index)
    }

    /// Reads the entries in `range`, stopping early once they exceed `limit` bytes. The limit
    /// applies to the disk and the cache separately, so the result can be about twice as large.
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

        // Read the cache before the disk. Entries are evicted only once they're durable, so
        // anything older than the cached entries is sure to be in the database.
        let bounds = self.bounds.lock();
        // Skip the purged range, which can still contain rows and tombstones.
        let start = start.max(bounds.purged.next_index());
        let cached = bounds.entry_cache.read(start, &range, limit);
        drop(bounds);

        if cached
            .first()
            .is_some_and(|entry| entry.log_id.index == start)
        {
            return Ok(cached);
        }
        run_blocking(|| self.read_from_disk(start, &range, limit, cached))
    }

    /// Reads the entries from `start` up to `cached`, and appends `cached` if the limit allows.
    fn read_from_disk(
        &self,
        start: u64,
        range: &impl RangeBounds<u64>,
        limit: usize,
        cached: Vec<Entry>,
    ) -> Result<Vec<Entry>, StoreError> {
        let first_cached = cached.first().map(|entry| entry.log_id.index);
        let path = self.database.path();

        let mut entries: Vec<Entry> = Vec::new();
        let mut bytes: usize = 0;
        for row in self
            .database
            .rows(ColumnFamilyId::Log, &rows::log_key(start))?
        {
            let (key, value) = row?;
            let entry = rows::decode_entry(path, &key, &value)?;
            let index = entry.log_id.index;
            if !range.contains(&index) || first_cached == Some(index) || bytes > limit {
                break;
            }
            bytes = bytes.saturating_add(value.len());
            entries.push(entry);
        }
        // If the limit ended the loop, there can be unread entries before the cached ones.
        if bytes <= limit {
            entries.extend(cached);
        }

        for (previous, entry) in entries.iter().zip(entries.iter().skip(1)) {
            let index = entry.log_id.index;
            if previous.log_id.index.saturating_add(1) != index {
                let reason = format!("entries are missing before log entry {index}");
                return Err(StoreError::damaged(path, reason));
            }
        }
        Ok(entries)
    }

    async fn write_and_sync(&self, batch: Batch, effect: Effect) -> io::Result<()> {
        let (sender, synced) = oneshot::channel();
        let completion = self
            .database
            .progress()
            .begin_write(effect, Waiter::Call(sender));
        self.track(self.database.write(batch, completion))?;

        let closed = |_dropped| io::Error::other("the database closed before a write was synced");
        self.track(synced.await.map_err(closed))
    }

    /// Reads the applied state that versions up to 0.4.0 kept in the database, sorted by row name.
    pub(crate) fn legacy_rows(&self) -> io::Result<(SnapshotMeta, Vec<Row>)> {
        let database = self.database.as_ref();
        let mut rows = Vec::new();
        for row in database.rows(ColumnFamilyId::State, STATE_ROW_PREFIX)? {
            let (key, value) = row?;
            if let Some(name) = key.strip_prefix(STATE_ROW_PREFIX) {
                rows.push((name.to_vec(), value));
            }
        }

        let meta = SnapshotMeta {
            last_log_id: database.decode_row(ColumnFamilyId::State, APPLIED)?,
            last_membership: database
                .decode_row(ColumnFamilyId::State, MEMBERSHIP)?
                .unwrap_or_default(),
        };
        Ok((meta, rows))
    }

    /// Durably deletes the legacy state, and the log entries up to and including `purged`.
    ///
    /// The published snapshot must cover both. This doesn't update the log's bounds in memory, so
    /// reopen the database after purging entries.
    pub(crate) fn delete_legacy_rows(&self, purged: Option<LogId>) -> io::Result<()> {
        let mut batch = Batch::default();
        // This range spans the entire column family.
        batch.delete(ColumnFamilyId::State, APPLIED, STATE_ROW_END);
        if let Some(purged) = purged {
            batch.put_form(ColumnFamilyId::Meta, PURGED, &purged)?;
            let end = purged.index.saturating_add(1);
            batch.delete(ColumnFamilyId::Log, &rows::log_key(0), &rows::log_key(end));
        }

        self.write_at_startup(batch)
    }
}

impl RaftLogReader<Types> for Log {
    async fn try_get_log_entries<R: RangeBounds<u64> + Clone + Debug + OptionalSend>(
        &mut self,
        range: R,
    ) -> io::Result<Vec<Entry>> {
        self.track(self.read(range, usize::MAX))
    }

    async fn limited_get_log_entries(&mut self, start: u64, end: u64) -> io::Result<Vec<Entry>> {
        self.track(self.read(start..end, READ_LIMIT))
    }

    async fn read_vote(&mut self) -> io::Result<Option<Vote>> {
        self.track(self.database.decode_row(ColumnFamilyId::Meta, VOTE))
    }
}

impl RaftLogStorage<Types> for Log {
    type LogReader = Self;

    async fn get_log_state(&mut self) -> io::Result<LogState<Types>> {
        let bounds = self.bounds.lock();
        Ok(LogState {
            last_purged_log_id: bounds.purged,
            last_log_id: bounds.last_queued,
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
        batch.put_form(ColumnFamilyId::Meta, VOTE, vote)?;
        self.write_and_sync(batch, Effect::Vote(*vote)).await
    }

    /// Only updates memory, leaving the write to the next append or rollback guard update. Losing
    /// the value is safe: after a restart, the node waits for a leader to confirm those entries.
    async fn save_committed(&mut self, committed: Option<LogId>) -> io::Result<()> {
        self.database.progress().lock_extent().committed = committed;
        Ok(())
    }

    async fn read_committed(&mut self) -> io::Result<Option<LogId>> {
        Ok(self.database.progress().lock_extent().committed)
    }

    async fn append<I>(&mut self, entries: I, callback: IOFlushed<Types>) -> io::Result<()>
    where
        I: IntoIterator<Item = Entry> + OptionalSend,
        I::IntoIter: OptionalSend,
    {
        let progress = self.database.progress();
        let is_audited = progress.auditor().is_some();

        let mut batch = Batch::default();
        let mut audited = Vec::new();
        let mut to_cache = Vec::new();
        let mut last = None;
        for entry in entries {
            if is_audited {
                audited.push(AuditedEntry::new(&entry));
            }
            let bytes = batch.put_form(
                ColumnFamilyId::Log,
                &rows::log_key(entry.log_id.index),
                &entry,
            )?;
            last = Some(entry.log_id);
            to_cache.push((entry, bytes));
        }

        // openraft can read the entries as soon as we return, and so can any task that `appended`
        // wakes up. The write may still be queued by then, so fill the cache first.
        let extent = *progress.lock_extent();
        let end = {
            let mut bounds = self.bounds.lock();
            // The committed entry can still be queued, but this batch follows it through the same
            // queue, so a crash can't leave a commit position beyond the end of the log.
            bounds.put_committed(&mut batch, extent.committed)?;
            bounds.last_queued = bounds.last_queued.max(last);
            for (entry, bytes) in to_cache {
                bounds.put_first_with_gaps(&mut batch, entry.log_id)?;
                bounds.entry_cache.push(entry, bytes);
            }
            bounds.entry_cache.evict(extent.last.index());
            bounds.last_queued
        };
        self.appended.send_replace(end);

        let effect = Effect::Appended { audited, last: end };
        let completion = progress.begin_write(effect, Waiter::Append(callback));
        self.track(self.database.write(batch, completion))
    }

    async fn truncate_after(&mut self, last: Option<LogId>) -> io::Result<()> {
        let committed = self.database.progress().lock_extent().committed;
        self.track(check_truncation(committed, last))?;

        let mut batch = Batch::default();
        let end = {
            let mut bounds = self.bounds.lock();
            let from = last.next_index();
            let to = bounds.last_queued.next_index();
            if from < to {
                batch.delete(
                    ColumnFamilyId::Log,
                    &rows::log_key(from),
                    &rows::log_key(to),
                );
            }
            bounds.last_queued = bounds.last_queued.min(last);
            bounds.entry_cache.truncate(last.index());
            bounds.last_queued
        };

        self.write_and_sync(batch, Effect::Truncated { last: end })
            .await
    }

    async fn purge(&mut self, upto: LogId) -> io::Result<()> {
        let mut batch = Batch::default();
        batch.put_form(ColumnFamilyId::Meta, PURGED, &upto)?;

        {
            let mut bounds = self.bounds.lock();
            let end = upto.index.saturating_add(1);
            // Deleting the rows can wait, because reads skip everything up to `purged`.
            let is_whole_log = bounds.last_queued <= Some(upto);
            if is_whole_log || end.saturating_sub(bounds.first_row) >= PURGE_BATCH {
                batch.delete(
                    ColumnFamilyId::Log,
                    &rows::log_key(bounds.first_row),
                    &rows::log_key(end),
                );
                bounds.first_row = end;
            }

            bounds.purged = Some(upto);
            // A snapshot from the leader can reach beyond the log, which then continues from there.
            bounds.last_queued = bounds.last_queued.max(Some(upto));
        }

        self.write_and_sync(batch, Effect::Purged(upto)).await
    }
}

/// Refuses to truncate a committed entry, which may have authorized a signature. Raft asks for that
/// only if other nodes have lost data.
fn check_truncation(committed: Option<LogId>, last: Option<LogId>) -> Result<(), LostHistory> {
    if let Some(committed) = committed
        && !log_contains(last, committed)
    {
        return Err(LostHistory(format!(
            "refusing to truncate the log to {}, because entry {committed} is committed",
            display_or_none(last)
        )));
    }
    Ok(())
}
