//! The file that stores the latest snapshot together with its Raft metadata.
//!
//! ```text
//! FORMAT (1) | CRC32C of everything else (4) | metadata length (4) | metadata frame | state
//! ```
//!
//! Integers are little-endian. The state is opaque here, and isn't wrapped in a [`codec`] frame
//! because it can exceed a frame's size limit.
//!
//! **Invariant:** a snapshot is never replaced by an older one. That could otherwise happen if the
//! leader's snapshot is installed while this node is still building its own.

use std::path::{Path, PathBuf};
use std::{fs, io};

use parking_lot::Mutex;

use crate::codec::{self, CodecError, FORMAT};
use crate::disk::{self, FileError};
use crate::types::{LogId, SnapshotMeta};

#[derive(Debug)]
pub(crate) struct SnapshotFile {
    path: PathBuf,
    /// The last entry in the published snapshot. The lock also serializes access to the file.
    published: Mutex<Option<LogId>>,
}

impl SnapshotFile {
    /// Verifies and syncs the file at `path`, if it exists.
    pub(crate) fn open(path: PathBuf) -> io::Result<Self> {
        let published = read(&path)?.and_then(|(meta, _bytes)| meta.last_log_id);
        // A process that was killed while publishing may have left the rename only in the page
        // cache. The snapshot must be durable before Raft purges the entries that it covers.
        if path.exists() {
            disk::sync_file(&path)?;
        }
        Ok(Self {
            path,
            published: Mutex::new(published),
        })
    }

    /// Durably replaces the snapshot, unless the current one is newer.
    pub(crate) fn publish(&self, meta: &SnapshotMeta, bytes: &[u8]) -> io::Result<()> {
        let mut published = self.published.lock();
        if meta.last_log_id < *published {
            return Ok(());
        }

        disk::write_atomically(&self.path, &[&header(meta, bytes)?, bytes])?;
        *published = meta.last_log_id;
        Ok(())
    }

    /// Reads and checks the published snapshot.
    pub(crate) fn read(&self) -> io::Result<Option<(SnapshotMeta, Vec<u8>)>> {
        let _published = self.published.lock();
        Ok(read(&self.path).map_err(FileError::at(&self.path))?)
    }
}

/// Encodes the part of the file that precedes the state, `bytes`.
pub(crate) fn header(meta: &SnapshotMeta, bytes: &[u8]) -> io::Result<Vec<u8>> {
    let meta = codec::encode_form(meta)?;
    let length = u32::try_from(meta.len())
        .map_err(io::Error::other)?
        .to_le_bytes();
    let sum = codec::checksum_of([&[FORMAT][..], &length, &meta, bytes]).to_le_bytes();
    Ok([&[FORMAT][..], &sum, &length, &meta].concat())
}

/// Reads and checks the file at `path`, if it exists.
pub(crate) fn read(path: &Path) -> io::Result<Option<(SnapshotMeta, Vec<u8>)>> {
    match fs::read(path) {
        Ok(file) => decode(&file).map(Some),
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        Err(error) => Err(error),
    }
}

/// Checks and decodes a snapshot file.
pub(crate) fn decode(file: &[u8]) -> io::Result<(SnapshotMeta, Vec<u8>)> {
    parse(file).map_err(|error| {
        if let Some(newer) = error.newer_format() {
            return newer.into();
        }
        let text = format!("damaged snapshot: {error}");
        io::Error::new(io::ErrorKind::InvalidData, text)
    })
}

fn parse(file: &[u8]) -> Result<(SnapshotMeta, Vec<u8>), CodecError> {
    let short = || CodecError::Short(file.len());

    let rest = codec::verify_any_size(file)?;
    let (length, rest) = rest.split_first_chunk().ok_or_else(short)?;
    let length = usize::try_from(u32::from_le_bytes(*length)).unwrap_or(usize::MAX);
    let (meta, bytes) = rest.split_at_checked(length).ok_or_else(short)?;
    Ok((codec::decode_form(meta)?, bytes.to_vec()))
}
