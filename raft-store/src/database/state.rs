//! The applied state on disk: the snapshot beside the log, and the rows of versions up to 0.4.0.

use std::io;

use rules::mutant::{self, Mutant};

use super::rows::{APPLIED, Batch, Family, MEMBERSHIP, PURGED, ROW, ROW_END, log_key};
use super::{Log, check};
use crate::types::{LogId, SnapshotMeta};

/// The name of a row of the state and its value, which is a frame of the codec.
pub(crate) type Row = (Vec<u8>, Vec<u8>);

impl Log {
    /// Replaces the snapshot and syncs it, unless the published one is newer.
    pub fn publish_snapshot(&self, meta: &SnapshotMeta, bytes: &[u8]) -> io::Result<()> {
        if mutant::active(Mutant::PurgeBeforeSnapshotDurable) {
            return Ok(());
        }
        self.database.publish_snapshot(meta, bytes)
    }

    /// Reads the published snapshot.
    pub fn snapshot(&self) -> io::Result<Option<(SnapshotMeta, Vec<u8>)>> {
        self.database.snapshot()
    }

    /// Reads the rows that an earlier version has left, sorted by name, and up to which entry they go.
    pub(crate) fn legacy_rows(&self) -> io::Result<(SnapshotMeta, Vec<Row>)> {
        let database = self.database.as_ref();
        let mut rows = Vec::new();
        for row in database.rows(Family::State, ROW)? {
            let (key, value) = row?;
            rows.extend(key.strip_prefix(ROW).map(|name| (name.to_vec(), value)));
        }
        let meta = SnapshotMeta {
            last_log_id: check::row(database, Family::State, APPLIED)?,
            last_membership: check::row(database, Family::State, MEMBERSHIP)?.unwrap_or_default(),
        };
        Ok((meta, rows))
    }

    /// Deletes these rows durably, and the log up to the entry `purged`. The published snapshot must cover
    /// both. After a purge, the database must be opened again.
    pub(crate) fn delete_legacy_rows(&self, purged: Option<LogId>) -> io::Result<()> {
        let mut batch = Batch::default();
        batch.delete(Family::State, APPLIED, ROW_END); // all keys
        if let Some(purged) = purged {
            batch.put_form(Family::Meta, PURGED, &purged)?;
            let end = purged.index.saturating_add(1);
            batch.delete(Family::Log, &log_key(0), &log_key(end));
        }
        self.database.write(batch, None)?;
        self.sync().map(drop)
    }
}
