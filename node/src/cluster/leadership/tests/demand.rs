//! Tests which keys count as in use.

use super::*;

const NEW_COMPANION: u8 = 4;

/// Returns the keys in use after these requests, each given as a time in seconds and a key.
fn keys_in_use(requests: &[(u64, u8)]) -> BTreeSet<PublicKeyHash> {
    let start = Instant::now();
    let mut demand = Demand::default();
    for &(second, number) in requests {
        let role = if [COMPANION, NEW_COMPANION].contains(&number) {
            KeyRole::Companion
        } else {
            KeyRole::Consensus
        };
        demand.record(
            key(number),
            role,
            NodeId(1),
            start.checked_add(Duration::from_secs(second)).unwrap(),
        );
    }
    demand.keys()
}

#[test]
fn a_new_key_replaces_the_old_one_unless_both_are_requested() {
    assert_eq!(keys_in_use(&[(0, 1), (6, 1), (12, 2)]), keys(&[2]));
    assert_eq!(
        keys_in_use(&[(0, 1), (0, 2), (1, 1), (6, 2)]),
        keys(&[1, 2])
    );
    assert_eq!(
        keys_in_use(&[(0, 1), (0, 2), (6, 2), (12, 2), (18, 2)]),
        keys(&[2])
    );
}

#[test]
fn a_companion_key_is_in_use_as_long_as_its_consensus_key() {
    assert_eq!(
        keys_in_use(&[(0, 1), (3, COMPANION), (12, 1), (24, 1)]),
        keys(&[1, COMPANION])
    );
    assert_eq!(keys_in_use(&[(0, 1), (0, COMPANION), (6, 2)]), keys(&[2]));
    assert_eq!(keys_in_use(&[(0, COMPANION)]), keys(&[]));
}

#[test]
fn a_new_companion_key_replaces_the_old_one_unless_both_are_requested() {
    let rotation = [(0, 1), (0, COMPANION), (6, 1), (6, NEW_COMPANION)];
    assert_eq!(keys_in_use(&rotation), keys(&[1, NEW_COMPANION]));

    let both = [
        (0, 1),
        (0, COMPANION),
        (0, NEW_COMPANION),
        (6, 1),
        (6, NEW_COMPANION),
    ];
    assert_eq!(keys_in_use(&both), keys(&[1, COMPANION, NEW_COMPANION]));
}
