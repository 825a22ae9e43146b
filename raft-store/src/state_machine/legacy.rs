//! Migrates the state of versions up to 0.4.0, which stored it in RocksDB, to a snapshot.

use std::io;

use super::apply::apply_membership;
use super::{rows, snapshot_format};
use crate::database::Log;

/// Replaces the [rows] written by versions 0.1.0 to 0.4.0 with a
/// snapshot.
///
/// The snapshot is durable before the rows are deleted, so this is safe to repeat after a crash.
pub(super) fn migrate_rows(log: &Log) -> io::Result<()> {
    let (meta, rows) = log.legacy_rows()?;
    if rows.is_empty() {
        if meta.last_log_id.is_some() {
            return Err(rows::damaged("all rows are missing"));
        }
        return Ok(());
    }

    let (state, _hash) = rows::decode_all(&rows)?;
    log.publish_snapshot(
        &meta,
        &snapshot_format::write_snapshot(meta.last_log_id, &state)?,
    )?;
    // `None` keeps all log entries.
    log.delete_legacy_rows(None)
}

/// Converts the state of the pre-release builds 5d0fd31 and 27e3e53, which has neither node records
/// nor a hash. The converted state gets the log format `format`.
pub(crate) fn convert(log: &Log, format: u16) -> io::Result<()> {
    let (mut meta, mut rows) = log.legacy_rows()?;

    // If the node stopped while installing a snapshot, the snapshot is newer than the rows.
    if let Some((newer, bytes)) = log.snapshot()?
        && newer.last_log_id > meta.last_log_id
    {
        rows = snapshot_format::read_rows(&newer, &bytes)?;
        meta = newer;
    }

    let mut state = rows::decode_without_hash(rows)?;
    state.format = format;
    apply_membership(&mut state, meta.last_membership.membership());
    log.publish_snapshot(
        &meta,
        &snapshot_format::write_snapshot(meta.last_log_id, &state)?,
    )?;

    // Purge the applied entries too. Those builds enforced a different limit when applying them, so
    // a new node that replayed them could diverge. It must receive the snapshot instead.
    log.delete_legacy_rows(meta.last_log_id)
}
