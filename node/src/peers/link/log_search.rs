//! Shortens a new leader's search for the point up to which a peer's log matches its own.
//!
//! Openraft first tries the end of the log. If the peer is behind or that message is lost, it
//! bisects the whole log at the cost of one round trip per step, and can't commit through this peer
//! until it is done. A *conflict*, the response of a peer that lacks an entry, can carry a hint
//! that ends the search. Our wire format has no hints, so the leader derives them from what the
//! peer has told it earlier.

use openraft::raft::{AppendError, ConflictHint};
use raft_store::types::{LogId, Types, Vote};
use rules::mutant::{self, Mutant};

use crate::peers::peer_table::PeerState;

/// The position of a request that openraft wants to send.
#[derive(Clone, Copy, Debug)]
pub(super) struct SearchStep {
    /// The last entry that the peer has acknowledged to this leader.
    pub(super) acked: LogId,
    /// The entry that precedes the request.
    pub(super) previous: LogId,
    /// The entry at which the request ends.
    pub(super) last: LogId,
}

/// The state of the search for one peer.
#[derive(Debug, Default)]
pub(super) struct LogSearch {
    /// What the peer had acknowledged when we last skipped a step.
    skipped_at: Option<LogId>,
}

impl LogSearch {
    /// Returns a synthetic conflict that makes openraft resume after `common`, or `None` if the
    /// request should be sent. A peer that is up to date accepts every step, so there may never be
    /// a real conflict to carry the hint.
    ///
    /// **Invariant:** the conflict lies beyond the request. Openraft would take one within the
    /// request, or any conflict for a heartbeat, as evidence that the peer accepts this leader.
    pub(super) fn skip(&mut self, step: SearchStep, common: LogId) -> Option<AppendError<Types>> {
        // Ordinary replication continues from the acknowledged entry, whereas a search jumps ahead.
        // A search step also has entries, so this never answers a heartbeat.
        let is_searching = step.acked < step.previous && step.previous < step.last;
        // Log IDs are ordered by term first. If this leader has been deposed, `common` may be
        // missing from its log, and have a later term despite a lower index.
        let ends_too_early = step.last < common && step.last.index < common.index;
        if !is_searching || !ends_too_early {
            return None;
        }

        // Openraft ignores a hint that contradicts an earlier one, and then repeats the step.
        // Skipping it again would loop forever.
        if self.skipped_at == Some(step.acked) {
            return None;
        }
        self.skipped_at = Some(step.acked);

        let mut log_id = LogId::new(common.leader_id, common.index.checked_add(1)?);
        if mutant::active(Mutant::SearchConfirmsLeader) {
            log_id = step.previous;
        }
        Some(AppendError::Conflict {
            log_id,
            hint: Some(hint_at(common)),
        })
    }
}

/// Openraft takes the hint for the end of the peer's log, although `common` is only a lower bound.
/// At worst, the peer then receives entries or a snapshot that it already has.
pub(super) fn hint_at(common: LogId) -> ConflictHint<Types> {
    ConflictHint::new(vec![common])
}

/// Returns the last entry of an earlier term that a peer is expected to share with the leader that
/// has this vote.
///
/// A wrong guess is safe: the peer checks the preceding entry of each request anyway.
pub(super) fn common_prefix(peer: &PeerState, vote: Vote) -> Option<LogId> {
    if mutant::active(Mutant::SearchNotEnded) {
        return None;
    }

    let at_vote = peer.log_end_at_vote(vote);
    if mutant::active(Mutant::SearchEndedOnlyForVoters) {
        return at_vote;
    }

    // A peer that didn't vote, or whose log has diverged, still has every entry that it reports as
    // committed and stored.
    if let Some(hello) = peer.trusted_hello()
        && let Some(committed) = hello.committed
        && Some(committed) <= hello.durable
        && committed.leader_id.term < vote.leader_id.term
    {
        return at_vote.max(Some(committed));
    }
    at_vote
}

#[cfg(test)]
mod tests {
    use openraft::vote::leader_id_std::CommittedLeaderId;

    use super::*;

    fn id(index: u64) -> LogId {
        LogId::new(CommittedLeaderId { term: 1 }, index)
    }

    fn step(acked: u64, previous: u64) -> SearchStep {
        SearchStep {
            acked: id(acked),
            previous: id(previous),
            last: id(previous.saturating_add(100)),
        }
    }

    #[test]
    fn a_synthetic_conflict_always_lies_beyond_the_request() {
        for common in [500, 750, 800, 850] {
            assert_eq!(LogSearch::default().skip(step(600, 750), id(common)), None);
        }

        let expected = AppendError::Conflict {
            log_id: id(852),
            hint: Some(hint_at(id(851))),
        };
        assert_eq!(
            LogSearch::default().skip(step(600, 750), id(851)),
            Some(expected)
        );
    }

    #[test]
    fn an_entry_from_a_diverged_log_causes_no_conflict_below_the_acknowledged_one() {
        let diverged = LogId::new(CommittedLeaderId { term: 2 }, 50);
        assert_eq!(LogSearch::default().skip(step(600, 750), diverged), None);
    }

    #[test]
    fn a_heartbeat_is_never_skipped() {
        let heartbeat = SearchStep {
            last: id(750),
            ..step(600, 750)
        };
        assert_eq!(LogSearch::default().skip(heartbeat, id(5_000)), None);
    }

    #[test]
    fn ordinary_replication_is_never_skipped() {
        assert_eq!(LogSearch::default().skip(step(600, 600), id(5_000)), None);
    }

    #[test]
    fn a_step_that_openraft_repeats_is_sent() {
        let mut search = LogSearch::default();
        assert!(search.skip(step(600, 750), id(5_000)).is_some());
        assert!(search.skip(step(600, 750), id(5_000)).is_none());
        assert!(search.skip(step(850, 900), id(5_000)).is_some());
    }
}
