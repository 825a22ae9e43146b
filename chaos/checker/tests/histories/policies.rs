//! I11: first levels, closed levels and unknown keys.

use checker::Invariant;
use checker::history::{Action, HighWatermark, OperatorReply};

use crate::baker::{Baker, Message};
use crate::world::{World, accepted, rejected};

fn with(first_level: i64, closed: fn(&Baker) -> Vec<HighWatermark>) -> World {
    let baker = Baker::tz1(1);
    let key = baker.enrolled(first_level, closed(&baker));
    World::with(baker, vec![key])
}

fn none(_: &Baker) -> Vec<HighWatermark> {
    Vec::new()
}

#[test]
fn nothing_is_signed_below_the_first_level_r12() {
    let mut world = with(6, none);
    world.sign(&Message::attestation(5, 1));
    rejected(&world.end(), Invariant::I11, "below the first level 6");

    let mut world = with(6, none);
    world.sign(&Message::attestation(6, 1));
    accepted(&world.end());
}

#[test]
fn nothing_is_signed_up_to_a_closed_level_and_round_r42() {
    let closed = |baker: &Baker| vec![Message::attestation_at(5, 2, 1).closed(baker)];
    for (level, round) in [(5, 2), (5, 1), (4, 9)] {
        let mut world = with(0, closed);
        world.sign(&Message::attestation_at(level, round, 1));
        rejected(
            &world.end(),
            Invariant::I11,
            "is closed up to level 5 round 2",
        );
    }
    let mut world = with(0, closed);
    world.sign(&Message::attestation_at(5, 3, 1));
    world.sign(&Message::preattestation(5, 1));
    accepted(&world.end());
}

#[test]
fn an_import_closes_levels_from_the_enrollment_on() {
    // A new key: from the command on.
    let mut world = World::with(Baker::tz1(1), Vec::new());
    let closed = vec![Message::attestation(5, 1).closed(&world.baker)];
    let key = world.baker.enrolled(0, closed);
    let command = world.command(Action::Enroll(key.clone()));
    world.sign(&Message::attestation(5, 1));
    world.replied(command, OperatorReply::Committed);
    rejected(&world.end(), Invariant::I11, "is closed");

    // A known key: for requests after the reply.
    for committed_first in [true, false] {
        let mut world = World::new();
        let command = world.command(Action::Enroll(key.clone()));
        if committed_first {
            world.replied(command, OperatorReply::Committed);
        }
        world.sign(&Message::attestation(4, 1));
        if !committed_first {
            world.replied(command, OperatorReply::Committed);
        }
        if committed_first {
            rejected(&world.end(), Invariant::I11, "is closed");
        } else {
            accepted(&world.end());
        }
    }
}

#[test]
fn a_higher_first_level_applies_after_the_reply() {
    let mut world = World::new();
    let key = world.baker.enrolled(50, Vec::new());
    let command = world.command(Action::Enroll(key));
    world.sign(&Message::attestation(5, 1));
    world.replied(command, OperatorReply::Committed);
    world.sign(&Message::attestation(6, 1));
    rejected(&world.end(), Invariant::I11, "below the first level 50");
}

#[test]
fn a_refused_first_level_has_no_effect() {
    let mut world = World::new();
    let key = world.baker.enrolled(50, Vec::new());
    let command = world.command(Action::Enroll(key));
    world.replied(command, OperatorReply::Refused);
    world.sign(&Message::attestation(6, 1));
    accepted(&world.end());
}

#[test]
fn a_refused_lower_first_level_allows_nothing_r12() {
    let mut world = with(50, none);
    let key = world.baker.enrolled(0, Vec::new());
    let command = world.command(Action::Enroll(key));
    world.replied(command, OperatorReply::Refused);
    world.sign(&Message::attestation(6, 1));
    rejected(&world.end(), Invariant::I11, "below the first level 50");
}

#[test]
fn nothing_is_signed_on_another_chain_r27() {
    let baker = Baker::tz1(1);
    let mut key = baker.enrolled(0, Vec::new());
    key.first_levels[0].0 = "NetXnHfVqm9iesp".to_owned();
    let mut world = World::with(baker, vec![key.clone()]);
    world.sign(&Message::attestation(5, 1));
    world.healed();
    world.states();
    let result = world.result();
    assert!(result.breaks(Invariant::I11), "{:#?}", result.violations);
    assert!(
        result.violations[0]
            .text
            .contains("the chain is not allowed")
    );

    key.first_levels[0].0 = "*".to_owned();
    let mut world = World::with(Baker::tz1(1), vec![key]);
    world.sign(&Message::attestation(5, 1));
    accepted(&world.end());
}

#[test]
fn nothing_is_signed_with_an_unknown_key() {
    let mut world = World::new();
    let first = std::mem::replace(&mut world.baker, Baker::tz1(2));
    world.sign(&Message::attestation(5, 1));
    world.baker = first;
    rejected(&world.end(), Invariant::I11, "the key is not enrolled");
}

#[test]
fn an_operation_needs_an_enrolled_key_too() {
    let mut operation = Message::attestation(5, 1);
    operation.bytes = vec![0x03, 1, 2, 3];
    for is_enrolled in [true, false] {
        let other = Baker::tz1(2);
        let mut keys = vec![Baker::tz1(1).enrolled(0, Vec::new())];
        keys.extend(is_enrolled.then(|| other.enrolled(0, Vec::new())));
        let mut world = World::with(other, keys);
        let request = world.ask(&operation);
        let signature = world.baker.sign(&operation);
        world.made(1, &operation, &signature);
        let permit = world.record();
        world.released(1, Some(permit), &operation, &signature);
        world.answered(request, 200, Some(&signature));
        world.baker = Baker::tz1(1);
        let result = world.end();
        if is_enrolled {
            accepted(&result);
        } else {
            rejected(&result, Invariant::I11, "is not enrolled");
        }
    }
}
