//! The production database, backed by RocksDB.
//!
//! All column families share one write-ahead log (WAL), so a crash leaves a prefix of all writes.
//! A dedicated thread writes the queued batches, syncs them together and only then notifies their
//! waiters. If a write or a sync fails, the process exits with code 74.
//!
//! **Invariant:** every write is synced before the next one begins. RocksDB can start a new WAL file
//! at any write, and a power cut could otherwise leave a gap at the end of the previous one.
//!
//! **Invariant:** [`open`] never creates a database, so lost data can't be mistaken for a node that
//! has never signed.

mod backend;
mod preallocate;
mod read_only;
mod torn;
mod wal;

use std::path::Path;

use rocksdb::DB;

pub use self::backend::OPEN_TABLES_MAX;
use self::backend::{database_options, families, load};
use self::read_only::ReadOnlyDatabase;
use self::torn::LogEnd;
use crate::database::check::Inventory;
use crate::database::rows::Batch;
use crate::database::{Log, StoreError};
use crate::disk;
use crate::rollback_guard::RollbackGuard;

/// Creates an empty database, durably.
pub fn create(path: &Path) -> Result<(), StoreError> {
    disk::create_dir(path)?;

    let mut options = database_options().map_err(|error| StoreError::from_rocksdb(path, &error))?;
    options.set_error_if_exists(true);
    options.create_if_missing(true);
    options.create_missing_column_families(true);

    let db = DB::open_cf_descriptors(&options, path, families())
        .map_err(|error| StoreError::from_rocksdb(path, &error))?;
    // `true` makes RocksDB fsync the WAL after flushing it.
    db.flush_wal(true)
        .map_err(|error| StoreError::from_rocksdb(path, &error))?;
    drop(db);

    disk::sync_ancestors(path)?;
    Ok(())
}

/// Opens an existing database and its snapshot file, checks them and makes their contents durable.
///
/// If the WAL has an unreadable tail that is newer than `guard`, the tail is discarded first.
/// RocksDB then replays the WAL into synced tables and starts a new WAL file.
///
/// The caller must still check the opened log against the guard, which is used here only to judge a
/// torn tail. Only tests pass no guard.
pub fn open(
    path: &Path,
    snapshot: &Path,
    guard: Option<&RollbackGuard>,
) -> Result<Log, StoreError> {
    check_exists(path)?;

    let wal_end = match guard {
        Some(guard) => torn::truncate_torn_tail(path, snapshot, guard)?,
        None => LogEnd::default(),
    };
    let (database, mut inventory) = load(path, snapshot)?;
    // Prefer the number that we read from the WAL. RocksDB's own can come from its manifest, which
    // can be ahead of the WAL and would then hide lost writes from the guard.
    inventory.sequence = wal_end.sequence.or(inventory.sequence);
    inventory.torn = wal_end.torn;

    // Start the new WAL file with a synced, empty record that carries the current sequence number.
    // Without it, we couldn't tell how many writes were lost if the first real record is torn.
    let log = Log::new(database, inventory);
    log.write_at_startup(Batch::default())?;
    Ok(log)
}

/// Opens and checks a database like [`open`], but writes nothing, so a node can be using it. If
/// that node replaces a file meanwhile, the result can be a false error.
pub(crate) fn open_read_only(
    path: &Path,
    snapshot: &Path,
    guard: &RollbackGuard,
) -> Result<Log, StoreError> {
    check_exists(path)?;

    let logs = torn::predict(path, guard)?;
    let database = ReadOnlyDatabase::open(path, snapshot, &logs)?;
    let mut inventory = Inventory::read(&database)?;
    inventory.check(&database)?;
    inventory.sequence = logs.sequence.or_else(|| Some(database.last_sequence()));
    Ok(Log::new(database, inventory))
}

fn check_exists(path: &Path) -> Result<(), StoreError> {
    if !disk::exists(&path.join("CURRENT"))? {
        return Err(StoreError::damaged(path, "the database is missing"));
    }
    Ok(())
}
