//! I5, I13 and I14: requests, releases and refusals.

use checker::Invariant;
use checker::history::{Action, Event, HighWatermark};

use crate::baker::{Baker, MAINNET, Message};
use crate::world::{World, accepted, rejected, rejected_at};

#[test]
fn a_new_level_must_be_signed_within_the_bound() {
    let mut world = World::new();
    world.sign(&Message::attestation(5, 1));
    let healed = world.healed();
    let message = Message::attestation(6, 1);
    let request = world.ask(&message);
    let asked = world.lines.len();
    world.wait_us(1_000_000);
    let late = world.lines.len() + 1;
    world.serve(request, &message);
    world.states();
    let lines = [healed, asked, late];
    rejected_at(
        &world.result(),
        Invariant::I5,
        "the bound after healing",
        &lines,
    );
}

#[test]
fn a_level_requested_before_healing_is_not_new() {
    let mut world = World::new();
    let message = Message::attestation(5, 1);
    let before = world.ask(&message);
    world.answered(before, 502, None);
    world.healed();
    world.sign(&message);
    let fresh = world.ask(&Message::attestation(6, 1));
    world.wait_us(1_000_000);
    world.answered(fresh, 502, None);
    world.states();
    rejected(&world.result(), Invariant::I5, "no new level");
}

#[test]
fn a_fault_within_the_bound_starts_a_new_bound() {
    let mut world = World::new();
    world.sign(&Message::attestation(5, 1));
    world.healed();
    world.say(Event::Fault {
        fault: 1,
        name: "kill".to_owned(),
        nodes: vec![1],
        proof: "exit by signal 9".to_owned(),
    });
    world.wait_us(5_000_000);
    world.say(Event::FaultEnded { fault: 1 });
    accepted(&world.end());
}

#[test]
fn only_requested_messages_are_signed() {
    let mut world = World::new();
    let message = Message::attestation(5, 1);
    world.grant(&message);
    let signature = world.baker.sign(&message);
    let made = world.made(1, &message, &signature);
    rejected_at(&world.end(), Invariant::I13, "no baker requested", &[made]);
}

#[test]
fn only_requested_operations_are_signed() {
    let mut world = World::new();
    let mut operation = Message::attestation(5, 1);
    operation.bytes = vec![0x03, 1, 2, 3];
    let signature = world.baker.sign(&operation);
    let made = world.made(1, &operation, &signature);
    let permit = world.record();
    world.released(1, Some(permit), &operation, &signature);
    rejected_at(&world.end(), Invariant::I13, "no baker requested", &[made]);
}

#[test]
fn a_message_must_be_requested_before_it_is_signed() {
    let mut world = World::new();
    let message = Message::attestation(5, 1);
    let entry = world.grant(&message);
    let signature = world.baker.sign(&message);
    world.made(1, &message, &signature);
    let request = world.ask(&message);
    world.released(1, Some(entry), &message, &signature);
    world.answered(request, 200, Some(&signature));
    rejected(&world.end(), Invariant::I13, "no baker requested");
}

#[test]
fn an_invalid_message_is_not_signed_r35() {
    let mut world = World::new();
    let mut message = Message::attestation(5, 1);
    message.bytes.push(0);
    let request = world.ask(&message);
    let permit = world.record();
    let signature = world.baker.sign(&message);
    world.made(1, &message, &signature);
    world.released(1, Some(permit), &message, &signature);
    world.answered(request, 200, Some(&signature));
    rejected(&world.end(), Invariant::I13, "additional bytes");
}

#[test]
fn an_invalid_message_may_be_requested_and_refused() {
    let mut world = World::new();
    let key = world.baker.address.clone();
    for bytes in ["", "13", "zz"] {
        let request = world.ask_for(key.clone(), bytes.to_owned());
        world.answered(request, 400, None);
    }
    accepted(&world.end());
}

#[test]
fn a_follower_releases_nothing_r20() {
    let mut world = World::new();
    let message = Message::attestation(5, 1);
    let request = world.ask(&message);
    let entry = world.grant(&message);
    let signature = world.baker.sign(&message);
    world.made(2, &message, &signature);
    let released = world.released(2, Some(entry), &message, &signature);
    world.answered(request, 200, Some(&signature));
    rejected_at(
        &world.end(),
        Invariant::I13,
        "was not its leader",
        &[released],
    );
}

#[test]
fn a_former_leader_may_finish_its_own_grants() {
    let mut world = World::new();
    let message = Message::attestation(5, 1);
    let request = world.ask(&message);
    let entry = world.grant(&message);
    world.elect(2);
    world.sign(&Message::attestation(6, 1));
    let signature = world.baker.sign(&message);
    world.made(1, &message, &signature);
    world.released(1, Some(entry), &message, &signature);
    world.answered(request, 200, Some(&signature));
    accepted(&world.end());
}

#[test]
fn a_refusal_without_a_reason_is_a_violation_p4() {
    let mut world = World::new();
    world.sign(&Message::attestation(5, 1));
    let request = world.ask(&Message::attestation(6, 1));
    let asked = world.lines.len();
    let refused = world.answered(request, 409, None);
    let text = "without an equal or higher request";
    rejected_at(&world.end(), Invariant::I14, text, &[asked, refused]);
}

#[test]
fn an_equal_or_higher_request_explains_a_refusal() {
    for other in [Message::attestation(5, 2), Message::attestation(6, 1)] {
        let mut world = World::new();
        world.ask(&other);
        let request = world.ask(&Message::attestation(5, 1));
        world.answered(request, 409, None);
        accepted(&world.end());
    }
    // The same message, or another kind, is no reason.
    for other in [Message::attestation(5, 1), Message::preattestation(6, 1)] {
        let mut world = World::new();
        world.ask(&other);
        let request = world.ask(&Message::attestation(5, 1));
        world.answered(request, 409, None);
        rejected(&world.end(), Invariant::I14, "refused at level 5");
    }
}

#[test]
fn a_command_or_the_policy_explains_a_refusal() {
    let mut world = World::new();
    let key = world.baker.address.clone();
    world.command(Action::Raise {
        key,
        chain: MAINNET.to_owned(),
        level: 9,
    });
    let request = world.ask(&Message::attestation(5, 1));
    world.answered(request, 409, None);
    accepted(&world.end());

    let refused = |first_level, closed: fn(&Baker) -> Vec<HighWatermark>, level| {
        let baker = Baker::tz1(1);
        let key = baker.enrolled(first_level, closed(&baker));
        let mut world = World::with(baker, vec![key]);
        world.sign(&Message::attestation(20, 1));
        let request = world.ask(&Message::preattestation(level, 1));
        world.answered(request, 409, None);
        world.end().broken()
    };
    let none = |_: &Baker| Vec::new();
    let closed = |baker: &Baker| vec![Message::preattestation(9, 1).closed(baker)];
    assert!(refused(10, none, 9).is_empty());
    assert_eq!(refused(10, none, 10), [Invariant::I14]);
    assert!(refused(0, closed, 9).is_empty());
    assert_eq!(refused(0, closed, 10), [Invariant::I14]);
    assert!(refused(10, none, 1_011).is_empty());
    assert_eq!(refused(10, none, 1_010), [Invariant::I14]);
    // With first level 0, the first request decides where the key starts.
    assert!(refused(0, none, 1_021).is_empty());
    assert_eq!(refused(0, none, 1_020), [Invariant::I14]);
}

#[test]
fn the_limit_for_jumps_starts_at_the_first_level_signed() {
    let refused = |level| {
        let mut world = World::new();
        world.sign(&Message::attestation(20, 1));
        world.sign(&Message::attestation(900, 1));
        let request = world.ask(&Message::attestation(level, 1));
        world.answered(request, 409, None);
        world.end().broken()
    };
    assert!(refused(1_021).is_empty());
    assert_eq!(refused(1_020), [Invariant::I14]);
}

/// The signature was lost with its node, but the watermark remains.
#[test]
fn the_limit_for_jumps_may_start_at_an_unreleased_watermark() {
    let refused = |level| {
        let mut world = World::new();
        world.sign(&Message::attestation(20, 1));
        let lost = Message::preattestation(20, 1);
        world.ask(&lost);
        world.grant(&lost);
        let request = world.ask(&Message::preattestation(level, 1));
        world.answered(request, 409, None);
        world.end().broken()
    };
    assert!(refused(1_021).is_empty());
    assert_eq!(refused(1_020), [Invariant::I14]);
}

#[test]
fn an_enrolled_key_is_never_unknown_p5() {
    let mut world = World::new();
    let request = world.ask(&Message::attestation(5, 1));
    world.answered(request, 404, None);
    rejected(&world.end(), Invariant::I14, "is reported as unknown");
}

#[test]
fn a_key_without_enrollment_is_unknown() {
    let mut world = World::new();
    let key = Baker::tz1(2).address;
    let request = world.ask_for(key, Message::attestation(5, 1).digits());
    world.answered(request, 404, None);
    accepted(&world.end());
}
