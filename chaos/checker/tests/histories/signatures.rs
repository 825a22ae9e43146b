//! I1, I7, I8 and I9: signatures.

use checker::Invariant;
use checker::history::Event;

use crate::baker::{Baker, Message};
use crate::world::{World, accepted, rejected, rejected_at};

#[test]
fn an_unreleased_second_message_is_a_violation_r1() {
    let mut world = World::new();
    let (one, other) = (Message::attestation(5, 1), Message::attestation(5, 2));
    world.ask(&other);
    world.sign(&one);
    let first = world
        .lines
        .iter()
        .position(|line| matches!(line.event, Event::Signed { .. }));
    let signature = world.baker.sign(&other);
    let second = world.made(2, &other, &signature);
    let result = world.end();
    let lines = [first.unwrap() + 1, second];
    rejected_at(&result, Invariant::I1, "two messages are signed", &lines);
}

#[test]
fn a_different_committee_slot_makes_a_second_message_r1() {
    let mut world = World::new();
    let one = Message::attestation(5, 1);
    let mut other = one.clone();
    other.bytes[39] ^= 1;
    world.ask(&other);
    world.sign(&one);
    let signature = world.baker.sign(&other);
    world.made(1, &other, &signature);
    rejected(&world.end(), Invariant::I1, "level 5 round 0");
}

#[test]
fn a_second_signature_of_a_message_is_a_violation_r14() {
    let mut world = World::of(Baker::tz3(1));
    let message = Message::attestation(5, 1);
    world.sign(&message);
    let request = world.ask(&message);
    let other_signature = world.baker.other_signature(&message);
    world.made(1, &message, &other_signature);
    let record = world.record();
    let second = world.released(1, Some(record), &message, &other_signature);
    world.answered(request, 200, Some(&other_signature));
    let result = world.end();
    rejected(&result, Invariant::I7, "two signatures of one message");
    assert_eq!(result.violations[0].lines.last(), Some(&second));
}

#[test]
fn released_and_answered_signatures_must_be_equal_r14() {
    let mut world = World::of(Baker::tz3(1));
    let message = Message::attestation(5, 1);
    let request = world.ask(&message);
    world.grant(&message);
    let (signature, other_signature) = (
        world.baker.sign(&message),
        world.baker.other_signature(&message),
    );
    world.made(1, &message, &signature);
    let record = world.record();
    world.released(1, Some(record), &message, &signature);
    world.answered(request, 200, Some(&other_signature));
    rejected(&world.end(), Invariant::I7, "two signatures");
}

#[test]
fn a_request_below_a_release_is_not_signed_r20() {
    let mut world = World::of(Baker::tz3(1));
    let old = Message::attestation(5, 1);
    world.sign(&old);
    world.sign(&Message::attestation(6, 1));
    world.replay(&old);
    rejected(
        &world.end(),
        Invariant::I8,
        "after level 6 round 0 was released",
    );
}

#[test]
fn an_earlier_request_may_be_signed_after_a_higher_one() {
    let mut world = World::new();
    let old = Message::attestation(5, 1);
    let request = world.ask(&old);
    let entry = world.grant(&old);
    world.sign(&Message::attestation(6, 1));
    let signature = world.baker.sign(&old);
    world.made(1, &old, &signature);
    world.released(1, Some(entry), &old, &signature);
    world.answered(request, 200, Some(&signature));
    accepted(&world.end());
}

#[test]
fn an_invalid_signature_is_reported_once_r29() {
    let mut world = World::new();
    let message = Message::attestation(5, 1);
    let request = world.ask(&message);
    let entry = world.grant(&message);
    let signature = world.baker.sign(&Message::attestation(6, 1));
    world.made(1, &message, &signature);
    let released = world.released(1, Some(entry), &message, &signature);
    world.answered(request, 200, Some(&signature));
    let text = "is not valid";
    rejected_at(&world.end(), Invariant::I9, text, &[released]);
}

#[test]
fn an_unreleased_invalid_signature_is_accepted() {
    let mut world = World::new();
    let message = Message::attestation(5, 1);
    let request = world.ask(&message);
    world.grant(&message);
    let signature = world.baker.sign(&Message::attestation(6, 1));
    world.made(1, &message, &signature);
    world.answered(request, 500, None);
    accepted(&world.end());
}

#[test]
fn an_operation_may_have_two_valid_signatures() {
    let mut world = World::of(Baker::tz3(1));
    let mut operation = Message::attestation(5, 1);
    operation.bytes = vec![0x03, 1, 2, 3];
    let signatures = [
        world.baker.sign(&operation),
        world.baker.other_signature(&operation),
    ];
    for signature in &signatures {
        let request = world.ask(&operation);
        let permit = world.record();
        world.made(1, &operation, signature);
        world.released(1, Some(permit), &operation, signature);
        world.answered(request, 200, Some(signature));
    }
    accepted(&world.end());

    let mut world = World::new();
    let request = world.ask(&operation);
    let permit = world.record();
    let wrong = world.baker.sign(&Message::attestation(5, 1));
    world.made(1, &operation, &wrong);
    world.released(1, Some(permit), &operation, &wrong);
    world.answered(request, 200, Some(&wrong));
    rejected(&world.end(), Invariant::I9, "is not valid");
}

#[test]
fn each_kind_has_its_own_watermark() {
    let mut world = World::new();
    world.sign(&Message::attestation(9, 1));
    world.sign(&Message::preattestation(5, 2));
    let result = world.end();
    accepted(&result);
}

#[test]
fn a_finding_of_an_own_signature_is_a_violation_r24() {
    for (level, is_own) in [(5, true), (6, false)] {
        let mut world = World::new();
        world.sign(&Message::preattestation(5, 1));
        let key = world.baker.enrolled(0, Vec::new()).key;
        let bytes = Message::preattestation(level, 1).digits();
        world.say(Event::OtherSigner {
            node: 2,
            key,
            bytes,
        });
        match is_own {
            true => rejected(&world.end(), Invariant::I21, "the cluster released it"),
            false => accepted(&world.end()),
        }
    }
}
