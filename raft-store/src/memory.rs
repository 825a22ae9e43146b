//! A simulated disk that can crash, fill up and lose power, for tests and the simulator.
//!
//! The disk keeps two [`DiskImage`]s: a live one that a process reads, like the page cache, and a
//! durable one that contains only synced writes. A process crash preserves both, whereas a power
//! cut reverts to the durable image.
//!
//! As in RocksDB, batches are atomic and a power cut leaves a prefix of them
//! (`tests/store/wal_matrix.rs` checks this for RocksDB). Replacing a file is atomic and instantly
//! durable, but a power cut can tear an in-place write, which is how the rollback guard updates its
//! file. [`MemoryDisk::tear_overwrite`], in `overwrite.rs`, simulates that.
//!
//! This file controls syncs and failures. A node accesses the disk through `database.rs` and
//! `files.rs`, and the simulator observes it through `driver.rs`.
//!
//! **Invariant:** no configuration can make a real node use this disk (R7).

mod database;
mod driver;
mod files;
mod overwrite;

use std::io;
use std::sync::Arc;

use parking_lot::{Mutex, MutexGuard};
use tokio::time::Instant;

pub use self::database::DiskImage;
use self::database::MemoryDatabase;
pub use self::driver::{Driver, Synced};
use self::overwrite::Overwrite;
use crate::codec;
use crate::database::check::Inventory;
use crate::database::progress::{Completion, Progress};
use crate::database::rows::{Batch, ColumnFamilyId, PURGED};
use crate::database::{Log, StoreError};
use crate::types::{Entry, LogId};

// Linux's error numbers for a failed disk and a full disk.
const EIO: i32 = 5;
const ENOSPC: i32 = 28;

/// A handle to a simulated disk. Clones refer to the same disk.
#[derive(Debug, Clone, Default)]
pub struct MemoryDisk {
    state: Arc<Mutex<DiskState>>,
}

/// A sync in progress, and what it covers.
#[derive(Debug, Clone, Copy)]
#[must_use = "an unfinished sync notifies no waiter"]
pub struct PendingSync {
    epoch: u64,
    /// The sequence number of the last batch that was written before the sync began.
    sequence: u64,
    began: Instant,
}

#[derive(Default)]
struct DiskState {
    live: DiskImage,
    durable: DiskImage,
    /// The sequence number of the last batch.
    sequence: u64,
    /// The batches that are in `live` but not in `durable`, with their sequence numbers.
    pending: Vec<(u64, Batch)>,
    /// The completions that are waiting for a sync, with the sequence numbers of their batches.
    completions: Vec<(u64, Completion)>,
    /// The latest in-place file write, kept so that [`MemoryDisk::tear_overwrite`] can damage it.
    overwrite: Option<Overwrite>,
    /// Shared with the current process's log. Tracks its durable
    /// [extent](crate::database::DurableExtent).
    progress: Arc<Progress>,
    /// Set by [`MemoryDisk::hold_syncs`].
    syncs_held: bool,
    full: bool,
    /// The disk failure that stopped the last process, if any.
    failed: Option<String>,
    driver: Option<Arc<dyn Driver>>,
    /// Increases whenever a process ends, which invalidates all of that process's handles.
    epoch: u64,
    /// Whether a process has the data directory open.
    locked: bool,
}

impl std::fmt::Debug for DiskState {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("DiskState")
            .field("epoch", &self.epoch)
            .field("unsynced", &self.pending.len())
            .field("held", &self.syncs_held)
            .finish_non_exhaustive()
    }
}

impl MemoryDisk {
    /// Creates an empty disk that syncs immediately.
    pub fn new() -> Self {
        Self::default()
    }

    /// Opens the log without a data directory. This acts as a new process, so it invalidates all
    /// earlier handles and syncs whatever they have written.
    pub fn open_store(&self) -> Result<Log, StoreError> {
        let (database, inventory) = self.sync_and_load(self.begin_process())?;
        Ok(Log::new(database, inventory))
    }

    /// Kills the process. Unsynced writes stay in the page cache, and no waiter is notified.
    pub fn crash(&self) {
        self.state.lock().end_process();
    }

    /// Cuts the power. Only the first `survivors` unsynced batches have reached the disk. Files
    /// stay intact unless the caller also uses [`Self::tear_overwrite`].
    pub fn power_cut(&self, survivors: usize) {
        let mut state = self.state.lock();
        state.end_process();
        let synced = state.sync(survivors);
        state.lose_unsynced();
        let driver = state.driver.clone();
        drop(state);

        notify_driver(driver.as_ref(), &synced);
    }

    /// Lets a simulation decide when to sync, with [`Self::begin_sync`] and [`Self::finish_sync`].
    pub fn set_driver(&self, driver: Arc<dyn Driver>) {
        self.state.lock().driver = Some(driver);
    }

    /// Begins a sync of everything that is written now.
    pub fn begin_sync(&self) -> PendingSync {
        let state = self.state.lock();
        PendingSync {
            epoch: state.epoch,
            sequence: state.sequence,
            began: Instant::now(),
        }
    }

    /// Finishes a sync and notifies its waiters in order. Returns `false` if their process has
    /// ended.
    pub fn finish_sync(&self, sync: PendingSync) -> bool {
        let mut state = self.state.lock();
        if state.epoch != sync.epoch {
            return false;
        }

        let covered_batches = state
            .pending
            .partition_point(|(sequence, _)| *sequence <= sync.sequence);
        let synced = state.sync(covered_batches);

        let covered_completions = state
            .completions
            .partition_point(|(sequence, _)| *sequence <= sync.sequence);
        let completions: Vec<_> = state
            .completions
            .drain(..covered_completions)
            .map(|(_, completion)| completion)
            .collect();

        // Unlock before the callbacks, which are allowed to use the disk.
        let driver = state.driver.clone();
        let progress = Arc::clone(&state.progress);
        drop(state);

        notify_driver(driver.as_ref(), &synced);
        progress.lock_extent().fsync_time = sync.began.elapsed();
        progress.complete(completions);
        true
    }

    /// Fails a sync, which loses all unsynced writes and stops the process. Returns `false` if the
    /// process had already ended.
    pub fn fail_sync(&self, sync: PendingSync) -> bool {
        let mut state = self.state.lock();
        if state.epoch != sync.epoch {
            return false;
        }

        state.lose_unsynced();
        fail(state, "fsync of the write-ahead log", EIO);
        true
    }

    /// Fills the disk, or makes space again. The next write to a full disk ends the process.
    pub fn set_full(&self, full: bool) {
        self.state.lock().full = full;
    }

    /// Delays all syncs until [`Self::sync`] or until this is called with `false`.
    pub fn hold_syncs(&self, syncs_held: bool) {
        self.state.lock().syncs_held = syncs_held;
        if !syncs_held {
            self.sync();
        }
    }

    /// Syncs now and notifies the waiters in order.
    pub fn sync(&self) {
        let sync = self.begin_sync();
        self.finish_sync(sync);
    }

    /// Returns the number of unsynced batches.
    pub fn unsynced(&self) -> usize {
        self.state.lock().pending.len()
    }

    /// Returns the synced entries that are not purged.
    pub fn durable_log(&self) -> Vec<LogId> {
        let state = self.state.lock();
        let rows = &state.durable.rows;
        let purged = rows
            .get(&(ColumnFamilyId::Meta, PURGED.to_vec()))
            .and_then(|frame| codec::decode_form::<LogId>(frame).ok());

        rows.iter()
            .filter(|((family, _), _)| *family == ColumnFamilyId::Log)
            .filter_map(|(_, frame)| codec::decode_form::<Entry>(frame).ok())
            .map(|entry| entry.log_id)
            .filter(|id| Some(*id) > purged)
            .collect()
    }

    /// Returns a copy of everything that a process would read now.
    pub fn image(&self) -> DiskImage {
        self.state.lock().live.clone()
    }

    /// Kills any running process and replaces the disk's contents, like restoring a backup.
    pub fn set_image(&self, image: DiskImage) {
        let mut state = self.state.lock();
        state.end_process();
        state.pending.clear();
        state.overwrite = None;
        state.durable.clone_from(&image);
        state.live = image;
    }

    /// Kills any running process and erases the disk.
    pub fn wipe(&self) {
        self.set_image(DiskImage::default());
    }

    /// Ends any running process, and returns the epoch that identifies the next one.
    fn begin_process(&self) -> u64 {
        let mut state = self.state.lock();
        state.end_process();
        state.failed = None;
        state.epoch
    }

    /// Syncs and reads the database for the process of `epoch`.
    fn sync_and_load(&self, epoch: u64) -> Result<(MemoryDatabase, Inventory), StoreError> {
        // The database and the disk share this, so that `finish_sync` can report to the new log.
        let progress = Arc::<Progress>::default();
        self.lock_for(epoch)?.progress = Arc::clone(&progress);

        let database = MemoryDatabase {
            disk: self.clone(),
            epoch,
            progress,
        };
        // `Inventory::read` syncs first, because a crashed process can leave unsynced batches.
        let inventory = Inventory::read(&database)?;
        Ok((database, inventory))
    }

    /// Locks the disk on behalf of the process of `epoch`. Fails if that process has ended.
    fn lock_for(&self, epoch: u64) -> io::Result<MutexGuard<'_, DiskState>> {
        let state = self.state.lock();
        if state.epoch == epoch {
            return Ok(state);
        }

        let reason = state
            .failed
            .as_deref()
            .unwrap_or("this process has crashed and can no longer access its disk");
        Err(io::Error::other(reason))
    }
}

impl DiskState {
    /// Makes the oldest `batches` pending batches durable, and returns what to tell the driver.
    fn sync(&mut self, batches: usize) -> Vec<Synced> {
        let batches = batches.min(self.pending.len());
        let mut synced = Vec::new();
        for (_sequence, batch) in self.pending.drain(..batches) {
            self.durable.apply(&batch);
            if self.driver.is_some() {
                synced.extend(Synced::from_batch(&batch));
            }
        }
        synced
    }

    fn lose_unsynced(&mut self) {
        self.pending.clear();
        self.live = self.durable.clone();
    }

    fn end_process(&mut self) {
        self.epoch = self.epoch.saturating_add(1);
        self.completions.clear();
        // `Progress` is part of the process's memory, so its pending writes must not carry over.
        self.progress = Arc::default();
        self.locked = false;
    }
}

/// Stops the process, just as a real node exits when its disk fails.
fn fail(mut state: MutexGuard<'_, DiskState>, operation: &str, code: i32) -> io::Error {
    let reason = format!("{operation}: {}", io::Error::from_raw_os_error(code));
    state.end_process();
    state.failed = Some(reason.clone());
    let driver = state.driver.clone();
    drop(state);

    if let Some(driver) = driver {
        driver.stopped(&reason);
    }
    io::Error::other(reason)
}

fn notify_driver(driver: Option<&Arc<dyn Driver>>, synced: &[Synced]) {
    if let Some(driver) = driver
        && !synced.is_empty()
    {
        driver.durable(synced);
    }
}
