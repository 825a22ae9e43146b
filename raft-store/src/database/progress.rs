//! What is durable, and who waits for it.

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

/// What a node has on its disk.
#[derive(Clone, Copy, Debug, Default)]
pub struct DurableExtent {
    /// The vote.
    pub vote: Option<Vote>,
    /// The last entry of the log. It may go down, because uncommitted entries may be truncated.
    pub last: Option<LogId>,
    /// The last entry that is committed and durable. It never goes down.
    pub committed: Option<LogId>,
    /// The number of the last write, if the database counts its writes.
    pub written: Option<u64>,
    /// How long the last fsync took.
    pub fsync_time: Duration,
}

/// What is durable so far.
#[derive(Debug, Default)]
pub(crate) struct Progress {
    extent: Mutex<DurableExtent>,
    auditor: OnceLock<Auditor>,
    /// When each unfinished job was created.
    unfinished: Mutex<VecDeque<Instant>>,
}

/// What is true once a write is synced.
#[derive(Debug)]
pub(crate) enum Effect {
    /// The log has these new entries (if there is an auditor), and ends here.
    Appended(Vec<AuditedEntry>, Option<LogId>),
    /// The log was truncated, and ends here.
    Truncated(Option<LogId>),
    /// The log starts after this entry.
    Purged(LogId),
    /// The node has this vote.
    Vote(Vote),
}

/// Waits for a sync.
pub(crate) enum Waiter {
    /// openraft, for an append.
    Append(IOFlushed<Types>),
    /// A call of ours.
    Call(oneshot::Sender<()>),
}

/// What to do once a write is synced.
pub(crate) struct Completion {
    effect: Effect,
    waiter: Waiter,
}

impl Progress {
    pub(crate) fn extent(&self) -> MutexGuard<'_, DurableExtent> {
        self.extent.lock()
    }

    /// Returns what is durable. A leader may know that an entry is committed on its followers'
    /// disks before its own sync is done, so that one does not count yet.
    pub(crate) fn durable(&self) -> DurableExtent {
        let extent = *self.extent();
        DurableExtent {
            committed: extent.committed.min(extent.last),
            ..extent
        }
    }

    /// Reports everything from now on to `auditor`.
    pub(crate) fn set_auditor(&self, auditor: Auditor) {
        self.auditor.set(auditor).ok();
    }

    pub(crate) fn auditor(&self) -> Option<&Auditor> {
        self.auditor.get().filter(|auditor| auditor.is_enabled())
    }

    /// Creates the job of the next write.
    pub(crate) fn completion(&self, effect: Effect, waiter: Waiter) -> Completion {
        self.unfinished.lock().push_back(Instant::now());
        Completion { effect, waiter }
    }

    /// Returns the age of the oldest unfinished job.
    pub(crate) fn delay(&self) -> Duration {
        let oldest = self.unfinished.lock().front().map(Instant::elapsed);
        oldest.unwrap_or_default()
    }

    /// Applies the effects of synced writes and notifies their waiters, in order.
    pub(crate) fn complete(&self, completions: impl IntoIterator<Item = Completion>) {
        for Completion { effect, waiter } in completions {
            self.apply(effect);
            self.unfinished.lock().pop_front();
            match waiter {
                Waiter::Append(flushed) => flushed.io_completed(Ok(())),
                Waiter::Call(done) => done.send(()).unwrap_or_default(),
            }
        }
    }

    fn apply(&self, mut effect: Effect) {
        if let Some(auditor) = self.auditor() {
            match &mut effect {
                Effect::Appended(entries, _) => auditor.entries_synced(std::mem::take(entries)),
                Effect::Truncated(last) => auditor.log_truncated(*last),
                Effect::Vote(vote) => auditor.vote_synced(vote),
                Effect::Purged(_) => {}
            }
        }
        let mut extent = self.extent();
        match effect {
            Effect::Appended(_, last) | Effect::Truncated(last) => extent.last = last,
            Effect::Purged(id) => extent.last = extent.last.max(Some(id)),
            Effect::Vote(vote) => extent.vote = Some(vote),
        }
    }
}

#[cfg(feature = "memory")]
impl Completion {
    /// Returns whether the active mutant does not wait for the sync of this job.
    pub(crate) fn skips_sync(&self) -> bool {
        match self.effect {
            Effect::Appended(..) => mutant::active(Mutant::AppendNotSynced),
            Effect::Vote(_) => mutant::active(Mutant::VoteNotSynced),
            Effect::Truncated(_) | Effect::Purged(_) => false,
        }
    }
}
