//! The files of a data directory, and the one place where a simulation differs from a real node.

use std::fmt::Debug;
use std::io;
use std::path::Path;

use super::{DataDirError, PeriodicWriter};
use crate::codec;
use crate::database::{Log, StoreError};
use crate::rollback_guard::RollbackGuard;
use rules::member::DiskHealth;

/// The files of a data directory, while a process uses them: a [`Directory`](super::directory) or a
/// `MemoryDisk`. No other process can use them until this is dropped.
pub(crate) trait Files: Debug + Send + Sync {
    /// Returns the path of the directory, for messages.
    fn path(&self) -> &Path;

    /// Reads and syncs a file. A missing one is an error, and never a default.
    fn read(&self, name: &'static str) -> Result<Vec<u8>, DataDirError>;

    /// Replaces a file in one step, durably.
    fn write(&self, name: &'static str, content: &[u8]) -> io::Result<()>;

    /// Overwrites part of a file in place, as [`disk::overwrite`](crate::disk::overwrite) does.
    fn overwrite(
        &self,
        name: &'static str,
        expected: &[u8],
        offset: usize,
        bytes: &[u8],
    ) -> io::Result<bool>;

    /// Returns the state of the disk.
    fn check_disk(&self) -> DiskHealth;

    /// Opens the database, and syncs what was read.
    fn open_database(&self, guard: &RollbackGuard) -> Result<Log, StoreError>;

    /// Calls [`PeriodicWriter::write`] regularly, and [`PeriodicWriter::close`] when the returned value is dropped.
    fn run_periodically(&self, writer: PeriodicWriter) -> io::Result<Box<dyn Debug + Send>>;
}

impl dyn Files + '_ {
    /// Reads a file and decodes it with `codec`.
    pub(super) fn decode<T: serde::de::DeserializeOwned>(
        &self,
        name: &'static str,
    ) -> Result<T, DataDirError> {
        codec::decode(&self.read(name)?)
            .map_err(|error| DataDirError::damaged(&self.path().join(name), error))
    }

    /// Encodes a value and replaces a file by it.
    pub(super) fn encode(
        &self,
        name: &'static str,
        value: &impl serde::Serialize,
    ) -> io::Result<()> {
        self.write(name, &codec::encode(value)?)
    }
}
