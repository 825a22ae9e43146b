//! The database of a node: its Raft log, and a snapshot of the applied state.
//!
//! It is a RocksDB, or a simulated disk that can lose what was not synced. Everything above the
//! trait `Database` is the same for both.

pub(crate) mod check;
mod entry_cache;
mod error;
mod log;
pub(crate) mod progress;
pub(crate) mod rows;
mod state;

use std::{fmt::Debug, io, path::Path};

pub(crate) use self::state::Row;
pub use self::{check::TornTail, error::StoreError, log::Log, progress::DurableExtent};
use self::{
    progress::{Completion, Progress},
    rows::{Batch, Family},
};
use crate::types::SnapshotMeta;

/// The rows of a family, sorted by key.
pub(crate) type Rows<'a> = Box<dyn Iterator<Item = Result<Row, StoreError>> + 'a>;

/// A database with atomic batches, and a snapshot beside it.
pub(crate) trait Database: Debug + Send + Sync {
    /// Returns the path, for errors.
    fn path(&self) -> &Path;

    /// Returns what is durable so far.
    fn progress(&self) -> &Progress;

    /// Returns the value of a row.
    fn value(&self, family: Family, key: &[u8]) -> Result<Option<Vec<u8>>, StoreError>;

    /// Returns the rows from the key `first` on.
    fn rows(&self, family: Family, first: &[u8]) -> Result<Rows<'_>, StoreError>;

    /// Queues a batch, and completes `job` once that is written and synced. Without a job, the batch is
    /// written immediately, perhaps before queued ones, and synced with a later one.
    fn write(&self, batch: Batch, completion: Option<Completion>) -> io::Result<()>;

    /// Syncs everything, and returns the number of the last write that is certainly synced.
    fn sync(&self) -> io::Result<u64>;

    /// Replaces the snapshot and syncs it, unless the published one is newer.
    fn publish_snapshot(&self, meta: &SnapshotMeta, bytes: &[u8]) -> io::Result<()>;

    /// Reads the published snapshot.
    fn snapshot(&self) -> io::Result<Option<(SnapshotMeta, Vec<u8>)>>;
}
