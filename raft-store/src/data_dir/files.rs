//! The interface to a data directory's storage, which the simulator replaces with its own.

use std::fmt::Debug;
use std::io;
use std::path::Path;

use rules::health::DiskHealth;
use serde::Serialize;

use super::DataDirError;
use crate::codec;
use crate::database::{Log, StoreError};
use crate::rollback_guard::RollbackGuard;

/// Exclusive access to the files of a data directory, either [real](super::directory) or simulated.
/// No other process can use them until this is dropped.
pub(crate) trait Files: Debug + Send + Sync {
    /// Returns the path of the directory, for messages.
    fn path(&self) -> &Path;

    /// Reads a file and makes sure that it is durable. A missing file is reported as data loss.
    fn read(&self, name: &'static str) -> Result<Vec<u8>, DataDirError>;

    /// Replaces a file atomically and durably.
    fn write(&self, name: &'static str, content: &[u8]) -> io::Result<()>;

    /// Overwrites part of a file in place, as [`disk::overwrite`](crate::disk::overwrite) does.
    fn overwrite(
        &self,
        name: &'static str,
        expected: &[u8],
        offset: usize,
        bytes: &[u8],
    ) -> io::Result<bool>;

    /// Checks the free space, and creates or releases the reserve accordingly.
    /// The reserve is a placeholder file that is deleted to free up space on a full disk.
    fn check_disk(&self) -> DiskHealth;

    /// Opens the database, and syncs what was read.
    fn open_database(&self, guard: &RollbackGuard) -> Result<Log, StoreError>;

    /// Runs `task` in the background at the rollback guard's interval. Dropping the returned handle
    /// closes the task.
    fn run_periodically(&self, task: Box<dyn PeriodicTask>) -> io::Result<Box<dyn Debug + Send>>;
}

/// The background work of an open data directory. A real node runs it on a thread, whereas the
/// simulator needs it to be an async task on virtual time.
pub(crate) trait PeriodicTask: Debug + Send {
    /// Returns the log whose progress the task records.
    fn log(&self) -> &Log;

    /// Writes whatever has changed since the last call.
    fn write(&mut self) -> io::Result<()>;

    /// Performs the final write of a clean shutdown.
    fn close(self: Box<Self>) -> io::Result<()>;
}

impl dyn Files + '_ {
    /// Encodes a value and replaces a file with it.
    pub(super) fn encode(&self, name: &'static str, value: &impl Serialize) -> io::Result<()> {
        self.write(name, &codec::encode(value)?)
    }
}
