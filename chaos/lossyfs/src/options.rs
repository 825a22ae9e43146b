//! The options of a mount.

use serde::{Deserialize, Serialize};

/// What an fsync stores in addition to the file.
#[derive(Clone, Copy, Debug, Default, Deserialize, Eq, PartialEq, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum Order {
    /// Like ext4 and XFS, which have a journal: all earlier changes of names, modes and owners.
    #[default]
    Journal,
    /// Only what POSIX promises: a name is durable only if its directory was fsynced.
    Strict,
}

/// The options of a mount.
#[derive(Clone, Copy, Debug)]
pub struct Options {
    /// What an fsync stores.
    pub order: Order,
    /// The size of the disk in bytes. Its data is in memory.
    pub capacity_bytes: u64,
    /// How many bytes may wait for an fsync. If there are more, the oldest become durable, as a
    /// kernel also writes old data.
    pub pending_bytes_max: u64,
    /// The seed for the delays of [`Slow`](crate::Slow).
    pub seed: u64,
}

impl Options {
    /// Returns the default options with [`Order::Strict`].
    pub fn strict() -> Self {
        Self {
            order: Order::Strict,
            ..Self::default()
        }
    }
}

impl Default for Options {
    /// Returns options with a journal, 4 GiB of space, and at most 256 MiB of pending data.
    fn default() -> Self {
        Self {
            order: Order::Journal,
            capacity_bytes: 4 << 30,
            pending_bytes_max: 256 << 20,
            seed: 0,
        }
    }
}
