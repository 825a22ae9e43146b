//! Detects divergence of the replicated state (requirement R37).
//!
//! All nodes apply the same entries, so their state hashes at any given entry must match. A
//! mismatch means a bug or corruption, and the majority decides which node is wrong.

use std::collections::BTreeMap;

use raft_store::state_machine::StateHash;
use rules::NodeId;

/// The result of comparing this node's state with those of the other voters.
#[derive(Clone, Debug, Default, Eq, PartialEq)]
pub enum StateCheck {
    /// No difference is known, or a majority has the same state as this node.
    #[default]
    Consistent,
    /// A majority agrees on a different state, so this node has diverged.
    Diverged {
        /// The voters of that majority.
        nodes: Vec<NodeId>,
        /// The entry at which the states differ.
        entry: u64,
    },
    /// Another voter has a different state, and no majority shows which one is right.
    Inconclusive {
        node: NodeId,
        /// The entry at which the states differ.
        entry: u64,
    },
}

/// A peer's last applied index, and the hash of its state at that index.
#[derive(PartialEq)]
pub(in crate::cluster) struct StateReport {
    pub(in crate::cluster) entry: u64,
    pub(in crate::cluster) hash: StateHash,
}

/// Compares this node's state with the states that the other voters have reported.
///
/// `own_hash_at` returns this node's hash at an index, if it is known.
pub(in crate::cluster) fn check(
    own_hash_at: impl Fn(u64) -> Option<StateHash>,
    reports: &BTreeMap<NodeId, StateReport>,
    voter_count: usize,
) -> StateCheck {
    let matches_own = |report: &StateReport| own_hash_at(report.entry)?.matches(report.hash);
    let is_majority = |count: usize| count.saturating_mul(2) > voter_count;

    let Some((&node, conflicting)) = reports
        .iter()
        .find(|(_, report)| matches_own(report) == Some(false))
    else {
        return StateCheck::Consistent;
    };

    let agreeing_peers = reports
        .values()
        .filter(|report| matches_own(report) == Some(true))
        .count();
    if is_majority(agreeing_peers.saturating_add(1)) {
        // The other node runs the same check, and will find that it has diverged.
        return StateCheck::Consistent;
    }

    // Peers can be compared with each other only at the same entry, which they soon reach in the
    // pause between two blocks.
    let entry = conflicting.entry;
    let nodes: Vec<NodeId> = reports
        .iter()
        .filter(|(_, report)| *report == conflicting)
        .map(|(id, _)| *id)
        .collect();
    if is_majority(nodes.len()) {
        StateCheck::Diverged { nodes, entry }
    } else {
        StateCheck::Inconclusive { node, entry }
    }
}

#[cfg(test)]
mod tests {
    use raft_store::codec;

    use super::*;

    /// Returns a distinct hash for each `byte`.
    fn hash(byte: u8) -> StateHash {
        let frame = codec::encode(&(1_u8, [byte; 16])).unwrap();
        codec::decode(&frame).unwrap()
    }

    /// Runs the check on node 1, which has state 1 from entry 5 to entry 9. Each peer is given as
    /// `(node, entry, state)`.
    fn compare(peers: &[(u64, u64, u8)], voters: usize) -> StateCheck {
        let own = |entry| (5..=9).contains(&entry).then(|| hash(1));
        let peers = peers.iter().map(|&(id, entry, state)| {
            (
                NodeId(id),
                StateReport {
                    entry,
                    hash: hash(state),
                },
            )
        });
        check(own, &peers.collect(), voters)
    }

    #[test]
    fn only_the_minority_is_wrong_r37() {
        assert_eq!(compare(&[(2, 9, 1), (3, 7, 1)], 3), StateCheck::Consistent);
        assert_eq!(compare(&[(2, 9, 1), (3, 9, 2)], 3), StateCheck::Consistent);

        let diverged = StateCheck::Diverged {
            nodes: vec![NodeId(2), NodeId(3)],
            entry: 9,
        };
        assert_eq!(compare(&[(2, 9, 2), (3, 9, 2)], 3), diverged);
    }

    #[test]
    fn without_a_majority_it_is_unclear_which_state_is_right_r37() {
        let inconclusive = StateCheck::Inconclusive {
            node: NodeId(2),
            entry: 9,
        };
        assert_eq!(compare(&[(2, 9, 2)], 3), inconclusive);
        assert_eq!(compare(&[(2, 9, 2), (3, 9, 3)], 3), inconclusive);
        assert_eq!(
            compare(&[(2, 9, 2), (3, 20, 2)], 3),
            inconclusive,
            "not comparable"
        );
    }

    #[test]
    fn states_at_unknown_entries_are_not_compared() {
        assert_eq!(compare(&[(2, 4, 2), (3, 10, 2)], 3), StateCheck::Consistent);
    }
}
