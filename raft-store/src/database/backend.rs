//! The interface that RocksDB and the simulated disk both implement.
//!
//! A `Completion` notifies the task that is waiting for a write. The database runs it through its
//! `Progress`, which tracks how much of the log is durable. *Sequence numbers* count the database's
//! writes, and are unrelated to Raft's log indexes.

use std::{fmt::Debug, io, path::Path};

use super::error::StoreError;
use super::progress::{Completion, Progress};
use super::rows::{self, Batch, ColumnFamilyId};
use crate::codec::{self, SerdeForm};
use crate::types::{LogId, SnapshotMeta};

/// A key and its value, which is a [`codec`] frame.
pub(crate) type Row = (Vec<u8>, Vec<u8>);

/// The rows of a column family, in key order.
pub(crate) type Rows<'a> = Box<dyn Iterator<Item = Result<Row, StoreError>> + 'a>;

/// An ordered key-value store with atomic batches, plus a separately stored snapshot.
pub(crate) trait Database: Debug + Send + Sync {
    /// Returns the path to show in error messages.
    fn path(&self) -> &Path;

    fn progress(&self) -> &Progress;

    fn value(&self, family: ColumnFamilyId, key: &[u8]) -> Result<Option<Vec<u8>>, StoreError>;

    /// Iterates over the rows whose key is at least `first`.
    fn rows(&self, family: ColumnFamilyId, first: &[u8]) -> Result<Rows<'_>, StoreError>;

    /// Queues a batch, and runs `completion` once the batch has been written and synced.
    fn write(&self, batch: Batch, completion: Completion) -> io::Result<()>;

    /// Writes and syncs a batch on the calling thread, and returns its last sequence number. This
    /// bypasses the queue, so it must precede the first call to [`Self::write`].
    fn write_at_startup(&self, batch: Batch) -> io::Result<u64>;

    /// Syncs everything written so far, and returns the last sequence number known to be durable.
    fn sync(&self) -> io::Result<u64>;

    /// Durably replaces the snapshot, unless the current one is newer.
    fn publish_snapshot(&self, meta: &SnapshotMeta, bytes: &[u8]) -> io::Result<()>;

    /// Reads the published snapshot.
    fn snapshot(&self) -> io::Result<Option<(SnapshotMeta, Vec<u8>)>>;
}

impl dyn Database + '_ {
    /// Reads and decodes a named row, such as the vote.
    pub(super) fn decode_row<T: SerdeForm>(
        &self,
        family: ColumnFamilyId,
        key: &[u8],
    ) -> Result<Option<T>, StoreError> {
        let Some(frame) = self.value(family, key)? else {
            return Ok(None);
        };

        let value = codec::decode_form(&frame).map_err(|error| {
            let name = String::from_utf8_lossy(key);
            let family = family.name();
            StoreError::undecodable(self.path(), &format!("row {name} of {family}"), &error)
        })?;
        Ok(Some(value))
    }

    /// Returns the ID of the entry that is stored at `index`.
    pub(crate) fn log_id_at(&self, index: u64) -> Result<Option<LogId>, StoreError> {
        let key = rows::log_key(index);
        let Some(frame) = self.value(ColumnFamilyId::Log, &key)? else {
            return Ok(None);
        };

        let entry = rows::decode_entry(self.path(), &key, &frame)?;
        Ok(Some(entry.log_id))
    }
}
