//! Converts the state of earlier versions, which stored it as rows in the database.

use std::io;

use super::{rows, snapshot_format};
use crate::database::Log;

/// Replaces the rows of a version from 0.1.0 to 0.4.0 by a snapshot. It is safe to repeat.
pub(super) fn migrate_rows(log: &Log) -> io::Result<()> {
    let (meta, rows) = log.legacy_rows()?;
    match (meta.last_log_id, rows.is_empty()) {
        (None, true) => return Ok(()),
        (Some(_), true) => return Err(rows::damaged("all rows are missing")),
        (_, false) => {}
    }
    let (state, _hash) = rows::read(&rows)?;
    log.publish_snapshot(&meta, &snapshot_format::write(meta.last_log_id, &state)?)?;
    log.delete_legacy_rows(None)
}

/// Converts the state of 5d0fd31 and 27e3e53, which has no records of the nodes and no hash. `format` is
/// that of the converted state.
pub(crate) fn convert(log: &Log, format: u16) -> io::Result<()> {
    let (mut meta, mut rows) = log.legacy_rows()?;
    // A node that was installing a snapshot has not written its rows yet.
    if let Some((newer, bytes)) = log.snapshot()?
        && newer.last_log_id > meta.last_log_id
    {
        rows = snapshot_format::read_rows(&newer, &bytes)?;
        meta = newer;
    }
    let mut state = rows::read_without_hash(rows)?;
    state.format = format;
    super::apply::membership(&mut state, meta.last_membership.membership());
    log.publish_snapshot(&meta, &snapshot_format::write(meta.last_log_id, &state)?)?;
    // A new node would apply these entries without the earlier limit, so it must get the snapshot.
    log.delete_legacy_rows(meta.last_log_id)
}
