//! The parts of signatures, with and without a traitor.

use checker::Invariant;
use checker::history::{Entry, Event};

use crate::baker::{Baker, Message};
use crate::world::{World, accepted, rejected, rejected_at};

/// An operation: its magic byte, and a branch.
fn operation() -> String {
    format!("03{}", "07".repeat(40))
}

fn key() -> String {
    Baker::tz1(1).enrolled(0, Vec::new()).key
}

fn part(world: &mut World, node: u64, bytes: String) -> usize {
    world.say(Event::Part {
        node,
        key: key(),
        bytes,
    })
}

/// Returns a history in which a baker has asked for two messages in one round, and node 2 has made its part of the first.
fn asked() -> (World, [String; 2], usize) {
    let mut world = World::of(Baker::tz1(1));
    let messages = [1, 2].map(|choice| Message::attestation(5, choice));
    world.ask(&messages[1]);
    world.sign(&messages[0]);
    let messages = messages.map(|message| message.digits());
    let line = part(&mut world, 2, messages[0].clone());
    (world, messages, line)
}

#[test]
fn a_node_makes_parts_for_one_message_in_each_round() {
    let (mut world, [first, _], _) = asked();
    part(&mut world, 2, first.clone());
    part(&mut world, 3, first);
    accepted(&world.end());

    for restarts in [false, true] {
        let (mut world, [_, second], first) = asked();
        if restarts {
            world.say(Event::Boot {
                node: 2,
                counter: 7,
            });
        }
        let second = part(&mut world, 2, second);
        rejected_at(
            &world.end(),
            Invariant::I22,
            "parts for two messages",
            &[first, second],
        );
    }
}

#[test]
fn only_a_replaced_entry_excuses_a_second_part() {
    let after = |events: &[&Event]| {
        let (mut world, [_, second], _) = asked();
        for event in events {
            world.say((*event).clone());
        }
        part(&mut world, 2, second);
        world.result()
    };
    let (traitor, boot) = (
        Event::Traitor { node: 1 },
        Event::Boot {
            node: 2,
            counter: 7,
        },
    );
    let (world, ..) = asked();
    let mut events = world.lines.iter().map(|line| &line.event);
    let applied = events
        .find(|event| matches!(event, Event::Applied { node: 2, .. }))
        .unwrap();
    let &Event::Applied { entry, .. } = applied else {
        panic!("{applied:?}")
    };
    let [replaced, later] = [0, 1].map(|more| Event::Truncated {
        node: 2,
        from: entry.index + more,
    });
    let [own, foreign] =
        [entry, Entry { term: 99, ..entry }].map(|upto| Event::SnapshotDurable { node: 2, upto });
    accepted(&after(&[&traitor, &boot, &replaced]));
    accepted(&after(&[&boot, &traitor, &replaced]));
    accepted(&after(&[&traitor, &boot, &foreign]));
    for events in [
        &[&traitor][..],
        &[&traitor, &replaced],
        &[&traitor, &boot],
        &[&traitor, &boot, &later],
        &[&traitor, &boot, &own],
        &[&traitor, &boot, applied, &replaced],
        &[&boot, &replaced, &traitor],
    ] {
        rejected(&after(events), Invariant::I22, "parts for two messages");
    }
}

#[test]
fn a_part_needs_a_request_for_a_consensus_message() {
    let (mut world, ..) = asked();
    let later = Message::attestation(6, 1);
    part(&mut world, 2, later.digits());
    world.ask(&later);
    rejected(&world.end(), Invariant::I23, "that no baker requested");

    let (mut world, ..) = asked();
    world.ask_for(key(), operation());
    part(&mut world, 2, operation());
    rejected(&world.end(), Invariant::I23, "no consensus message");
}

#[test]
fn a_traitor_may_get_only_what_a_baker_has_requested() {
    let combined = |bytes: String| {
        let (mut world, [_, second], _) = asked();
        world.ask_for(key(), operation());
        world.say(Event::Traitor { node: 1 });
        part(&mut world, 1, operation());
        // Two bakers are more than a shared key protects against.
        part(&mut world, 3, second);
        world.say(Event::Combined { key: key(), bytes });
        world.result()
    };
    accepted(&combined(Message::attestation(5, 2).digits()));
    let forged = combined(Message::attestation(5, 3).digits());
    rejected(&forged, Invariant::I24, "that no baker requested");
    rejected(
        &combined(operation()),
        Invariant::I24,
        "no consensus message",
    );
}

#[test]
fn a_run_with_a_traitor_and_no_part_proves_nothing() {
    let mut world = World::new();
    world.say(Event::Traitor { node: 1 });
    rejected(
        &world.result(),
        Invariant::Evidence,
        "no honest node made a part",
    );
}
