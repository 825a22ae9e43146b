//! The in-memory result of applying the log, shared between the state machine and its readers.

use std::collections::{BTreeMap, VecDeque};
use std::io;
use std::sync::{RwLock, RwLockWriteGuard};

use rules::command::{ApplyOutcome, Proposal};
use rules::state::State;
use tezos::{ChainId, Kind, Level, PublicKeyHash};

use super::state_hash::StateHash;
use crate::types::{LogId, SnapshotMeta, StoredMembership};

/// How many granted levels are remembered per high watermark: about 25 minutes on Mainnet.
pub const GRANTED_LEVELS_MAX: u16 = 256;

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
    pub(super) grants: BTreeMap<(PublicKeyHash, ChainId, Kind), RecentGrants>,
}

/// The recent history of one high watermark, for status reports. Snapshots don't include it.
#[derive(Clone, Debug, Default)]
pub(super) struct RecentGrants {
    /// When the latest grant was proposed, in Unix seconds on the leader's clock.
    pub(super) at_s: u64,
    /// The granted levels, oldest first and without duplicates.
    pub(super) levels: VecDeque<Level>,
}

impl Applied {
    pub(super) fn from_snapshot(meta: &SnapshotMeta, state: State, hash: StateHash) -> Self {
        Self {
            state,
            hash,
            recent_hashes: VecDeque::new(),
            last: meta.last_log_id,
            membership: meta.last_membership.clone(),
            grants: BTreeMap::new(),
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

    /// Remembers the proposal's time and level if its outcome is a grant.
    pub(super) fn record_grant(&mut self, proposal: &Proposal, outcome: &ApplyOutcome) {
        let Some(advance) = proposal.action.advance() else {
            return;
        };
        if !matches!(outcome, ApplyOutcome::Granted { .. }) {
            return;
        }

        let watermark = (advance.key, advance.chain, advance.kind);
        let grants = self.grants.entry(watermark).or_default();
        grants.at_s = proposal.at_s;

        let level = advance.level_round.level;
        if grants.levels.back() != Some(&level) {
            grants.levels.push_back(level);
        }
        if grants.levels.len() > GRANTED_LEVELS_MAX.into() {
            grants.levels.pop_front();
        }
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
