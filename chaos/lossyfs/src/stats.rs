//! Counters that let a test confirm that its fault actually had an effect.

/// Totals since the file system was mounted, along with its current usage.
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq)]
pub struct Stats {
    /// Changes and fsyncs.
    pub ops: u64,
    /// All fsyncs, fdatasyncs and fsyncs of directories.
    pub fsyncs: u64,
    /// Fsyncs that persisted their data.
    pub synced: u64,
    /// Fsyncs that only pretended to persist their data.
    pub lies: u64,
    /// Fsyncs that failed with an injected EIO.
    pub eios: u64,
    /// Bytes that those fsyncs discarded.
    pub eio_dropped_bytes: u64,
    /// Requests that failed with ENOSPC.
    pub enospcs: u64,
    /// Fsyncs that were delayed.
    pub slowed: u64,
    /// The sum of their delays, in microseconds.
    pub slowed_us: u64,
    /// Power cuts.
    pub cuts: u64,
    /// Requests that failed because the power was off, or had been cut since the file was opened.
    pub dark: u64,
    pub reboots: u64,
    pub written_bytes: u64,
    /// Bytes that became durable without an fsync.
    pub written_back_bytes: u64,
    /// Changes that aren't durable yet.
    pub pending_ops: u64,
    /// Bytes of file data that aren't durable yet.
    pub pending_bytes: u64,
    pub used_bytes: u64,
    pub free_bytes: u64,
    /// Whether the power is currently off.
    pub is_cut: bool,
    /// Bytes lost in power cuts.
    pub dropped_bytes: u64,
    /// Changes lost in power cuts, entirely or in part.
    pub dropped_ops: u64,
}
