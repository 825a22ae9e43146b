//! I3, I15-I20: nodes are replaced.

use checker::Invariant;
use checker::history::{Entry, Event};

use crate::baker::Message;
use crate::builder::{
    FINAL_LEVEL, HistoryBuilder, assert_no_violation, assert_violation, assert_violation_at,
};

/// The voters before and after node 4 replaces node 3.
const OLD: &[u64] = &[1, 2, 3];
const NEW: &[u64] = &[1, 2, 4];

/// Reports a membership with the usual keys. Returns its line number.
fn membership(history: &mut HistoryBuilder, voters: &[&[u64]], nodes: &[u64]) -> usize {
    let keys = nodes.iter().map(|node| (*node, format!("key {node}")));
    let entry = history.next_entry();
    member_keys(history, entry, voters, keys.collect())
}

fn member_keys(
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
fn replaced() -> HistoryBuilder {
    let mut history = HistoryBuilder::new();
    history.push(Event::Boot {
        node: 4,
        counter: 1,
    });
    for (voters, nodes) in [
        (&[OLD][..], OLD),
        (&[OLD], &[1, 2, 3, 4]),
        (&[OLD, NEW], &[1, 2, 3, 4]),
        (&[NEW], &[1, 2, 3, 4]),
        (&[NEW], NEW),
    ] {
        membership(&mut history, voters, nodes);
    }
    history
}

/// Signs a message that these nodes have stored.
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
    let mut history = replaced();
    sign_on(&mut history, 1, &[1, 4]);
    assert_no_violation(&history.heal_and_check());
    let mut history = replaced();
    sign_on(&mut history, 1, &[1, 3]);
    assert_violation(
        &history.heal_and_check(),
        Invariant::I3,
        "durable on 1 of 3 disks",
    );
}

#[test]
fn a_node_has_one_key_and_a_key_one_node_r38() {
    for (node, key, text) in [
        (4, "key 9", "node 4 has the key key 9"),
        (9, "key 3", "the key of node 3 now belongs to node 9"),
    ] {
        let mut history = replaced();
        let entry = history.next_entry();
        member_keys(&mut history, entry, &[NEW], vec![(node, key.to_owned())]);
        membership(&mut history, &[NEW], NEW);
        assert_violation(&history.heal_and_check(), Invariant::I15, text);
    }
}

#[test]
fn voters_are_replaced_in_a_joint_step_r38() {
    let mut history = HistoryBuilder::new();
    let before = membership(&mut history, &[OLD], OLD);
    let after = membership(&mut history, &[&[1, 2, 5]], &[1, 2, 5]);
    let mut result = history.heal_and_check();
    let is_joint = |found: &checker::Violation| found.invariant == Invariant::I16;
    result.violations.retain(is_joint);
    assert_violation_at(&result, Invariant::I16, "in one step", &[before, after]);
}

#[test]
fn two_or_four_voters_are_a_violation_r38() {
    let mut history = replaced();
    membership(&mut history, &[NEW, &[1, 2]], NEW);
    membership(&mut history, &[&[1, 2], NEW], NEW);
    membership(&mut history, &[NEW], NEW);
    let broken = history.heal_and_check().broken();
    assert_eq!(broken, [Invariant::I16]);
}

#[test]
fn a_new_voter_needs_the_committed_entries_r38() {
    let mut history = HistoryBuilder::new();
    history.push(Event::Boot {
        node: 4,
        counter: 1,
    });
    membership(&mut history, &[OLD], OLD);
    history.sign(&Message::attestation(5, 1));
    history.wait_us(2_000_000);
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
    membership(&mut history, &[NEW], &[1, 2, 3, 4]);
    assert_violation(
        &history.heal_and_check(),
        Invariant::I17,
        "node 4 becomes a voter",
    );
}

#[test]
fn a_removed_node_releases_nothing_r38() {
    let mut history = replaced();
    history.elect(3);
    sign_on(&mut history, 3, NEW);
    let result = history.heal_and_check();
    assert!(result.breaks(Invariant::I18), "{:#?}", result.violations);
}

#[test]
fn one_new_voter_may_fail_r38() {
    let mut history = replaced();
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
    let state = |history: &mut HistoryBuilder, node, index, hash: &str| {
        history.push(Event::StateHash {
            node,
            index,
            hash: hash.to_owned(),
        })
    };
    let first = state(&mut history, 1, 7, "aa");
    state(&mut history, 2, 7, "aa");
    state(&mut history, 3, 8, "bb");
    let other = state(&mut history, 3, 7, "bb");
    let text = "nodes 1 and 3 have different states after entry 7";
    assert_violation_at(
        &history.heal_and_check(),
        Invariant::I20,
        text,
        &[first, other],
    );
}
