//! Tracks which writes have become durable, and notifies the tasks that are waiting for them.
//!
//! The log attaches a [`Completion`] to each queued write. After a sync, the database passes the
//! completions to [`Progress::complete`] in the order in which they were queued.

use std::collections::VecDeque;
use std::sync::OnceLock;
use std::time::Duration;

use openraft::storage::IOFlushed;
use parking_lot::{Mutex, MutexGuard};
#[cfg(feature = "memory")]
use rules::mutant::{self, Mutant};
use tokio::sync::oneshot;
use tokio::time::Instant;

use crate::audit::{AuditedEntry, Auditor};
use crate::types::{LogId, Types, Vote};

/// How much of a node's Raft state has been synced to its disk.
#[derive(Clone, Copy, Debug, Default)]
pub struct DurableExtent {
    pub vote: Option<Vote>,
    /// The last entry in the log. This decreases when uncommitted entries are truncated.
    pub last: Option<LogId>,
    /// The last entry that is both committed and durable. This never decreases while the process
    /// runs, but it is synced lazily, so it can be lower after a restart.
    pub committed: Option<LogId>,
    /// The sequence number of the last synced write. Only RocksDB reports one.
    pub sequence: Option<u64>,
    /// How long the last fsync took.
    pub fsync_time: Duration,
}

/// The state shared between the log, which queues writes, and the database, which syncs them.
#[derive(Debug, Default)]
pub(crate) struct Progress {
    extent: Mutex<DurableExtent>,
    auditor: OnceLock<Auditor>,
    /// When each pending write was queued, oldest first.
    pending_since: Mutex<VecDeque<Instant>>,
}

/// How a write changes the [`DurableExtent`] once it is synced.
#[derive(Debug)]
pub(crate) enum Effect {
    Appended {
        /// The new entries, or nothing if auditing is disabled.
        audited: Vec<AuditedEntry>,
        last: Option<LogId>,
    },
    Truncated {
        last: Option<LogId>,
    },
    /// The log now starts after this entry.
    Purged(LogId),
    Vote(Vote),
}

pub(crate) enum Waiter {
    /// openraft's callback for an append, which doesn't wait for its sync.
    Append(IOFlushed<Types>),
    /// A method of the log that waits for its sync before returning.
    Call(oneshot::Sender<()>),
}

/// What to do once a write is synced.
pub(crate) struct Completion {
    effect: Effect,
    waiter: Waiter,
}

impl Progress {
    /// Locks the raw extent, whose `committed` can name an entry that isn't synced yet. Use
    /// `durable` for anything that goes to the rollback guard or a peer, because they treat the
    /// later absence of that entry as data loss.
    pub(crate) fn lock_extent(&self) -> MutexGuard<'_, DurableExtent> {
        self.extent.lock()
    }

    /// Returns the extent, with the commit position capped at the last synced entry. The followers
    /// can commit an entry before the leader's own sync has finished.
    pub(crate) fn durable(&self) -> DurableExtent {
        let extent = *self.lock_extent();
        DurableExtent {
            committed: extent.committed.min(extent.last),
            ..extent
        }
    }

    /// Records that every write up to `sequence` is durable.
    pub(crate) fn record_sync(&self, sequence: u64) {
        let mut extent = self.lock_extent();
        extent.sequence = extent.sequence.max(Some(sequence));
    }

    /// Reports all future completions to `auditor`. Only the first call has an effect.
    pub(crate) fn set_auditor(&self, auditor: Auditor) {
        self.auditor.set(auditor).ok();
    }

    pub(crate) fn auditor(&self) -> Option<&Auditor> {
        self.auditor.get().filter(|auditor| auditor.is_enabled())
    }

    /// Registers a write that is about to be queued.
    pub(crate) fn begin_write(&self, effect: Effect, waiter: Waiter) -> Completion {
        self.pending_since.lock().push_back(Instant::now());
        Completion { effect, waiter }
    }

    /// Returns the age of the oldest pending write, or zero if there is none.
    pub(crate) fn pending_write_age(&self) -> Duration {
        self.pending_since
            .lock()
            .front()
            .map_or_default(Instant::elapsed)
    }

    /// Applies the effects of synced writes and notifies their waiters, in order.
    pub(crate) fn complete(&self, completions: impl IntoIterator<Item = Completion>) {
        for Completion { effect, waiter } in completions {
            // Notify the waiter last, so that nothing is acknowledged before it has been audited.
            // Until then the write counts as pending, so a hung audit sink shows up in
            // `pending_write_age`.
            self.apply(effect);
            self.pending_since.lock().pop_front();

            match waiter {
                Waiter::Append(flushed) => flushed.io_completed(Ok(())),
                Waiter::Call(sender) => {
                    // The caller may have been canceled.
                    sender.send(()).ok();
                }
            }
        }
    }

    fn apply(&self, mut effect: Effect) {
        if let Some(auditor) = self.auditor() {
            match &mut effect {
                Effect::Appended { audited, .. } => auditor.entries_synced(std::mem::take(audited)),
                Effect::Truncated { last } => auditor.log_truncated(*last),
                Effect::Vote(vote) => auditor.vote_synced(vote),
                Effect::Purged(_) => {}
            }
        }

        let mut extent = self.lock_extent();
        match effect {
            Effect::Appended { last, .. } | Effect::Truncated { last } => extent.last = last,
            Effect::Purged(id) => extent.last = extent.last.max(Some(id)),
            Effect::Vote(vote) => extent.vote = Some(vote),
        }
    }
}

#[cfg(feature = "memory")]
impl Completion {
    /// Returns whether a mutant is active that acknowledges this write without syncing it.
    pub(crate) fn skips_sync(&self) -> bool {
        if mutant::active(Mutant::AppendNotSynced) {
            return matches!(self.effect, Effect::Appended { .. });
        }
        if mutant::active(Mutant::VoteNotSynced) {
            return matches!(self.effect, Effect::Vote(_));
        }
        false
    }
}
