//! One RocksDB for each node, with the column families `meta`, `log` and `state`. They share one
//! write-ahead log, so after a crash there is a prefix of all writes.
//!
//! One thread writes and syncs what is queued, and notifies the waiters only then. A
//! failed write or sync ends the process with exit code 74.
//!
//! **Invariant:** `create` and `open` are separate. `open` never creates a database.

mod preallocate;
mod torn;
mod wal;

use std::io;
use std::path::{Path, PathBuf};
use std::sync::{Arc, mpsc};
use std::time::Instant;

use rocksdb::{
    ColumnFamily, ColumnFamilyDescriptor, DB, DBCompressionType, DBRecoveryMode, Direction,
    IteratorMode, Options, WriteBatch,
};

use self::preallocate::Preallocator;
use crate::database::check::Inventory;
use crate::database::progress::{Completion, Progress};
use crate::database::rows::{Batch, Family, Write};
use crate::database::{Database, Log, Rows, StoreError};
use crate::disk;
use crate::rollback_guard::RollbackGuard;
use crate::snapshot::SnapshotFile;
use crate::types::SnapshotMeta;
use crate::worker::Worker;

/// Above this number of bytes, RocksDB writes tables so that it can delete the oldest write-ahead
/// logs.
const WAL_LIMIT: u64 = 16 << 20;

/// The size of a memory table in bytes. Each column family has one.
const MEMTABLE_BYTES: usize = 4 << 20;

/// The maximum number of open tables. RocksDB opens others when it reads them.
pub const OPEN_TABLES_MAX: u16 = 64;

/// A RocksDB, its sync thread and the snapshot beside it.
#[derive(Debug)]
struct RocksDatabase {
    // Dropped first: the thread ends before the database is closed.
    sync_thread: Worker<(Batch, Completion)>,
    connection: Arc<Connection>,
    snapshot: SnapshotFile,
}

/// An open RocksDB.
#[derive(Debug)]
struct Connection {
    db: DB,
    path: PathBuf,
    progress: Progress,
}

/// Creates an empty database, durably.
pub fn create(path: &Path) -> Result<(), StoreError> {
    disk::create_dir(path)?;
    let mut options = options();
    options.set_error_if_exists(true);
    options.create_if_missing(true);
    options.create_missing_column_families(true);
    let db = DB::open_cf_descriptors(&options, path, families())
        .map_err(|error| StoreError::opening(path, &error))?;
    db.flush_wal(true)
        .map_err(|error| StoreError::opening(path, &error))?;
    drop(db);
    disk::sync_ancestors(path)?;
    Ok(())
}

/// Opens a database, and checks and syncs everything in it. `snapshot` is the path of the published
/// snapshot. If the rollback guard allows it, an unreadable end of the write-ahead log is first cut
/// off.
///
/// RocksDB writes what it reads from the write-ahead logs into synced tables; this function then
/// syncs the new log and the snapshot.
pub fn open(
    path: &Path,
    snapshot: &Path,
    guard: Option<&RollbackGuard>,
) -> Result<Log, StoreError> {
    if !path.join("CURRENT").exists() {
        return Err(StoreError::damaged(path, "the database is missing"));
    }
    let logs = guard
        .map(|guard| torn::truncate_torn_tail(path, snapshot, guard))
        .transpose()?
        .unwrap_or_default();
    let (database, mut found) = load(path, snapshot)?;
    found.written = logs.written.or(found.written);
    found.torn = logs.torn;
    // The new log must start with the number that the guard will have. Otherwise a log that is torn
    // from its start could have had any number of writes.
    database.write(Batch::default(), None)?;
    let log = Log::new(database, found);
    log.sync()?;
    Ok(log)
}

fn load(path: &Path, snapshot: &Path) -> Result<(RocksDatabase, Inventory), StoreError> {
    let db = DB::open_cf_descriptors(&options(), path, families())
        .map_err(|error| StoreError::opening(path, &error))?;
    let connection = Arc::new(Connection {
        db,
        path: path.to_owned(),
        progress: Progress::default(),
    });
    disk::sync_dir(path)?;
    let snapshot = SnapshotFile::open(snapshot.to_owned())
        .map_err(|error| StoreError::from_read(snapshot, error))?;
    let shared = Arc::clone(&connection);
    let database = RocksDatabase {
        sync_thread: Worker::start("wal-sync", move |jobs| shared.run_sync_loop(&jobs))?,
        connection,
        snapshot,
    };
    let mut found = Inventory::read(&database)?;
    found.check(&database)?;
    found.written = Some(database.connection.written());
    Ok((database, found))
}

impl Connection {
    fn family(&self, family: Family) -> Result<&ColumnFamily, StoreError> {
        self.db.cf_handle(family.name()).ok_or_else(|| {
            StoreError::damaged(
                &self.path,
                format!("column family {} is missing", family.name()),
            )
        })
    }

    /// Writes a batch without a sync. It survives the end of the process, but not a power cut.
    fn write(&self, Batch(writes): Batch) -> Result<(), StoreError> {
        let mut batch = WriteBatch::default();
        for write in writes {
            match write {
                Write::Put(family, key, value) => batch.put_cf(self.family(family)?, key, value),
                Write::Delete(family, from, to) => {
                    batch.delete_range_cf(self.family(family)?, from, to);
                }
            }
        }
        if let Err(error) = self.db.write(batch) {
            disk::exit_on_io_error("write", &self.path, &error);
        }
        Ok(())
    }

    /// Returns the number of the last write. RocksDB also counts across restarts.
    fn written(&self) -> u64 {
        self.db.latest_sequence_number()
    }

    /// Syncs everything that was written, and returns the number of the last write that is
    /// certainly synced.
    fn sync(&self) -> u64 {
        let written = self.written();
        if let Err(error) = self.db.flush_wal(true) {
            disk::exit_on_io_error("fsync of the write-ahead log", &self.path, &error);
        }
        written
    }

    /// Writes and syncs queued batches, in a thread. One sync covers all that were queued before it starts.
    ///
    /// **Invariant:** waiters are notified in the order in which they were queued, because for
    /// openraft a later append includes all earlier ones.
    fn run_sync_loop(&self, jobs: &mpsc::Receiver<(Batch, Completion)>) {
        let mut preallocator = Preallocator::default();
        while let Ok(first) = jobs.recv() {
            let (mut all, mut group) = (Batch::default(), Vec::new());
            for (Batch(writes), completion) in std::iter::once(first).chain(jobs.try_iter()) {
                all.0.extend(writes);
                group.push(completion);
            }
            if let Err(error) = self.write(all) {
                disk::exit_on_io_error("write", &self.path, &error);
            }
            let started = Instant::now();
            let written = preallocator.sync_and_extend(&self.path, || self.sync());
            {
                let mut extent = self.progress.extent();
                extent.fsync_time = started.elapsed();
                extent.written = extent.written.max(Some(written));
            }
            self.progress.complete(group);
        }
    }
}

impl Database for RocksDatabase {
    fn path(&self) -> &Path {
        &self.connection.path
    }

    fn progress(&self) -> &Progress {
        &self.connection.progress
    }

    fn value(&self, family: Family, key: &[u8]) -> Result<Option<Vec<u8>>, StoreError> {
        let family = self.connection.family(family)?;
        let value = self.connection.db.get_cf(family, key);
        value.map_err(|error| StoreError::opening(self.path(), &error))
    }

    fn rows(&self, family: Family, first: &[u8]) -> Result<Rows<'_>, StoreError> {
        let family = self.connection.family(family)?;
        let mode = IteratorMode::From(first, Direction::Forward);
        let rows = self.connection.db.iterator_cf(family, mode);
        Ok(Box::new(rows.map(|row| match row {
            Ok((key, value)) => Ok((key.into_vec(), value.into_vec())),
            Err(error) => Err(StoreError::opening(self.path(), &error)),
        })))
    }

    fn write(&self, batch: Batch, completion: Option<Completion>) -> io::Result<()> {
        match completion {
            Some(completion) => self.sync_thread.queue((batch, completion)),
            None => Ok(self.connection.write(batch)?),
        }
    }

    fn sync(&self) -> io::Result<u64> {
        Ok(self.connection.sync())
    }

    fn publish_snapshot(&self, meta: &SnapshotMeta, bytes: &[u8]) -> io::Result<()> {
        self.snapshot.publish(meta, bytes)
    }

    fn snapshot(&self) -> io::Result<Option<(SnapshotMeta, Vec<u8>)>> {
        self.snapshot.read()
    }
}

/// Returns every family with our options, because `DB::open_cf` would use the defaults.
fn families() -> [ColumnFamilyDescriptor; 3] {
    Family::ALL.map(|family| ColumnFamilyDescriptor::new(family.name(), options()))
}

/// `tests/store/wal_matrix.rs` checks the options for recovery.
fn options() -> Options {
    let mut options = Options::default();
    options.create_if_missing(false);
    // RocksDB may drop a torn end of the log, and refuses any other damage. The default drops
    // synced records after a flipped bit. `torn.rs` handles what this mode cannot tell from damage.
    options.set_wal_recovery_mode(DBRecoveryMode::TolerateCorruptedTailRecords);
    // Notice a missing or short log.
    options.set_track_and_verify_wals_in_manifest(true);
    // A recycled log ends with old records, which look like a torn end.
    options.set_recycle_log_file_num(0);
    options.set_paranoid_checks(true);
    // Pass every write to the kernel immediately, so that it survives the end of the process.
    options.set_manual_wal_flush(false);
    // The process also needs files for its connections.
    options.set_max_open_files(OPEN_TABLES_MAX.into());
    // The default starts 16 threads for each family, which takes longer than opening its few tables.
    options.set_max_file_opening_threads(1);
    // Limit the size of the directory: logs, manifests and RocksDB's own text log.
    options.set_max_total_wal_size(WAL_LIMIT);
    options.set_write_buffer_size(MEMTABLE_BYTES);
    options.set_target_file_size_base(4 << 20);
    options.set_max_bytes_for_level_base(16 << 20);
    options.set_max_manifest_file_size(1 << 20);
    options.set_keep_log_file_num(3);
    options.set_max_log_file_size(1 << 20);
    options.set_compression_type(DBCompressionType::None);
    options.set_max_background_jobs(2);
    options
}
