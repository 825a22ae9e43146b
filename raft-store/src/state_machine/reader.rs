//! Read access to the applied state, for use while openraft owns the state machine.

use std::io;
use std::ops::Deref;
use std::sync::{Arc, PoisonError, RwLock, RwLockReadGuard};

use openraft::LogIdOptionExt as _;
use rules::change::look_back::Gap;
use rules::state::State;
use tezos::{ChainId, Kind, Level, PublicKeyHash};

use super::applied::Applied;
use super::apply::apply_membership;
use super::gaps::{Gaps, UnreadGaps};
use super::grant_history::GrantHistory;
use super::rows;
use super::state_hash::StateHash;
use crate::database::Log;
use crate::types::{EntryPayload, LogId, SnapshotMeta};

/// A handle for reading the applied state. Cheap to clone.
#[derive(Clone, Debug)]
pub struct StateReader {
    pub(super) shared: Arc<RwLock<Applied>>,
}

impl StateReader {
    /// Locks the applied state for reading. If applying an entry has panicked, the state remains
    /// readable but no longer changes.
    pub fn state(&self) -> StateRef<'_> {
        let applied = self.shared.read().unwrap_or_else(PoisonError::into_inner);
        StateRef { applied }
    }

    /// Applies the rest of the log, including uncommitted entries, to a copy of the state. Returns
    /// that copy and the index of the last entry.
    ///
    /// **Invariant:** this is the only way to learn what a node might have signed. After a crash,
    /// the applied state lacks the newest entries until a leader confirms them.
    pub fn state_including_uncommitted(&self, log: &Log) -> io::Result<(State, u64)> {
        let current = self.state();
        let mut state = current.clone();
        let mut next = current.applied().next_index();
        drop(current);

        for entry in log.read(next.., usize::MAX)? {
            if entry.log_id.index != next {
                return Err(rows::damaged(format_args!("entry {next} is missing")));
            }
            next = next.saturating_add(1);

            match &entry.payload {
                EntryPayload::Blank => {}
                EntryPayload::Normal(proposal) => drop(rules::apply(&mut state, proposal)),
                EntryPayload::Membership(membership) => apply_membership(&mut state, membership),
            }
        }

        Ok((state, next.saturating_sub(1)))
    }
}

/// A read lock on the applied state.
///
/// Hold it briefly, because it blocks new entries and therefore signing. It isn't `Send`, so a
/// spawned task can't hold it across an `await`.
#[derive(Debug)]
pub struct StateRef<'a> {
    applied: RwLockReadGuard<'a, Applied>,
}

impl StateRef<'_> {
    /// Returns the last applied entry.
    pub fn applied(&self) -> Option<LogId> {
        self.applied.last
    }

    /// Returns the time of a high watermark's latest grant in Unix seconds, or `None` if there has
    /// been no grant since the snapshot that this node loaded.
    #[must_use]
    pub fn granted_at_s(&self, key: PublicKeyHash, chain: ChainId, kind: Kind) -> Option<u64> {
        self.applied.grants.get(&(key, chain, kind))?.at_s
    }

    /// Returns the most recent levels that were granted since this node started, oldest first.
    #[must_use]
    pub fn granted_levels(&self, key: PublicKeyHash, chain: ChainId, kind: Kind) -> Vec<Level> {
        match self.applied.grants.get(&(key, chain, kind)) {
            Some(grants) => grants.levels(),
            None => Vec::new(),
        }
    }

    /// Returns a copy of a high watermark's history, which is empty if nothing was ever granted.
    #[must_use]
    pub fn grant_history(&self, key: PublicKeyHash, chain: ChainId, kind: Kind) -> GrantHistory {
        let history = self.applied.grants.get(&(key, chain, kind));
        history.cloned().unwrap_or_default()
    }

    /// Returns the gaps that the key's next block must wait for, apart from one that it ends itself.
    #[must_use]
    pub fn unread_gaps(&self, key: PublicKeyHash, chain: ChainId) -> UnreadGaps {
        self.applied.gaps.unread(key, chain)
    }

    /// Returns the gap that a block at `level` would end.
    #[must_use]
    pub fn gap_before_block(
        &self,
        key: PublicKeyHash,
        chain: ChainId,
        level: Level,
    ) -> Option<Gap> {
        self.applied.gaps.before_block(self, key, chain, level)
    }

    pub fn hash(&self) -> StateHash {
        self.applied.hash
    }

    /// Returns the state hash as of the entry at `index`, if that entry was applied recently.
    #[must_use]
    pub fn hash_at(&self, index: u64) -> Option<StateHash> {
        // The history is empty right after a snapshot is loaded.
        if self.applied.last.is_some_and(|last| last.index == index) {
            return Some(self.applied.hash);
        }

        let hashes = &self.applied.recent_hashes;
        let position = hashes
            .binary_search_by_key(&index, |(index, _)| *index)
            .ok()?;
        hashes.get(position).map(|(_, hash)| *hash)
    }

    pub(super) fn gaps(&self) -> &Gaps {
        &self.applied.gaps
    }

    /// Returns the metadata that a snapshot of this state would have.
    pub(super) fn snapshot_meta(&self) -> SnapshotMeta {
        SnapshotMeta {
            last_log_id: self.applied.last,
            last_membership: self.applied.membership.clone(),
        }
    }
}

impl Deref for StateRef<'_> {
    type Target = State;

    fn deref(&self) -> &State {
        &self.applied.state
    }
}
