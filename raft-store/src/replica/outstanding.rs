//! Counts the grants that this node has not finished, so that an operator knows when no earlier
//! request can still be signed.

use std::collections::BTreeMap;
use std::sync::Arc;

use parking_lot::Mutex;

use crate::audit::Auditor;
use crate::types::EntryId;

/// The requests in progress on one node.
#[derive(Debug)]
pub(super) struct Outstanding {
    /// The lowest log index that each ticket can have, by the number of the ticket.
    tickets: Mutex<BTreeMap<u64, u64>>,
    pub(super) auditor: Auditor,
}

/// One request in progress. It counts until it is dropped.
#[derive(Debug)]
pub(super) struct Ticket {
    id: u64,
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

    /// Takes a ticket for an entry that will have an index of at least `index`.
    pub(super) fn take(this: &Arc<Self>, index: u64) -> Ticket {
        let mut tickets = this.tickets.lock();
        let last = tickets.keys().next_back();
        let id = last.map_or(0, |last| last.wrapping_add(1));
        tickets.insert(id, index);
        drop(tickets);
        Ticket {
            id,
            entry: EntryId { term: 0, index },
            outstanding: Arc::clone(this),
        }
    }

    pub(super) fn lowest(&self) -> Option<u64> {
        self.tickets.lock().values().copied().min()
    }
}

impl Ticket {
    /// Sets the committed entry.
    pub(super) fn committed(mut self, entry: EntryId) -> Self {
        self.entry = entry;
        let tickets = &self.outstanding.tickets;
        tickets.lock().insert(self.id, entry.index);
        self
    }

    /// Sets the later entry that recorded the signature. The grant still counts from its own entry.
    pub(super) fn recorded(mut self, entry: EntryId) -> Self {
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
