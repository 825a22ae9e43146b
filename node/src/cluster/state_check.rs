//! Compares the states of the nodes. All apply the same entries, so their states must be equal (R37).

use std::collections::BTreeMap;

use raft_store::state_machine::StateHash;

/// The result of comparing this node's state with those of the other voters.
#[derive(Clone, Debug, Default, Eq, PartialEq)]
pub enum StateCheck {
    /// No difference is known, or a majority has the same state as this node.
    #[default]
    Same,
    /// A majority has another state, so this node is wrong.
    Wrong {
        /// The voters of that majority.
        nodes: Vec<u64>,
        /// The entry at which the states differ.
        entry: u64,
    },
    /// Another voter has a different state, and no majority shows which one is right.
    Unclear {
        /// That voter.
        node: u64,
        /// The entry at which the states differ.
        entry: u64,
    },
}

/// Compares states. `peers` has the last applied entry and the state of each other voter that
/// responds, `own` returns this node's state after an entry, and `voters` is the number of voters.
pub(super) fn check(
    own: impl Fn(u64) -> Option<StateHash>,
    peers: &BTreeMap<u64, (u64, StateHash)>,
    voters: usize,
) -> StateCheck {
    let same = |(entry, state): &(u64, StateHash)| own(*entry)?.same(*state);
    let different = peers.iter().find(|(_, peer)| same(peer) == Some(false));
    let Some((node, reported)) = different else {
        return StateCheck::Same;
    };
    let is_majority = |count: usize| count.saturating_mul(2) > voters;
    let agree = peers.values().filter(|peer| same(peer) == Some(true));
    if is_majority(agree.count().saturating_add(1)) {
        return StateCheck::Same; // the other node finds out that it is wrong
    }
    let entry = reported.0;
    // Only voters at the same entry can be compared with each other. They soon are, between blocks.
    let others = peers.iter().filter(|(_, peer)| *peer == reported);
    let nodes: Vec<u64> = others.map(|(id, _)| *id).collect();
    match is_majority(nodes.len()) {
        true => StateCheck::Wrong { nodes, entry },
        false => StateCheck::Unclear { node: *node, entry },
    }
}

#[cfg(test)]
mod tests {
    use raft_store::codec;

    use super::*;

    /// Returns a hash that differs with `byte`.
    fn hash(byte: u8) -> StateHash {
        let frame = codec::encode(&(1_u8, [byte; 16])).unwrap();
        codec::decode(&frame).unwrap()
    }

    /// Node 1 has state 1 from entry 5 to entry 9.
    fn compare(peers: &[(u64, u64, u8)], voters: usize) -> StateCheck {
        let own = |entry| (5..=9).contains(&entry).then(|| hash(1));
        let peers = peers
            .iter()
            .map(|(id, at, state)| (*id, (*at, hash(*state))));
        check(own, &peers.collect(), voters)
    }

    #[test]
    fn only_the_minority_is_wrong_r37() {
        assert_eq!(compare(&[(2, 9, 1), (3, 7, 1)], 3), StateCheck::Same);
        assert_eq!(compare(&[(2, 9, 1), (3, 9, 2)], 3), StateCheck::Same);
        let wrong = StateCheck::Wrong {
            nodes: vec![2, 3],
            entry: 9,
        };
        assert_eq!(compare(&[(2, 9, 2), (3, 9, 2)], 3), wrong);
    }

    #[test]
    fn without_a_majority_it_is_unclear_which_state_is_right_r37() {
        let unclear = StateCheck::Unclear { node: 2, entry: 9 };
        assert_eq!(compare(&[(2, 9, 2)], 3), unclear);
        assert_eq!(compare(&[(2, 9, 2), (3, 9, 3)], 3), unclear);
        assert_eq!(
            compare(&[(2, 9, 2), (3, 20, 2)], 3),
            unclear,
            "not comparable"
        );
    }

    #[test]
    fn states_at_unknown_entries_are_not_compared() {
        assert_eq!(compare(&[(2, 4, 2), (3, 10, 2)], 3), StateCheck::Same);
    }
}
