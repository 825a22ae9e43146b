//! Implements [`Files`] on a [`MemoryDisk`], so that simulated nodes use the real [`DataDir`].
//!
//! The disk has a `live` image, which the process reads, and a `durable` one, which survives a
//! power cut. An in-place write can be torn for a short time, as `overwrite.rs` explains.

use std::fmt::Debug;
use std::io;
use std::path::Path;
use std::sync::Arc;

use parking_lot::Mutex;
use rules::health::DiskHealth;
use tokio::time::{MissedTickBehavior, interval};

use super::MemoryDisk;
use crate::data_dir::create::write_initial_files;
use crate::data_dir::files::{Files, PeriodicTask};
use crate::data_dir::layout::IDENTITY;
use crate::data_dir::{DataDir, DataDirError};
use crate::database::{Log, StoreError};
use crate::identity::{ClusterState, NodeKey};
use crate::rollback_guard::{INTERVAL, RollbackGuard};
use crate::runtime;

/// One process's handle to the files. Dropping it ends the process and unlocks the disk.
#[derive(Debug)]
struct MemoryFiles {
    disk: MemoryDisk,
    /// Identifies the simulated process, so that its reads and writes fail once it has crashed.
    epoch: u64,
}

impl MemoryDisk {
    /// Creates a node, as [`DataDir::create`] does.
    pub fn create_node(&self, key: NodeKey, cluster: ClusterState) -> Result<(), DataDirError> {
        if self.has_node() {
            return Err(DataDirError::Exists(self.path().to_owned()));
        }
        Ok(write_initial_files(&self.start(), key, cluster)?)
    }

    /// Starts the node, as [`DataDir::open`] does. `nonce` must be different for each start.
    pub fn open_node(&self, nonce: [u8; 16]) -> Result<DataDir, DataDirError> {
        if !self.has_node() {
            return Err(DataDirError::Empty(self.path().to_owned()));
        }
        if self.state.lock().locked {
            return Err(DataDirError::Locked(self.path().to_owned()));
        }
        DataDir::load(Arc::new(self.start()), None, nonce)
    }

    fn has_node(&self) -> bool {
        self.state.lock().live.files.contains_key(IDENTITY)
    }

    fn start(&self) -> MemoryFiles {
        let epoch = self.begin_process();
        self.state.lock().locked = true;
        MemoryFiles {
            disk: self.clone(),
            epoch,
        }
    }

    fn path(&self) -> &Path {
        Path::new("memory")
    }
}

impl Files for MemoryFiles {
    fn path(&self) -> &Path {
        self.disk.path()
    }

    fn read(&self, name: &'static str) -> Result<Vec<u8>, DataDirError> {
        let mut state = self.disk.lock_for(self.epoch)?;
        // `Files::read` also syncs the file, so an earlier in-place write can no longer be torn.
        state.finish_overwrite(name);
        let file = state.live.files.get(name).cloned();
        file.ok_or_else(|| DataDirError::damaged(&self.path().join(name), "the file is missing"))
    }

    fn write(&self, name: &'static str, bytes: &[u8]) -> io::Result<()> {
        let mut state = self.disk.lock_for(self.epoch)?;
        state.finish_overwrite(name);
        state.durable.files.insert(name, bytes.to_owned());
        state.live.files.insert(name, bytes.to_owned());
        Ok(())
    }

    fn overwrite(
        &self,
        name: &'static str,
        expected: &[u8],
        offset: usize,
        bytes: &[u8],
    ) -> io::Result<bool> {
        Ok(self
            .disk
            .lock_for(self.epoch)?
            .begin_overwrite(name, expected, offset, bytes))
    }

    fn check_disk(&self) -> DiskHealth {
        if self.disk.state.lock().full {
            DiskHealth::Full
        } else {
            DiskHealth::Healthy
        }
    }

    fn open_database(&self, _guard: &RollbackGuard) -> Result<Log, StoreError> {
        // RocksDB needs the guard to judge a torn WAL tail, but this disk loses only whole batches.
        // `DataDir::open_store` still checks the log against the guard.
        let (database, inventory) = self.disk.sync_and_load(self.epoch)?;
        inventory.check(&database)?;
        Ok(Log::new(database, inventory))
    }

    fn run_periodically(&self, task: Box<dyn PeriodicTask>) -> io::Result<Box<dyn Debug + Send>> {
        let slot = Arc::new(Mutex::new(Some(task)));
        runtime::spawn(write_until_closed(Arc::clone(&slot)));
        Ok(Box::new(CloseOnDrop(slot)))
    }
}

impl Drop for MemoryFiles {
    fn drop(&mut self) {
        if let Ok(mut state) = self.disk.lock_for(self.epoch) {
            state.end_process();
        }
    }
}

/// Holds the periodic task until it is closed.
type TaskSlot = Arc<Mutex<Option<Box<dyn PeriodicTask>>>>;

#[derive(Debug)]
struct CloseOnDrop(TaskSlot);

impl Drop for CloseOnDrop {
    fn drop(&mut self) {
        if let Some(task) = self.0.lock().take() {
            // This fails after a simulated crash, which correctly leaves no final write.
            task.close().ok();
        }
    }
}

/// Runs the task until it is closed, or until a write fails because the process has ended.
async fn write_until_closed(slot: TaskSlot) {
    let mut tick = interval(INTERVAL);
    tick.set_missed_tick_behavior(MissedTickBehavior::Delay);

    loop {
        tick.tick().await;
        let result = match slot.lock().as_mut() {
            Some(task) => task.write(),
            None => return,
        };
        if result.is_err() {
            return;
        }
    }
}
