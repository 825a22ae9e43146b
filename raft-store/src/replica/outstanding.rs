//! Tracks the signing requests that are in progress on this node.
//!
//! A command such as disabling a key doesn't revoke grants from earlier entries. Each node
//! therefore reports the lowest log index that it could still sign for, so that the command can
//! wait until those requests have finished.

use std::collections::BTreeMap;
use std::sync::Arc;

use parking_lot::Mutex;

use crate::audit::Auditor;
use crate::types::EntryId;

#[derive(Debug)]
pub(super) struct Outstanding {
    /// Maps each ticket's ID to a lower bound on the index of its log entry.
    tickets: Mutex<BTreeMap<u64, u64>>,
    /// Kept here so that a grant can audit its signature through its ticket.
    pub(super) auditor: Auditor,
}

/// Keeps a request registered as outstanding until the ticket is dropped, so that a command such as
/// disabling a key can wait for the request.
#[derive(Debug)]
pub(super) struct Ticket {
    id: u64,
    /// A placeholder with term 0 until the entry is committed.
    entry: EntryId,
    outstanding: Arc<Outstanding>,
}

impl Outstanding {
    pub(super) fn new(auditor: Auditor) -> Arc<Self> {
        Arc::new(Self {
            tickets: Mutex::default(),
            auditor,
        })
    }

    /// Registers a request whose entry will have an index of at least `index`.
    pub(super) fn register(self: &Arc<Self>, index: u64) -> Ticket {
        let mut tickets = self.tickets.lock();
        let id = match tickets.last_key_value() {
            Some((last_id, _)) => last_id.wrapping_add(1),
            None => 0,
        };
        tickets.insert(id, index);
        drop(tickets);

        Ticket {
            id,
            entry: EntryId { term: 0, index },
            outstanding: Arc::clone(self),
        }
    }

    pub(super) fn lowest(&self) -> Option<u64> {
        self.tickets.lock().values().copied().min()
    }
}

impl Ticket {
    /// Replaces the lower bound with the entry that was actually committed.
    pub(super) fn with_granting_entry(mut self, entry: EntryId) -> Self {
        self.entry = entry;
        self.outstanding.tickets.lock().insert(self.id, entry.index);
        self
    }

    /// Points the ticket at the entry that recorded the signature. The request stays outstanding
    /// at the lower index of the entry that granted it.
    pub(super) fn with_recording_entry(mut self, entry: EntryId) -> Self {
        self.entry = entry;
        self
    }

    pub(super) fn auditor(&self) -> &Auditor {
        &self.outstanding.auditor
    }

    pub(super) const fn entry(&self) -> EntryId {
        self.entry
    }
}

impl Drop for Ticket {
    fn drop(&mut self) {
        self.outstanding.tickets.lock().remove(&self.id);
    }
}
