//! The settings that are fixed when the file system is mounted.

/// What an fsync persists besides the file's own contents.
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq)]
pub enum FsyncOrdering {
    /// All earlier changes to any name, mode or owner, as the journals of ext4 and XFS do.
    #[default]
    Journal,
    /// Only what POSIX guarantees: a directory entry is durable once its directory is fsynced.
    Strict,
}

/// The settings for [`Mount::start`](crate::Mount::start).
#[derive(Clone, Copy, Debug)]
pub struct Options {
    pub order: FsyncOrdering,
    /// The size of the disk. Memory is allocated only as it's used.
    pub capacity_bytes: u64,
    /// The limit on unsynced data, beyond which the oldest becomes durable as in kernel writeback.
    pub pending_bytes_max: u64,
    /// The seed for the delays of [`FsyncDelay`](crate::FsyncDelay).
    pub seed: u64,
}

impl Options {
    /// Returns the default options with [`FsyncOrdering::Strict`].
    pub fn strict() -> Self {
        Self {
            order: FsyncOrdering::Strict,
            ..Self::default()
        }
    }
}

impl Default for Options {
    /// Returns options with a journal, 4 GiB of space, and at most 256 MiB of pending data.
    fn default() -> Self {
        Self {
            order: FsyncOrdering::Journal,
            capacity_bytes: 4 << 30,
            pending_bytes_max: 256 << 20,
            seed: 0,
        }
    }
}
