//! Implements [`Database`] on RocksDB, with a thread that writes and syncs the queued batches.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::{Arc, mpsc};
use std::time::Instant;

use rocksdb::{
    ColumnFamily, ColumnFamilyDescriptor, DB, DBCompressionType, DBRecoveryMode, Direction,
    IteratorMode, Options, WriteBatch,
};

use super::preallocate::Preallocator;
use crate::database::StoreError;
use crate::database::backend::{Database, Rows};
use crate::database::check::Inventory;
use crate::database::progress::{Completion, Progress};
use crate::database::rows::{Batch, ColumnFamilyId, Write};
use crate::disk;
use crate::snapshot::SnapshotFile;
use crate::types::SnapshotMeta;
use crate::worker::Worker;

/// The total WAL size at which RocksDB flushes its memtables so that it can delete old WAL files.
const WAL_LIMIT: u64 = 16 << 20;

/// The size of each column family's memtable.
const MEMTABLE_BYTES: usize = 4 << 20;

/// The maximum number of table files that RocksDB keeps open. It reopens the others on demand.
pub const OPEN_TABLES_MAX: u16 = 64;

#[derive(Debug)]
pub(super) struct RocksDatabase {
    // Declared first, so that the thread is joined before the database is closed.
    sync_thread: Worker<(Batch, Completion)>,
    connection: Arc<Connection>,
    snapshot: SnapshotFile,
}

/// The part of the database that is shared with the sync thread.
#[derive(Debug)]
pub(super) struct Connection {
    pub(super) db: DB,
    pub(super) path: PathBuf,
    pub(super) progress: Progress,
}

/// Opens an existing database and its snapshot file, and starts the sync thread. The inventory
/// describes what they contain, and is checked for consistency but not against the rollback guard.
pub(super) fn load(path: &Path, snapshot: &Path) -> Result<(RocksDatabase, Inventory), StoreError> {
    let db = database_options()
        .and_then(|options| DB::open_cf_descriptors(&options, path, families()))
        .map_err(|error| StoreError::from_rocksdb(path, &error))?;
    let connection = Arc::new(Connection {
        db,
        path: path.to_owned(),
        progress: Progress::default(),
    });
    // Opening creates files, including a new WAL, whose names must survive a power cut too.
    disk::sync_dir(path)?;

    let snapshot = SnapshotFile::open(snapshot.to_owned())
        .map_err(|error| StoreError::from_read(snapshot, error))?;
    let shared = Arc::clone(&connection);
    let database = RocksDatabase {
        sync_thread: Worker::start("wal-sync", move |queue| shared.run_sync_loop(&queue))?,
        connection,
        snapshot,
    };

    let mut inventory = Inventory::read(&database)?;
    inventory.check(&database)?;
    inventory.sequence = Some(database.connection.db.latest_sequence_number());
    Ok((database, inventory))
}

impl Connection {
    pub(super) fn family(&self, family: ColumnFamilyId) -> Result<&ColumnFamily, StoreError> {
        self.db.cf_handle(family.name()).ok_or_else(|| {
            StoreError::damaged(
                &self.path,
                format!("column family {} is missing", family.name()),
            )
        })
    }

    pub(super) fn value(
        &self,
        family: ColumnFamilyId,
        key: &[u8],
    ) -> Result<Option<Vec<u8>>, StoreError> {
        let family = self.family(family)?;
        self.db
            .get_cf(family, key)
            .map_err(|error| StoreError::from_rocksdb(&self.path, &error))
    }

    pub(super) fn rows(
        &self,
        family: ColumnFamilyId,
        first: &[u8],
    ) -> Result<Rows<'_>, StoreError> {
        let family = self.family(family)?;
        let mode = IteratorMode::From(first, Direction::Forward);
        let rows = self.db.iterator_cf(family, mode);
        Ok(Box::new(rows.map(|row| match row {
            Ok((key, value)) => Ok((key.into_vec(), value.into_vec())),
            Err(error) => Err(StoreError::from_rocksdb(&self.path, &error)),
        })))
    }

    /// Writes a batch without syncing it, so it survives a process crash but not a power cut.
    fn write(&self, Batch { writes }: Batch) -> Result<(), StoreError> {
        let mut batch = WriteBatch::default();
        for write in writes {
            match write {
                Write::Put { family, key, value } => batch.put_cf(self.family(family)?, key, value),
                Write::Delete { family, from, to } => {
                    batch.delete_range_cf(self.family(family)?, from, to);
                }
            }
        }

        if let Err(error) = self.db.write(batch) {
            disk::exit_on_io_error("write", &self.path, &error);
        }
        Ok(())
    }

    /// Syncs everything written so far, and returns the last sequence number known to be durable.
    fn sync(&self) -> u64 {
        // Read the number first, because the sync might not cover a concurrent write.
        let sequence = self.db.latest_sequence_number();
        // `true` makes RocksDB fsync the WAL after flushing it.
        if let Err(error) = self.db.flush_wal(true) {
            disk::exit_on_io_error("fsync of the write-ahead log", &self.path, &error);
        }
        sequence
    }

    /// Writes and syncs batches until the queue is closed. Batches that arrive during one sync
    /// share the next one (group commit).
    ///
    /// **Invariant:** waiters are notified in queue order, because openraft takes the completion of
    /// an append to mean that all earlier appends are durable too.
    fn run_sync_loop(&self, queue: &mpsc::Receiver<(Batch, Completion)>) {
        let mut preallocator = Preallocator::default();
        while let Ok(first) = queue.recv() {
            let mut combined = Batch::default();
            let mut completions = Vec::new();
            for (Batch { writes }, completion) in std::iter::once(first).chain(queue.try_iter()) {
                combined.writes.extend(writes);
                completions.push(completion);
            }

            if let Err(error) = self.write(combined) {
                disk::exit_on_io_error("write", &self.path, &error);
            }

            let started = Instant::now();
            let sequence = preallocator.sync_and_extend(&self.path, || self.sync());
            self.progress.lock_extent().fsync_time = started.elapsed();
            self.progress.record_sync(sequence);

            self.progress.complete(completions);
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

    fn value(&self, family: ColumnFamilyId, key: &[u8]) -> Result<Option<Vec<u8>>, StoreError> {
        self.connection.value(family, key)
    }

    fn rows(&self, family: ColumnFamilyId, first: &[u8]) -> Result<Rows<'_>, StoreError> {
        self.connection.rows(family, first)
    }

    fn write(&self, batch: Batch, completion: Completion) -> io::Result<()> {
        self.sync_thread.queue((batch, completion))
    }

    fn write_at_startup(&self, batch: Batch) -> io::Result<u64> {
        self.connection.write(batch)?;
        self.sync()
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
pub(super) fn families() -> [ColumnFamilyDescriptor; 3] {
    ColumnFamilyId::ALL.map(|family| ColumnFamilyDescriptor::new(family.name(), options()))
}

/// Returns the options for the database as a whole.
///
/// **Invariant:** RocksDB never appends to the live manifest, where a torn record would look like
/// corruption. With both limits at zero, it syncs a complete new manifest for every change and then
/// renames `CURRENT`. Ours is about 1 KB, and changes a few times a day.
pub(super) fn database_options() -> Result<Options, rocksdb::Error> {
    options().get_options_from_string("max_manifest_file_size=0;max_manifest_space_amp_pct=0")
}

/// Returns the common options. `tests/store/wal_matrix.rs` tests those that affect recovery.
fn options() -> Options {
    let mut options = Options::default();
    options.create_if_missing(false);

    // Tolerate a torn WAL tail, but no other corruption. The default mode would silently drop every
    // synced record after a flipped bit. `torn.rs` handles the torn tails that this mode rejects.
    options.set_wal_recovery_mode(DBRecoveryMode::TolerateCorruptedTailRecords);
    // Detect a WAL file that is missing or too short.
    options.set_track_and_verify_wals_in_manifest(true);
    // A recycled WAL file ends with stale records, which would look like a torn tail.
    options.set_recycle_log_file_num(0);
    options.set_paranoid_checks(true);
    // Pass every write to the kernel immediately, so that it survives a process crash.
    options.set_manual_wal_flush(false);

    // Leave enough file descriptors for network connections.
    options.set_max_open_files(OPEN_TABLES_MAX.into());
    // The default starts 16 threads for each family, which takes longer than opening its few
    // tables.
    options.set_max_file_opening_threads(1);

    // Limit the size of the directory: logs, tables and RocksDB's own text log.
    options.set_max_total_wal_size(WAL_LIMIT);
    options.set_write_buffer_size(MEMTABLE_BYTES);
    options.set_target_file_size_base(4 << 20);
    options.set_max_bytes_for_level_base(16 << 20);
    options.set_keep_log_file_num(3);
    options.set_max_log_file_size(1 << 20);
    options.set_compression_type(DBCompressionType::None);
    options.set_max_background_jobs(2);
    options
}
