//! The database schema: its column families and keys, and the batches that modify them.

use std::io;
use std::path::Path;

use rules::command::FORMAT;

use super::StoreError;
use crate::codec::{self, CodecError, NewerFormat, SerdeForm};
use crate::types::Entry;

/// A column family. RocksDB also needs `default`, which is empty.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum ColumnFamilyId {
    /// The vote, and the IDs of a few notable entries.
    Meta,
    /// Log entries, keyed by their index in big-endian so that they sort numerically.
    Log,
    /// The applied state of versions up to 0.4.0. The family is empty now, but RocksDB opens a
    /// database only with all of its families.
    State,
}

impl ColumnFamilyId {
    pub(crate) const ALL: [Self; 3] = [Self::Meta, Self::Log, Self::State];

    pub(crate) const fn name(self) -> &'static str {
        match self {
            Self::Meta => "meta",
            Self::Log => "log",
            Self::State => "state",
        }
    }
}

// The keys in `ColumnFamilyId::Meta`.
pub(crate) const VOTE: &[u8] = b"vote";
pub(crate) const PURGED: &[u8] = b"purged";
pub(super) const COMMITTED: &[u8] = b"committed";
/// The first entry that a version after 0.13.0 has appended here. Earlier versions ignore this row.
pub(super) const FIRST_WITH_GAPS: &[u8] = b"first with gaps";

// The keys in `ColumnFamilyId::State`.
pub(super) const APPLIED: &[u8] = b"applied";
pub(super) const MEMBERSHIP: &[u8] = b"membership";
pub(super) const STATE_ROW_PREFIX: &[u8] = b"row/";
/// Sorts after every key in the family, because `0` follows `/` in ASCII.
pub(super) const STATE_ROW_END: &[u8] = b"row0";

/// A list of changes that are applied atomically.
#[derive(Debug, Default)]
pub(crate) struct Batch {
    pub(crate) writes: Vec<Write>,
}

#[derive(Debug)]
pub(crate) enum Write {
    Put {
        family: ColumnFamilyId,
        key: Vec<u8>,
        value: Vec<u8>,
    },
    /// Deletes the keys in the half-open range `from..to`.
    Delete {
        family: ColumnFamilyId,
        from: Vec<u8>,
        to: Vec<u8>,
    },
}

impl Batch {
    /// Adds a write of an openraft type, and returns the size of its encoding in bytes.
    pub(super) fn put_form<T: SerdeForm>(
        &mut self,
        family: ColumnFamilyId,
        key: &[u8],
        value: &T,
    ) -> io::Result<usize> {
        let frame = codec::encode_form(value)?;
        let bytes = frame.len();
        self.writes.push(Write::Put {
            family,
            key: key.to_vec(),
            value: frame,
        });
        Ok(bytes)
    }

    pub(super) fn delete(&mut self, family: ColumnFamilyId, from: &[u8], to: &[u8]) {
        self.writes.push(Write::Delete {
            family,
            from: from.to_vec(),
            to: to.to_vec(),
        });
    }
}

pub(super) const fn log_key(index: u64) -> [u8; 8] {
    index.to_be_bytes()
}

/// Decodes a log entry, and checks that its index matches the key that it was stored under.
pub(super) fn decode_entry(database: &Path, key: &[u8], value: &[u8]) -> Result<Entry, StoreError> {
    let entry: Entry =
        codec::decode_form(value).map_err(|error| entry_error(database, key, value, &error))?;

    let index = entry.log_id.index;
    if log_key(index) != key {
        let row = describe_log_key(key);
        let reason = format!("{row}: the row contains entry {index} instead");
        return Err(StoreError::damaged(database, reason));
    }
    Ok(entry)
}

fn entry_error(database: &Path, key: &[u8], value: &[u8], error: &CodecError) -> StoreError {
    // serde reduces an unknown log format to a string, so read the format from the entry itself.
    if let Some(format) = codec::proposal_format(value)
        && let Err(newer) = NewerFormat::check(format, FORMAT)
    {
        return StoreError::newer_version(database, newer);
    }
    StoreError::undecodable(database, &describe_log_key(key), error)
}

/// Describes a key in [`ColumnFamilyId::Log`] for an error message.
pub(super) fn describe_log_key(key: &[u8]) -> String {
    match <[u8; 8]>::try_from(key) {
        Ok(index) => format!("log entry {}", u64::from_be_bytes(index)),
        Err(_) => format!("log row {}", hex::encode(key)),
    }
}
