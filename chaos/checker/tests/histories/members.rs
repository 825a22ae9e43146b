//! I3, I15-I20: nodes are replaced.

use checker::Invariant;
use checker::history::{Entry, Event};

use crate::baker::Message;
use crate::world::{FRESH, World, accepted, rejected, rejected_at};

/// The voters before and after node 4 replaces node 3.
const OLD: &[u64] = &[1, 2, 3];
const NEW: &[u64] = &[1, 2, 4];

/// Reports a membership with the usual keys. Returns its line number.
fn membership(world: &mut World, voters: &[&[u64]], nodes: &[u64]) -> usize {
    let keys = nodes.iter().map(|node| (*node, format!("key {node}")));
    let entry = world.next_entry();
    member_keys(world, entry, voters, keys.collect())
}

fn member_keys(
    world: &mut World,
    entry: Entry,
    voters: &[&[u64]],
    keys: Vec<(u64, String)>,
) -> usize {
    let voters: Vec<_> = voters.iter().map(|set| set.to_vec()).collect();
    for node in voters.iter().flatten() {
        world.durable(*node, entry, None);
    }
    world.say(Event::Membership {
        node: 1,
        entry,
        voters,
        keys,
    })
}

/// Returns a run in which node 4 replaces node 3.
fn replaced() -> World {
    let mut world = World::new();
    world.say(Event::Boot {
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
        membership(&mut world, voters, nodes);
    }
    world
}

/// Signs a message that these nodes have stored.
fn sign_on(world: &mut World, leader: u64, nodes: &[u64]) {
    let message = Message::attestation(5, 1);
    let request = world.ask(&message);
    let entry = world.grant_on(&message, nodes);
    let signature = world.baker.sign(&message);
    world.made(leader, &message, &signature);
    world.released(leader, Some(entry), &message, &signature);
    world.answered(request, 200, Some(&signature));
}

#[test]
fn a_replaced_node_no_longer_counts_r38() {
    let mut world = replaced();
    sign_on(&mut world, 1, &[1, 4]);
    accepted(&world.end());
    let mut world = replaced();
    sign_on(&mut world, 1, &[1, 3]);
    rejected(&world.end(), Invariant::I3, "durable on 1 of 3 disks");
}

#[test]
fn a_node_has_one_key_and_a_key_one_node_r38() {
    for (node, key, text) in [
        (4, "key 9", "node 4 has the key key 9"),
        (9, "key 3", "the key of node 3 now belongs to node 9"),
    ] {
        let mut world = replaced();
        let entry = world.next_entry();
        member_keys(&mut world, entry, &[NEW], vec![(node, key.to_owned())]);
        membership(&mut world, &[NEW], NEW);
        rejected(&world.end(), Invariant::I15, text);
    }
}

#[test]
fn voters_are_replaced_in_a_joint_step_r38() {
    let mut world = World::new();
    let before = membership(&mut world, &[OLD], OLD);
    let after = membership(&mut world, &[&[1, 2, 5]], &[1, 2, 5]);
    let mut result = world.end();
    let is_joint = |found: &checker::Violation| found.invariant == Invariant::I16;
    result.violations.retain(is_joint);
    rejected_at(&result, Invariant::I16, "in one step", &[before, after]);
}

#[test]
fn two_or_four_voters_are_a_violation_r38() {
    let mut world = replaced();
    membership(&mut world, &[NEW, &[1, 2]], NEW);
    membership(&mut world, &[&[1, 2], NEW], NEW);
    membership(&mut world, &[NEW], NEW);
    let broken = world.end().broken();
    assert_eq!(broken, [Invariant::I16]);
}

#[test]
fn a_new_voter_needs_the_committed_entries_r38() {
    let mut world = World::new();
    world.say(Event::Boot {
        node: 4,
        counter: 1,
    });
    membership(&mut world, &[OLD], OLD);
    world.sign(&Message::attestation(5, 1));
    world.wait_us(2_000_000);
    let entry = world.next_entry();
    for node in OLD {
        world.durable(*node, entry, None);
    }
    let voters = vec![OLD.to_vec(), NEW.to_vec()];
    let keys = (1..=4).map(|node| (node, format!("key {node}"))).collect();
    world.say(Event::Membership {
        node: 1,
        entry,
        voters,
        keys,
    });
    membership(&mut world, &[NEW], &[1, 2, 3, 4]);
    rejected(&world.end(), Invariant::I17, "node 4 becomes a voter");
}

#[test]
fn a_removed_node_releases_nothing_r38() {
    let mut world = replaced();
    world.elect(3);
    sign_on(&mut world, 3, NEW);
    let result = world.end();
    assert!(result.breaks(Invariant::I18), "{:#?}", result.violations);
}

#[test]
fn one_new_voter_may_fail_r38() {
    let mut world = replaced();
    world.say(Event::Healed {
        bound_us: 1_000_000,
        nodes: vec![1, 2],
    });
    world.ask(&Message::attestation(FRESH, 0));
    world.wait_us(2_000_000);
    world.sign(&Message::attestation(FRESH, 0));
    world.states();
    rejected(&world.result(), Invariant::I19, "no new level was signed");
}

#[test]
fn different_states_after_one_entry_are_a_violation_r37() {
    let mut world = World::new();
    let state = |world: &mut World, node, index, hash: &str| {
        world.say(Event::StateHash {
            node,
            index,
            hash: hash.to_owned(),
        })
    };
    let first = state(&mut world, 1, 7, "aa");
    state(&mut world, 2, 7, "aa");
    state(&mut world, 3, 8, "bb");
    let other = state(&mut world, 3, 7, "bb");
    let text = "nodes 1 and 3 have different states after entry 7";
    rejected_at(&world.end(), Invariant::I20, text, &[first, other]);
}
