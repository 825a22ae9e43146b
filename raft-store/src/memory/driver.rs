//! Lets a simulation control the syncs of a disk in memory.

use std::fmt::Debug;

use crate::codec;
use crate::database::rows::{Batch, Family, PURGED, VOTE, Write};
use crate::types::{Entry, LogId, Vote};

/// A simulation that controls a [`MemoryDisk`](super::MemoryDisk). Its methods are called without a
/// lock, so they may use the disk.
pub trait Driver: Debug + Send + Sync {
    /// Called when a task waits for a sync.
    fn sync_requested(&self);

    /// Called with what has become durable, in order.
    fn durable(&self, synced: &[Synced]);

    /// Called when the disk has failed and ended the process.
    fn stopped(&self, reason: &str);
}

/// Something that has become durable.
#[derive(Debug, Clone, PartialEq)]
pub enum Synced {
    /// A vote.
    Vote(Vote),
    /// An entry of the log.
    Entry(Box<Entry>),
    /// The log ends before this index.
    Truncated(u64),
    /// The last purged entry.
    Purged(LogId),
}

impl Synced {
    /// Returns what is reported of a batch. This process has encoded its frames, so they can be
    /// decoded.
    pub(super) fn of(Batch(writes): &Batch) -> Vec<Self> {
        let is_purged = |write: &Write| matches!(write, Write::Put(_, key, _) if key == PURGED);
        let is_purge = writes.iter().any(is_purged);
        let synced = writes.iter().filter_map(|write| match write {
            Write::Put(Family::Meta, key, frame) if key == VOTE => {
                codec::decode_form(frame).map(Self::Vote).ok()
            }
            Write::Put(Family::Meta, key, frame) if key == PURGED => {
                codec::decode_form(frame).map(Self::Purged).ok()
            }
            Write::Put(Family::Log, _, frame) => {
                let entry = codec::decode_form(frame).ok()?;
                Some(Self::Entry(Box::new(entry)))
            }
            Write::Delete(Family::Log, from, _) if !is_purge => {
                let from = from.as_slice().try_into().ok()?;
                Some(Self::Truncated(u64::from_be_bytes(from)))
            }
            Write::Put(..) | Write::Delete(..) => None,
        });
        synced.collect()
    }
}
