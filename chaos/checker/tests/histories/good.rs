//! Histories without violations, some of them with faults.

use checker::history::{Event, OperatorReply};

use crate::baker::{Baker, Message};
use crate::world::{FRESH, World, accepted};

#[test]
fn a_run_without_conflicts_is_accepted() {
    let mut world = World::new();
    for level in 1..20 {
        world.sign(&Message::preattestation(level, 1));
        world.sign(&Message::attestation(level, 1));
    }
    accepted(&world.end());
}

#[test]
fn a_refused_and_a_repeated_request_are_accepted() {
    let mut world = World::of(Baker::tz3(1));
    let (one, other) = (Message::attestation(5, 1), Message::attestation(5, 2));
    let late = world.ask(&other);
    world.sign(&one);
    world.answered(late, 409, None);
    world.replay(&one);
    accepted(&world.end());
}

#[test]
fn a_failure_is_accepted() {
    let mut world = World::new();
    let message = Message::attestation(5, 1);
    for status in [502, 500, 503, 0] {
        let request = world.ask(&message);
        world.answered(request, status, None);
    }
    world.ask(&message);
    world.sign(&message);
    accepted(&world.end());
}

#[test]
fn the_next_leader_may_sign_an_unreleased_message_again() {
    let mut world = World::of(Baker::tz3(1));
    let message = Message::attestation(5, 1);
    world.ask(&message);
    world.grant(&message);
    let (first, second) = (
        world.baker.sign(&message),
        world.baker.other_signature(&message),
    );
    // The first signature is lost with node 1.
    world.made(1, &message, &first);
    world.elect(2);
    let request = world.ask(&message);
    world.grant(&message);
    world.made(2, &message, &second);
    let record = world.record();
    world.released(2, Some(record), &message, &second);
    world.answered(request, 200, Some(&second));
    accepted(&world.end());
}

#[test]
fn a_restarted_node_may_apply_entries_again() {
    let mut world = World::new();
    let messages = [1, 2, 3].map(|level| Message::attestation(level, 1));
    let entries = messages.each_ref().map(|message| {
        world.ask(message);
        world.grant(message)
    });
    world.say(Event::Boot {
        node: 3,
        counter: 2,
    });
    for (message, entry) in messages.iter().zip(entries) {
        world.applied(3, entry, message.watermark(&world.baker));
    }
    accepted(&world.end());
}

#[test]
fn entries_of_a_replaced_disk_still_count() {
    let mut world = World::new();
    let message = Message::attestation(5, 1);
    let request = world.ask(&message);
    let entry = world.grant_on(&message, &[1, 2]);
    world.say(Event::OtherDisk { node: 2 });
    world.say(Event::Truncated { node: 2, from: 0 });
    let signature = world.baker.sign(&message);
    world.made(1, &message, &signature);
    world.released(1, Some(entry), &message, &signature);
    world.answered(request, 200, Some(&signature));
    // Node 2 starts again with an empty disk, and may vote again.
    world.applied(2, entry, message.watermark(&world.baker));
    world.sign(&Message::attestation(6, 1));
    world.vote(2, 1, 3);
    accepted(&world.end());
}

#[test]
fn a_snapshot_replaces_missing_log_entries() {
    let mut world = World::new();
    let message = Message::attestation(5, 1);
    let request = world.ask(&message);
    let entry = world.grant_on(&message, &[1]);
    world.say(Event::SnapshotDurable {
        node: 3,
        upto: entry,
    });
    let watermark = message.watermark(&world.baker);
    world.applied(3, entry, watermark.clone());
    let signature = world.baker.sign(&message);
    world.made(1, &message, &signature);
    world.released(1, Some(entry), &message, &signature);
    world.answered(request, 200, Some(&signature));
    world.applied(2, entry, watermark);
    accepted(&world.end());
}

#[test]
fn a_key_may_be_enrolled_during_the_run() {
    let mut world = World::new();
    world.sign(&Message::attestation(2, 1));
    let first = std::mem::replace(&mut world.baker, Baker::tz1(2));
    let command = world.command(checker::history::Action::Enroll(
        world.baker.enrolled(50, Vec::new()),
    ));
    world.replied(command, OperatorReply::Committed);
    world.sign(&Message::attestation(50, 1));
    world.baker = first;
    accepted(&world.end());
}

#[test]
fn durable_votes_are_accepted() {
    let mut world = World::new();
    let before = world.lines.len();
    world.elect(2);
    let votes = world.lines.split_off(before);
    for line in votes {
        if let Event::Vote {
            node,
            term,
            candidate,
        } = line.event
        {
            world.say(Event::VoteDurable {
                node,
                term,
                candidate,
            });
            world.vote(node, term, candidate);
        }
    }
    world.leads(2, 2);
    // The disks did not report the votes of term 1 either.
    let first = world
        .lines
        .iter()
        .position(|line| matches!(line.event, Event::Vote { .. }));
    for node in [1, 2] {
        let event = Event::VoteDurable {
            node,
            term: 1,
            candidate: 1,
        };
        let at_us = world.lines[first.unwrap()].at_us;
        world
            .lines
            .insert(first.unwrap(), checker::history::Line { at_us, event });
    }
    accepted(&world.end());
}

#[test]
fn only_the_last_state_of_a_node_counts() {
    let mut world = World::new();
    let message = Message::attestation(FRESH, 1);
    world.healed();
    let request = world.ask(&message);
    let entry = world.grant_on(&message, &[1, 2]);
    let signature = world.baker.sign(&message);
    world.made(1, &message, &signature);
    world.released(1, Some(entry), &message, &signature);
    world.answered(request, 200, Some(&signature));
    world.states();
    world.durable(3, entry, Some(message.watermark(&world.baker)));
    world.applied(3, entry, message.watermark(&world.baker));
    world.state(3, |_| true);
    accepted(&world.result());
}
