//! The hooks through which the simulator schedules a disk's syncs and observes their results.

use std::fmt::Debug;

use crate::codec;
use crate::database::rows::{Batch, ColumnFamilyId, PURGED, VOTE, Write};
use crate::types::{Entry, LogId, Vote};

/// The controller of a [`MemoryDisk`](super::MemoryDisk). The disk is unlocked during these calls,
/// so they can call back into it.
pub trait Driver: Debug + Send + Sync {
    /// Called when a task waits for a sync.
    fn sync_requested(&self);

    /// Called with what has become durable, in order.
    fn durable(&self, synced: &[Synced]);

    /// Called when a disk failure has stopped the process.
    fn stopped(&self, reason: &str);
}

/// A change to the Raft state that has become durable.
#[derive(Debug, Clone, PartialEq)]
pub enum Synced {
    Vote(Vote),
    Entry(Box<Entry>),
    /// The log ends before this index.
    Truncated(u64),
    /// The last purged entry.
    Purged(LogId),
}

impl Synced {
    /// Reconstructs the Raft-level changes from a batch of database writes.
    pub(super) fn from_batch(Batch { writes }: &Batch) -> Vec<Self> {
        // Purging and truncating both delete log rows, but only a purge also writes `PURGED`.
        let is_purge = writes
            .iter()
            .any(|write| matches!(write, Write::Put { key, .. } if key == PURGED));
        writes
            .iter()
            .filter_map(|write| Self::from_write(write, is_purge))
            .collect()
    }

    /// Ignores decoding errors, which can't occur because the log has just encoded these values.
    fn from_write(write: &Write, is_purge: bool) -> Option<Self> {
        match write {
            Write::Put { family, key, value } => match family {
                ColumnFamilyId::Meta if key == VOTE => {
                    codec::decode_form(value).map(Self::Vote).ok()
                }
                ColumnFamilyId::Meta if key == PURGED => {
                    codec::decode_form(value).map(Self::Purged).ok()
                }
                ColumnFamilyId::Log => Some(Self::Entry(Box::new(codec::decode_form(value).ok()?))),
                ColumnFamilyId::Meta | ColumnFamilyId::State => None,
            },
            Write::Delete { family, from, .. } if *family == ColumnFamilyId::Log && !is_purge => {
                let from = from.as_slice().try_into().ok()?;
                Some(Self::Truncated(u64::from_be_bytes(from)))
            }
            Write::Delete { .. } => None,
        }
    }
}
