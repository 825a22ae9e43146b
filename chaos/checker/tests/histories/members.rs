//! Tests for membership changes and state hashes: I3 and I15 to I20.

use checker::Invariant;
use checker::history::{Entry, Event};

use crate::baker::Message;
use crate::builder::{
    FINAL_LEVEL, HistoryBuilder, assert_no_violation, assert_violation, assert_violation_at,
};

/// The voters before and after node 4 replaces node 3.
const OLD: &[u64] = &[1, 2, 3];
const NEW: &[u64] = &[1, 2, 4];

/// Commits a membership in which node N has the key `key N`, and returns its line number.
fn commit_membership(history: &mut HistoryBuilder, voters: &[&[u64]], nodes: &[u64]) -> usize {
    let keys = nodes.iter().map(|node| (*node, format!("key {node}")));
    let entry = history.next_entry();
    commit_membership_with_keys(history, entry, voters, keys.collect())
}

fn commit_membership_with_keys(
    history: &mut HistoryBuilder,
    entry: Entry,
    voters: &[&[u64]],
    keys: Vec<(u64, String)>,
) -> usize {
    let voters: Vec<_> = voters.iter().map(|set| set.to_vec()).collect();
    for node in voters.iter().flatten() {
        history.durable(*node, entry, None);
    }
    history.push(Event::Membership {
        node: 1,
        entry,
        voters,
        keys,
    })
}

/// Returns a run in which node 4 replaces node 3.
fn history_with_replacement() -> HistoryBuilder {
    let mut history = HistoryBuilder::new();
    history.boot(4, 1);
    for (voters, nodes) in [
        (&[OLD][..], OLD),
        (&[OLD], &[1, 2, 3, 4]),
        (&[OLD, NEW], &[1, 2, 3, 4]),
        (&[NEW], &[1, 2, 3, 4]),
        (&[NEW], NEW),
    ] {
        commit_membership(&mut history, voters, nodes);
    }
    history
}

/// Has `leader` sign a message whose grant is stored only on `nodes`.
fn sign_on(history: &mut HistoryBuilder, leader: u64, nodes: &[u64]) {
    let message = Message::attestation(5, 1);
    let request = history.request(&message);
    let entry = history.grant_on(&message, nodes);
    let signature = history.baker.sign(&message);
    history.produced(leader, &message, &signature);
    history.released(leader, Some(entry), &message, &signature);
    history.answered(request, 200, Some(&signature));
}

#[test]
fn a_replaced_node_no_longer_counts_r38() {
    let mut history = history_with_replacement();
    sign_on(&mut history, 1, &[1, 4]);
    assert_no_violation(&history.heal_and_check());

    let mut history = history_with_replacement();
    sign_on(&mut history, 1, &[1, 3]);
    assert_violation(
        &history.heal_and_check(),
        Invariant::I3,
        "durable on 1 of 3 disks",
    );
}

#[test]
fn node_ids_and_node_keys_map_one_to_one_r38() {
    for (node, key, text) in [
        (4, "key 9", "node 4 has the key key 9"),
        (9, "key 3", "the key of node 3 now belongs to node 9"),
    ] {
        let mut history = history_with_replacement();
        let entry = history.next_entry();
        commit_membership_with_keys(&mut history, entry, &[NEW], vec![(node, key.to_owned())]);
        commit_membership(&mut history, &[NEW], NEW);

        assert_violation(&history.heal_and_check(), Invariant::I15, text);
    }
}

#[test]
fn voters_change_only_through_joint_consensus_r38() {
    let mut history = HistoryBuilder::new();
    let before = commit_membership(&mut history, &[OLD], OLD);
    let after = commit_membership(&mut history, &[&[1, 2, 5]], &[1, 2, 5]);

    let mut result = history.heal_and_check();
    result
        .violations
        .retain(|violation| violation.invariant == Invariant::I16);
    assert_violation_at(
        &result,
        Invariant::I16,
        "without joint consensus",
        &[before, after],
    );
}

#[test]
fn two_or_four_voters_are_a_violation_r38() {
    let mut history = history_with_replacement();
    commit_membership(&mut history, &[NEW, &[1, 2]], NEW);
    commit_membership(&mut history, &[&[1, 2], NEW], NEW);
    commit_membership(&mut history, &[NEW], NEW);

    let violated = history.heal_and_check().violated_invariants();
    assert_eq!(violated, [Invariant::I16]);
}

#[test]
fn a_new_voter_needs_the_committed_entries_r38() {
    let mut history = HistoryBuilder::new();
    history.boot(4, 1);
    commit_membership(&mut history, &[OLD], OLD);
    history.sign(&Message::attestation(5, 1));
    history.wait_us(2_000_000);

    // Node 4 becomes a voter without having stored anything.
    let entry = history.next_entry();
    for node in OLD {
        history.durable(*node, entry, None);
    }
    let voters = vec![OLD.to_vec(), NEW.to_vec()];
    let keys = (1..=4).map(|node| (node, format!("key {node}"))).collect();
    history.push(Event::Membership {
        node: 1,
        entry,
        voters,
        keys,
    });
    commit_membership(&mut history, &[NEW], &[1, 2, 3, 4]);

    assert_violation(
        &history.heal_and_check(),
        Invariant::I17,
        "node 4 becomes a voter",
    );
}

#[test]
fn a_removed_node_releases_nothing_r38() {
    let mut history = history_with_replacement();
    history.elect(3);
    sign_on(&mut history, 3, NEW);

    let result = history.heal_and_check();
    assert!(result.violates(Invariant::I18), "{:#?}", result.violations);
}

#[test]
fn a_changed_membership_must_tolerate_one_failure_r38() {
    let mut history = history_with_replacement();
    history.push(Event::Healed {
        bound_us: 1_000_000,
        nodes: vec![1, 2],
    });
    history.request(&Message::attestation(FINAL_LEVEL, 0));
    history.wait_us(2_000_000);
    history.sign(&Message::attestation(FINAL_LEVEL, 0));
    history.report_states();

    assert_violation(&history.check(), Invariant::I19, "no new level was signed");
}

#[test]
fn different_states_after_one_entry_are_a_violation_r37() {
    let mut history = HistoryBuilder::new();
    let report_hash = |history: &mut HistoryBuilder, node, index, hash: &str| {
        history.push(Event::StateHash {
            node,
            index,
            hash: hash.to_owned(),
        })
    };

    let first = report_hash(&mut history, 1, 7, "aa");
    report_hash(&mut history, 2, 7, "aa");
    report_hash(&mut history, 3, 8, "bb");
    let other = report_hash(&mut history, 3, 7, "bb");

    let text = "nodes 1 and 3 have different states after entry 7";
    assert_violation_at(
        &history.heal_and_check(),
        Invariant::I20,
        text,
        &[first, other],
    );
}
