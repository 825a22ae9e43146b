//! Writes the JSON files that an operator may read, such as backups and share files.

use std::io;
use std::path::Path;

use raft_store::disk::{self, FileError};
use serde::Serialize;

/// Durably replaces a file with indented JSON.
pub fn write(path: &Path, value: &impl Serialize) -> Result<(), FileError> {
    let text = serde_json::to_vec_pretty(value)
        .map_err(io::Error::from)
        .map_err(FileError::at(path))?;
    disk::write_atomically(path, &[&text, b"\n"])
}
