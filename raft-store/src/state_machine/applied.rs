//! The in-memory result of applying the log, shared between the state machine and its readers.

use std::collections::{BTreeMap, VecDeque};
use std::io;
use std::sync::{RwLock, RwLockWriteGuard};

use rules::change::look_back::Gap;
use rules::command::{Advance, ApplyOutcome, Proposal};
use rules::state::State;
use tezos::{ChainId, Kind, PublicKeyHash};

use super::grant_history::GrantHistory;
use super::state_hash::StateHash;
use crate::types::{LogId, SnapshotMeta, StoredMembership};

/// How many past state hashes are kept for comparison with peers that lag behind this node.
const RECENT_HASHES_MAX: usize = 4096;

/// The replicated state and its bookkeeping. One lock covers all fields, so a reader sees them all
/// as of the same entry.
#[derive(Clone, Debug)]
pub(super) struct Applied {
    pub(super) state: State,
    pub(super) hash: StateHash,
    /// The state hash after each recent entry, sorted by log index.
    pub(super) recent_hashes: VecDeque<(u64, StateHash)>,
    pub(super) last: Option<LogId>,
    pub(super) membership: StoredMembership,
    pub(super) grants: BTreeMap<(PublicKeyHash, ChainId, Kind), GrantHistory>,
    /// Unlike `grants`, this includes the entries that were replayed at startup, because the node
    /// may have failed before the chain monitor could examine a gap.
    pub(super) last_gaps: BTreeMap<(PublicKeyHash, ChainId), Gap>,
}

impl Applied {
    pub(super) fn from_snapshot(meta: &SnapshotMeta, state: State, hash: StateHash) -> Self {
        let mut applied = Self {
            state,
            hash,
            recent_hashes: VecDeque::new(),
            last: meta.last_log_id,
            membership: meta.last_membership.clone(),
            grants: BTreeMap::new(),
            last_gaps: BTreeMap::new(),
        };
        applied.restart_grant_histories();
        applied
    }

    /// Makes each history begin at its current high watermark.
    pub(super) fn restart_grant_histories(&mut self) {
        for (hash, key) in &self.state.keys {
            for (&(chain, kind), watermark) in &key.watermarks {
                let history = self.grants.entry((*hash, chain, kind)).or_default();
                history.restart(watermark.level_round.level);
            }
        }
    }

    /// Marks an entry as applied. `self.hash` must already reflect the entry.
    pub(super) fn finish_entry(&mut self, log_id: LogId) {
        self.last = Some(log_id);
        self.recent_hashes.push_back((log_id.index, self.hash));
        if self.recent_hashes.len() > RECENT_HASHES_MAX {
            self.recent_hashes.pop_front();
        }
    }

    /// Applies a proposal. If it results in a grant, this remembers its time and level, and the gap
    /// that it ends.
    pub(super) fn apply_proposal(&mut self, proposal: &Proposal) -> ApplyOutcome {
        let advance = proposal.action.advance();
        let gap = advance.and_then(|advance| self.gap_before(advance));

        let outcome = rules::apply(&mut self.state, proposal);
        let (Some(advance), ApplyOutcome::Granted { .. }) = (advance, &outcome) else {
            return outcome;
        };

        let watermark = (advance.key, advance.chain, advance.kind);
        let history = self.grants.entry(watermark).or_default();
        history.record(advance.level_round, proposal.at_s);
        if let Some(gap) = gap {
            self.last_gaps.insert((advance.key, advance.chain), gap);
        }
        outcome
    }

    fn gap_before(&self, advance: &Advance) -> Option<Gap> {
        if advance.kind != Kind::Attestation {
            return None;
        }

        let key = self.state.keys.get(&advance.key)?;
        Gap::before(key, advance.chain, advance.level_round.level)
    }
}

/// Fails if an earlier writer panicked, since it could have left an entry half applied.
pub(super) fn lock_for_writing(
    shared: &RwLock<Applied>,
) -> io::Result<RwLockWriteGuard<'_, Applied>> {
    shared
        .write()
        .map_err(|_poisoned| io::Error::other("applying an entry panicked; restart this node"))
}
