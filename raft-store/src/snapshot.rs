//! The snapshot file: `FORMAT (1) | CRC32C (4) of the rest | length of the metadata (4) | metadata
//! frame | bytes of the state machine`. Integers are little-endian. The file may be larger than a
//! frame.
//!
//! **Invariant:** a snapshot is never replaced by an older one, also if that is finished later.

use std::path::{Path, PathBuf};
use std::{fs, io};

use parking_lot::Mutex;

use crate::codec::{self, CodecError, FORMAT};
use crate::disk;
use crate::types::{LogId, SnapshotMeta};

/// The snapshot of a data directory.
#[derive(Debug)]
pub(crate) struct SnapshotFile {
    path: PathBuf,
    /// The last entry in the published snapshot. It is locked while the file is used.
    published: Mutex<Option<LogId>>,
}

impl SnapshotFile {
    /// Opens the file at `path`, if it exists: checks it, and syncs what was read.
    pub(crate) fn open(path: PathBuf) -> io::Result<Self> {
        let published = read(&path)?.and_then(|(meta, _bytes)| meta.last_log_id);
        if path.exists() {
            disk::sync_file(&path)?;
        }
        Ok(Self {
            path,
            published: Mutex::new(published),
        })
    }

    /// Replaces the snapshot and syncs it, unless the published one is newer. A failed fsync ends
    /// the process.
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
        read(&self.path).map_err(|error| disk::at(&self.path, error))
    }
}

/// Returns everything in a snapshot file before the bytes of the state machine.
pub(crate) fn header(meta: &SnapshotMeta, bytes: &[u8]) -> io::Result<Vec<u8>> {
    let meta = codec::encode_form(meta)?;
    let length = u32::try_from(meta.len())
        .map_err(io::Error::other)?
        .to_le_bytes();
    let sum = codec::checksum_of([&[FORMAT][..], &length, &meta, bytes]).to_le_bytes();
    Ok([&[FORMAT][..], &sum, &length, &meta].concat())
}

fn read(path: &Path) -> io::Result<Option<(SnapshotMeta, Vec<u8>)>> {
    match fs::read(path) {
        Ok(file) => decode(&file).map(Some),
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        Err(error) => Err(error),
    }
}

/// Checks and decodes a snapshot file.
pub(crate) fn decode(file: &[u8]) -> io::Result<(SnapshotMeta, Vec<u8>)> {
    parse(file).map_err(|error| {
        let text = format!("damaged snapshot: {error}");
        io::Error::new(io::ErrorKind::InvalidData, text)
    })
}

fn parse(file: &[u8]) -> Result<(SnapshotMeta, Vec<u8>), CodecError> {
    let short = || CodecError::Short(file.len());
    let (&[format], rest) = file.split_first_chunk().ok_or_else(short)?;
    if format != FORMAT {
        return Err(CodecError::Format(format));
    }
    let (sum, rest) = rest.split_first_chunk().ok_or_else(short)?;
    if codec::checksum_of([&[FORMAT], rest]).to_le_bytes() != *sum {
        return Err(CodecError::Checksum);
    }
    let (length, rest) = rest.split_first_chunk().ok_or_else(short)?;
    let length = usize::try_from(u32::from_le_bytes(*length)).unwrap_or(usize::MAX);
    let (meta, bytes) = rest.split_at_checked(length).ok_or_else(short)?;
    Ok((codec::decode_form(meta)?, bytes.to_vec()))
}
