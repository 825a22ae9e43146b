//! Implements [`Database`] on a [`MemoryDisk`], in place of RocksDB.
//!
//! A batch goes to the disk's `live` image, which the process reads, and stays `pending` until a
//! sync adds it to the `durable` image, which survives a power cut. An *epoch* identifies one
//! simulated process. The disk's *driver*, if it has one, is the simulator's hook for deciding when
//! a queued write is synced.

use std::collections::BTreeMap;
use std::io;
use std::path::Path;
use std::sync::Arc;

use super::{ENOSPC, MemoryDisk, fail, notify_driver};
use crate::database::StoreError;
use crate::database::backend::{Database, Rows};
use crate::database::progress::{Completion, Progress};
use crate::database::rows::{Batch, ColumnFamilyId, Write};
use crate::snapshot;
use crate::types::SnapshotMeta;

const SNAPSHOT: &str = "snapshot";

/// A copy of everything on a disk.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct DiskImage {
    pub(super) rows: BTreeMap<(ColumnFamilyId, Vec<u8>), Vec<u8>>,
    pub(super) files: BTreeMap<&'static str, Vec<u8>>,
}

impl DiskImage {
    /// Takes everything outside the database from `other`, to simulate restoring only the database.
    pub fn with_files_of(self, other: &Self) -> Self {
        Self {
            files: other.files.clone(),
            ..self
        }
    }

    pub(super) fn apply(&mut self, Batch { writes }: &Batch) {
        for write in writes {
            match write {
                Write::Put { family, key, value } => {
                    self.rows.insert((*family, key.clone()), value.clone());
                }
                Write::Delete { family, from, to } => {
                    let deleted = (*family, from.clone())..(*family, to.clone());
                    self.rows.retain(|key, _| !deleted.contains(key));
                }
            }
        }
    }
}

/// One process's handle to the database. Every operation fails once that process has ended.
#[derive(Debug)]
pub(super) struct MemoryDatabase {
    pub(super) disk: MemoryDisk,
    pub(super) epoch: u64,
    /// Tells the log which of its writes are synced. The disk updates it when a sync finishes.
    pub(super) progress: Arc<Progress>,
}

impl MemoryDatabase {
    /// Returns the batch's sequence number.
    fn write_unsynced(&self, batch: Batch) -> io::Result<u64> {
        let mut state = self.disk.lock_for(self.epoch)?;
        if state.full {
            return Err(fail(state, "write", ENOSPC));
        }

        state.live.apply(&batch);
        state.sequence = state.sequence.saturating_add(1);
        let sequence = state.sequence;
        state.pending.push((sequence, batch));
        Ok(sequence)
    }
}

impl Database for MemoryDatabase {
    fn path(&self) -> &Path {
        Path::new("db")
    }

    fn progress(&self) -> &Progress {
        &self.progress
    }

    fn value(&self, family: ColumnFamilyId, key: &[u8]) -> Result<Option<Vec<u8>>, StoreError> {
        let state = self.disk.lock_for(self.epoch)?;
        Ok(state.live.rows.get(&(family, key.to_vec())).cloned())
    }

    fn rows(&self, family: ColumnFamilyId, first: &[u8]) -> Result<Rows<'_>, StoreError> {
        let state = self.disk.lock_for(self.epoch)?;
        let rows = state
            .live
            .rows
            .range((family, first.to_vec())..)
            .take_while(|((other, _), _)| *other == family)
            .map(|((_, key), value)| Ok((key.clone(), value.clone())));
        Ok(Box::new(rows.collect::<Vec<_>>().into_iter()))
    }

    fn write(&self, batch: Batch, completion: Completion) -> io::Result<()> {
        let sequence = self.write_unsynced(batch)?;

        // This is true only for a deliberate bug that the simulator must detect.
        if completion.skips_sync() {
            self.progress.complete([completion]);
            return Ok(());
        }

        let mut state = self.disk.lock_for(self.epoch)?;
        state.completions.push((sequence, completion));
        let syncs_held = state.syncs_held;
        let driver = state.driver.clone();
        drop(state);

        match driver {
            Some(driver) => driver.sync_requested(),
            None if syncs_held => {}
            None => self.disk.sync(),
        }
        Ok(())
    }

    fn write_at_startup(&self, batch: Batch) -> io::Result<u64> {
        self.write_unsynced(batch)?;
        self.sync()
    }

    /// Leaves the waiters of queued writes alone. As in production, they're notified when their own
    /// sync finishes.
    fn sync(&self) -> io::Result<u64> {
        let mut state = self.disk.lock_for(self.epoch)?;
        let synced = state.sync(usize::MAX);
        let sequence = state.sequence;
        let driver = state.driver.clone();
        drop(state);

        notify_driver(driver.as_ref(), &synced);
        Ok(sequence)
    }

    fn publish_snapshot(&self, meta: &SnapshotMeta, bytes: &[u8]) -> io::Result<()> {
        let published = self.snapshot()?.and_then(|(meta, _)| meta.last_log_id);
        if meta.last_log_id < published {
            return Ok(());
        }

        let file = [snapshot::header(meta, bytes)?.as_slice(), bytes].concat();
        let mut state = self.disk.lock_for(self.epoch)?;
        state.durable.files.insert(SNAPSHOT, file.clone());
        state.live.files.insert(SNAPSHOT, file);
        Ok(())
    }

    fn snapshot(&self) -> io::Result<Option<(SnapshotMeta, Vec<u8>)>> {
        let state = self.disk.lock_for(self.epoch)?;
        let file = state.live.files.get(SNAPSHOT);
        file.map(|file| snapshot::decode(file)).transpose()
    }
}
