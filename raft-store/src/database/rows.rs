//! The layout of a database.

use std::io;
use std::path::Path;

use super::StoreError;
use crate::codec::{self, SerdeForm};
use crate::types::Entry;

/// A column family. RocksDB also needs `default`, which is empty.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Family {
    /// The vote, the last purged entry and the last committed one.
    Meta,
    /// The entries. The key is the index, big-endian.
    Log,
    /// Up to 0.4.0: the last applied entry, the membership, and the rows of the state, whose keys start with
    /// `row/`. The empty family stays, because these versions need it after a downgrade.
    State,
}

pub(crate) const VOTE: &[u8] = b"vote";
pub(crate) const PURGED: &[u8] = b"purged";
pub(super) const COMMITTED: &[u8] = b"committed";
pub(super) const APPLIED: &[u8] = b"applied";
pub(super) const MEMBERSHIP: &[u8] = b"membership";
pub(super) const ROW: &[u8] = b"row/";
/// The first key after all that start with [`ROW`], and so after all in [`Family::State`].
pub(super) const ROW_END: &[u8] = b"row0";

/// Changes that are written in one step.
#[derive(Debug, Default)]
pub(crate) struct Batch(pub(crate) Vec<Write>);

/// One change.
#[derive(Debug)]
pub(crate) enum Write {
    /// Sets the value of a key.
    Put(Family, Vec<u8>, Vec<u8>),
    /// Deletes the keys from the first one up to the second one, which stays.
    Delete(Family, Vec<u8>, Vec<u8>),
}

impl Batch {
    /// Puts an openraft type, and returns its size.
    pub(super) fn put_form<T: SerdeForm>(
        &mut self,
        family: Family,
        key: &[u8],
        value: &T,
    ) -> io::Result<usize> {
        let frame = codec::encode_form(value)?;
        let bytes = frame.len();
        self.0.push(Write::Put(family, key.to_vec(), frame));
        Ok(bytes)
    }

    pub(super) fn delete(&mut self, family: Family, from: &[u8], to: &[u8]) {
        self.0
            .push(Write::Delete(family, from.to_vec(), to.to_vec()));
    }
}

impl Family {
    pub(crate) const ALL: [Self; 3] = [Self::Meta, Self::Log, Self::State];

    pub(crate) const fn name(self) -> &'static str {
        match self {
            Self::Meta => "meta",
            Self::Log => "log",
            Self::State => "state",
        }
    }
}

pub(super) const fn log_key(index: u64) -> [u8; 8] {
    index.to_be_bytes()
}

/// Decodes an entry of the log, and checks that it has the index in its key.
pub(super) fn decode_entry(database: &Path, key: &[u8], value: &[u8]) -> Result<Entry, StoreError> {
    let damaged =
        |reason: String| StoreError::damaged(database, format!("{}: {reason}", name(key)));
    let entry: Entry = codec::decode_form(value).map_err(|error| damaged(error.to_string()))?;
    if log_key(entry.log_id.index) != key {
        return Err(damaged(format!("it has entry {}", entry.log_id.index)));
    }
    Ok(entry)
}

/// Returns the name of a row in the log, for errors.
pub(super) fn name(key: &[u8]) -> String {
    match <[u8; 8]>::try_from(key) {
        Ok(index) => format!("log entry {}", u64::from_be_bytes(index)),
        Err(_) => format!("log row {}", hex::encode(key)),
    }
}
