//! Implements [`Database`] on RocksDB's read-only mode, which takes no lock and replays the
//! write-ahead log into memory.

use std::io;
use std::path::Path;

use rocksdb::{DB, DBRecoveryMode, IteratorMode, ReadOptions};

use super::backend::{Connection, database_options, families};
use super::torn::Prediction;
use crate::database::StoreError;
use crate::database::backend::{Database, Rows};
use crate::database::progress::{Completion, Progress};
use crate::database::rows::{Batch, ColumnFamilyId};
use crate::snapshot;
use crate::types::SnapshotMeta;

/// The lowest limit that RocksDB accepts. A running node needs its file descriptors.
const OPEN_FILES_MAX: i32 = 20;

/// The contents of a database and its snapshot file at the time that they were opened.
#[derive(Debug)]
pub(super) struct ReadOnlyDatabase {
    connection: Connection,
    snapshot: Option<(SnapshotMeta, Vec<u8>)>,
}

impl ReadOnlyDatabase {
    pub(super) fn open(
        path: &Path,
        snapshot: &Path,
        logs: &Prediction,
    ) -> Result<Self, StoreError> {
        let db =
            open_rocksdb(path, logs).map_err(|error| StoreError::from_rocksdb(path, &error))?;
        let connection = Connection {
            db,
            path: path.to_owned(),
            progress: Progress::default(),
        };
        verify_tables(&connection)?;

        // Read the snapshot last, so that it covers every entry that the log has purged.
        let snapshot =
            snapshot::read(snapshot).map_err(|error| StoreError::from_read(snapshot, error))?;
        Ok(Self {
            connection,
            snapshot,
        })
    }

    pub(super) fn last_sequence(&self) -> u64 {
        self.connection.db.latest_sequence_number()
    }
}

fn open_rocksdb(path: &Path, logs: &Prediction) -> Result<DB, rocksdb::Error> {
    let mut options = database_options()?;
    options.set_max_open_files(OPEN_FILES_MAX);
    // Stop at the first unreadable record, where a starting node would truncate the log. It could
    // also be a write in progress. Either way, the guard decides whether anything was lost.
    if !logs.keeps_damage {
        options.set_wal_recovery_mode(DBRecoveryMode::PointInTime);
    }

    let error_if_log_file_exists = false;
    DB::open_cf_descriptors_read_only(&options, path, families(), error_if_log_file_exists)
}

/// Reads every row, which verifies its block's checksum. That includes deleted rows, because the
/// next compaction would fail on them.
fn verify_tables(connection: &Connection) -> Result<(), StoreError> {
    for family in ColumnFamilyId::ALL {
        let mut options = ReadOptions::default();
        options.fill_cache(false);
        #[expect(deprecated, reason = "the bindings don't offer `VerifyChecksum`")]
        options.set_ignore_range_deletions(true);

        let family = connection.family(family)?;
        for row in connection
            .db
            .iterator_cf_opt(family, options, IteratorMode::Start)
        {
            row.map_err(|error| StoreError::from_rocksdb(&connection.path, &error))?;
        }
    }
    Ok(())
}

impl Database for ReadOnlyDatabase {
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

    fn write(&self, _batch: Batch, _completion: Completion) -> io::Result<()> {
        Err(read_only())
    }

    fn write_at_startup(&self, _batch: Batch) -> io::Result<u64> {
        Err(read_only())
    }

    fn sync(&self) -> io::Result<u64> {
        Ok(self.last_sequence())
    }

    fn publish_snapshot(&self, _meta: &SnapshotMeta, _bytes: &[u8]) -> io::Result<()> {
        Err(read_only())
    }

    fn snapshot(&self) -> io::Result<Option<(SnapshotMeta, Vec<u8>)>> {
        Ok(self.snapshot.clone())
    }
}

fn read_only() -> io::Error {
    io::Error::other("the database was opened only for reading")
}
