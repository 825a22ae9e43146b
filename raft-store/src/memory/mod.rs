//! A disk in memory for simulations and tests. It knows which writes are synced, and can crash and
//! lose power. Everything above [`Database`](crate::database) runs on it as on a RocksDB.
//!
//! After a restart, a node has only what is in the [`DiskImage`].
//!
//! Log and vote share one write-ahead log, as in RocksDB: after a power cut there is a
//! prefix of all batches. (`tests/store/wal_matrix.rs` shows that RocksDB cuts off a torn batch.)
//! The small files are replaced and synced in one step, but a power cut can tear an in-place write.
//!
//! **Invariant:** no configuration uses this (R7).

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
use crate::database::rows::{Batch, Family, PURGED};
use crate::database::{Log, StoreError};
use crate::types::{Entry, LogId};

/// The error codes of Linux for a failed and for a full disk.
const EIO: i32 = 5;
const ENOSPC: i32 = 28;

/// A disk in memory. Clones are the same disk.
#[derive(Debug, Clone, Default)]
pub struct MemoryDisk {
    state: Arc<Mutex<DiskState>>,
}

/// A sync in progress, and what it covers.
#[derive(Debug, Clone, Copy)]
#[must_use = "an unfinished sync notifies no waiter"]
pub struct PendingSync {
    epoch: u64,
    /// The number of the last write that it covers.
    written: u64,
    began: Instant,
}

#[derive(Default)]
struct DiskState {
    live: DiskImage,
    durable: DiskImage,
    /// The number of the last write.
    written: u64,
    /// The batches in `live` that are not in `durable`, with their numbers. A batch is atomic.
    pending: Vec<(u64, Batch)>,
    /// What to do when the batch with this number is synced.
    completions: Vec<(u64, Completion)>,
    overwrite: Option<Overwrite>,
    progress: Arc<Progress>,
    syncs_held: bool,
    full: bool,
    /// Why the disk ended the last process, if it did.
    failed: Option<String>,
    driver: Option<Arc<dyn Driver>>,
    /// Counts starts and crashes. A handle with another epoch belongs to an ended process.
    epoch: u64,
    /// Whether a process uses this disk.
    locked: bool,
}

impl std::fmt::Debug for DiskState {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Content")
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

    /// Opens log and state without a data directory. Everything is synced first, as in the real
    /// store. The handles of earlier starts no longer work.
    pub fn open_store(&self) -> Result<Log, StoreError> {
        let (database, found) = self.load(self.next_epoch())?;
        Ok(Log::new(database, found))
    }

    /// Kills the process. Unsynced writes stay in the page cache, and no waiter is notified.
    pub fn crash(&self) {
        self.state.lock().end_process();
    }

    /// Cuts the power. Only the first `survivors` unsynced batches have reached the disk.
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
        let mut state = self.state.lock();
        state.driver = Some(driver);
    }

    /// Begins a sync of everything that is written now.
    pub fn begin_sync(&self) -> PendingSync {
        let state = self.state.lock();
        PendingSync {
            epoch: state.epoch,
            written: state.written,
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
        let is_covered = |number: u64| number <= sync.written;
        let batches = state
            .pending
            .partition_point(|(number, _)| is_covered(*number));
        let synced = state.sync(batches);
        let completions = state
            .completions
            .partition_point(|(number, _)| is_covered(*number));
        let completions: Vec<_> = state
            .completions
            .drain(..completions)
            .map(|(_, completion)| completion)
            .collect();
        let (driver, progress) = (state.driver.clone(), Arc::clone(&state.progress));
        drop(state);
        notify_driver(driver.as_ref(), &synced);
        progress.extent().fsync_time = sync.began.elapsed();
        progress.complete(completions);
        true
    }

    /// Fails a sync: all unsynced writes are lost, and the process ends. Returns `false` if it had
    /// ended before.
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
            .get(&(Family::Meta, PURGED.to_vec()))
            .and_then(|frame| codec::decode_form::<LogId>(frame).ok());
        let entries = rows
            .iter()
            .filter(|((family, _), _)| *family == Family::Log)
            .filter_map(|(_, frame)| codec::decode_form::<Entry>(frame).ok());
        let ids = entries.map(|entry| entry.log_id);
        ids.filter(|id| Some(*id) > purged).collect()
    }

    /// Returns a copy of everything that a process would read now.
    pub fn image(&self) -> DiskImage {
        self.state.lock().live.clone()
    }

    /// Replaces the content of the disk. A running process ends.
    pub fn set_image(&self, image: DiskImage) {
        let mut state = self.state.lock();
        state.end_process();
        state.pending.clear();
        state.overwrite = None;
        state.durable.clone_from(&image);
        state.live = image;
    }

    /// Deletes the content of the disk. A running process ends.
    pub fn wipe(&self) {
        self.set_image(DiskImage::default());
    }

    fn next_epoch(&self) -> u64 {
        let mut state = self.state.lock();
        state.end_process();
        state.failed = None;
        state.epoch
    }

    /// Syncs and reads the database for the process of `epoch`.
    fn load(&self, epoch: u64) -> Result<(MemoryDatabase, Inventory), StoreError> {
        let progress = Arc::<Progress>::default();
        self.lock_for(epoch)?.progress = Arc::clone(&progress);
        let database = MemoryDatabase {
            disk: self.clone(),
            epoch,
            progress,
        };
        let found = Inventory::read(&database)?;
        Ok((database, found))
    }

    /// Locks the content for the process of `epoch`, if that still runs.
    fn lock_for(&self, epoch: u64) -> io::Result<MutexGuard<'_, DiskState>> {
        let state = self.state.lock();
        if state.epoch == epoch {
            return Ok(state);
        }
        let failed = state.failed.clone();
        let crashed = || "this process has crashed: its disk belongs to the next one".to_owned();
        Err(io::Error::other(failed.unwrap_or_else(crashed)))
    }
}

impl DiskState {
    /// Syncs the first `batches` unsynced batches, and returns what they contain.
    fn sync(&mut self, batches: usize) -> Vec<Synced> {
        let batches = batches.min(self.pending.len());
        let mut synced = Vec::new();
        for (_number, batch) in self.pending.drain(..batches) {
            self.durable.apply(&batch);
            if self.driver.is_some() {
                synced.extend(Synced::of(&batch));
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
        self.progress = Arc::default();
        self.locked = false;
    }
}

/// Ends the process, as a real node does when its disk fails.
fn fail(mut state: MutexGuard<'_, DiskState>, what: &str, code: i32) -> io::Error {
    let reason = format!("{what}: {}", io::Error::from_raw_os_error(code));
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
    if let Some(driver) = driver.filter(|_| !synced.is_empty()) {
        driver.durable(synced);
    }
}
