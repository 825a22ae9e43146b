//! The in-memory result of applying the log, shared between the state machine and its readers.

use std::collections::{BTreeMap, VecDeque};
use std::io;
use std::sync::{RwLock, RwLockWriteGuard};

use rules::command::{Action, Advance, ApplyOutcome, Proposal, Record};
use rules::state::State;
use tezos::{ChainId, Kind, PublicKeyHash};

use super::gaps::Gaps;
use super::grant_history::GrantHistory;
use super::snapshot_format::Contents;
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
    pub(super) gaps: Gaps,
}

impl Applied {
    pub(super) fn from_snapshot(meta: &SnapshotMeta, contents: Contents) -> Self {
        let Contents { state, hash, gaps } = contents;
        let mut applied = Self {
            state,
            hash,
            recent_hashes: VecDeque::new(),
            last: meta.last_log_id,
            membership: meta.last_membership.clone(),
            grants: BTreeMap::new(),
            gaps,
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

    /// Applies a proposal, and keeps the grant histories and the gaps up to date.
    pub(super) fn apply_proposal(&mut self, proposal: &Proposal) -> ApplyOutcome {
        match &proposal.action {
            Action::Advance(message)
            | Action::AdvanceFor {
                advance: message, ..
            }
            | Action::AdvanceDeterministic {
                advance: message, ..
            }
            | Action::Record(Record {
                advance: message, ..
            }) => self.apply_message(proposal, message),
            Action::Permit(request) => {
                self.gaps.note_permit(request);
                rules::apply(&mut self.state, proposal)
            }
            Action::Command(command) => {
                let outcome = rules::apply(&mut self.state, proposal);
                if let Some(key) = command.key() {
                    self.gaps.note_command(&self.state, key);
                }
                outcome
            }
        }
    }

    fn apply_message(&mut self, proposal: &Proposal, message: &Advance) -> ApplyOutcome {
        let skipped_from = self
            .gaps
            .skipped_from(&self.state, message.key, message.chain);
        let outcome = rules::apply(&mut self.state, proposal);
        self.gaps
            .note_message(&self.state, message, &outcome, skipped_from);

        if let ApplyOutcome::Granted { .. } = outcome {
            let watermark = (message.key, message.chain, message.kind);
            let history = self.grants.entry(watermark).or_default();
            history.record(message.level_round, proposal.at_s);
        }
        outcome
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
