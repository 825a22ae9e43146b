//! I10: commands take effect before the reply.

use checker::history::{Action, Event, OperatorReply};
use checker::{CheckResult, Invariant};

use crate::baker::{Baker, MAINNET, Message};
use crate::world::{World, accepted, rejected};

fn disable(world: &mut World) -> u64 {
    let key = world.baker.address.clone();
    world.command(Action::Disable { key })
}

fn enable(world: &mut World) -> u64 {
    let key = world.baker.address.clone();
    world.command(Action::Enable { key })
}

fn raise(world: &mut World, level: i64) -> u64 {
    let (key, chain) = (world.baker.address.clone(), MAINNET.to_owned());
    world.command(Action::Raise { key, chain, level })
}

/// Enables the key again, because healing needs it.
fn end(mut world: World) -> CheckResult {
    let command = enable(&mut world);
    world.replied(command, OperatorReply::Committed);
    world.end()
}

#[test]
fn requests_after_disable_are_not_signed_r25() {
    let mut world = World::new();
    let command = disable(&mut world);
    world.replied(command, OperatorReply::Committed);
    world.sign(&Message::attestation(5, 1));
    rejected(
        &end(world),
        Invariant::I10,
        "committed, and requested after",
    );
}

#[test]
fn earlier_requests_may_finish_until_the_key_is_drained() {
    for reply in [OperatorReply::Committed, OperatorReply::Drained] {
        let mut world = World::new();
        let message = Message::attestation(5, 1);
        let request = world.ask(&message);
        let entry = world.grant(&message);
        let command = disable(&mut world);
        world.replied(command, reply);
        let signature = world.baker.sign(&message);
        world.made(1, &message, &signature);
        world.released(1, Some(entry), &message, &signature);
        world.answered(request, 200, Some(&signature));
        match reply {
            OperatorReply::Drained => rejected(&end(world), Invariant::I10, "drained"),
            _ => accepted(&end(world)),
        }
    }
}

#[test]
fn no_entry_after_disable_allows_a_signature_r25() {
    for gated in [true, false] {
        let mut world = World::new();
        let message = Message::attestation(5, 1);
        let request = world.ask(&message);
        let command = disable(&mut world);
        let before = gated.then(|| world.grant(&message));
        let entry = world.record();
        let grant = before.unwrap_or_else(|| world.grant(&message));
        let signature = world.baker.sign(&message);
        world.made(1, &message, &signature);
        world.released(1, Some(grant), &message, &signature);
        world.answered(request, 200, Some(&signature));
        world.say(Event::Decided { command, entry });
        world.replied(command, OperatorReply::Committed);
        if gated {
            accepted(&end(world));
        } else {
            rejected(&end(world), Invariant::I10, "disabled it");
        }
    }
}

#[test]
fn drained_may_follow_committed() {
    let mut world = World::new();
    let message = Message::attestation(5, 1);
    let request = world.ask(&message);
    let entry = world.grant(&message);
    let command = disable(&mut world);
    world.replied(command, OperatorReply::Committed);
    world.replied(command, OperatorReply::Drained);
    let signature = world.baker.sign(&message);
    world.made(1, &message, &signature);
    world.released(1, Some(entry), &message, &signature);
    world.answered(request, 200, Some(&signature));
    rejected(&end(world), Invariant::I10, "drained");
}

#[test]
fn a_baker_may_get_an_answer_after_the_drain() {
    let mut world = World::new();
    let message = Message::attestation(5, 1);
    let request = world.ask(&message);
    let entry = world.grant(&message);
    let signature = world.baker.sign(&message);
    world.made(1, &message, &signature);
    world.released(1, Some(entry), &message, &signature);
    let command = disable(&mut world);
    world.replied(command, OperatorReply::Drained);
    world.answered(request, 200, Some(&signature));
    accepted(&end(world));
}

#[test]
fn an_earlier_signature_may_be_repeated_after_disable_p3() {
    let mut world = World::of(Baker::tz3(1));
    let (out, recorded) = (Message::attestation(5, 1), Message::attestation(6, 1));
    world.sign(&out);
    let command = disable(&mut world);
    world.replied(command, OperatorReply::Drained);
    world.replay(&out);
    accepted(&end(world));

    // The signature is recorded, but the leader ends before it releases it.
    let mut world = World::of(Baker::tz3(1));
    world.ask(&recorded);
    world.grant(&recorded);
    let signature = world.baker.sign(&recorded);
    world.made(1, &recorded, &signature);
    world.record();
    let command = disable(&mut world);
    world.replied(command, OperatorReply::Drained);
    world.elect(2);
    world.replay(&recorded);
    accepted(&end(world));
}

#[test]
fn an_unrecorded_signature_is_not_repeated_after_disable_r25() {
    let mut world = World::new();
    let message = Message::attestation(5, 1);
    world.ask(&message);
    world.grant(&message);
    let signature = world.baker.sign(&message);
    world.made(1, &message, &signature);
    let command = disable(&mut world);
    world.replied(command, OperatorReply::Committed);
    let request = world.ask(&message);
    let again = world.grant(&message);
    world.released(1, Some(again), &message, &signature);
    world.answered(request, 200, Some(&signature));
    rejected(&end(world), Invariant::I10, "committed");
}

#[test]
fn no_operation_is_signed_after_disable() {
    let mut world = World::new();
    let mut operation = Message::attestation(5, 1);
    operation.bytes = vec![0x03, 1, 2, 3];
    let command = disable(&mut world);
    world.replied(command, OperatorReply::Committed);
    let request = world.ask(&operation);
    let permit = world.record();
    let signature = world.baker.sign(&operation);
    world.made(1, &operation, &signature);
    world.released(1, Some(permit), &operation, &signature);
    world.answered(request, 200, Some(&signature));
    rejected(&end(world), Invariant::I10, "committed");
}

#[test]
fn a_refused_or_unknown_disable_has_no_effect() {
    for reply in [OperatorReply::Refused, OperatorReply::Unknown] {
        let mut world = World::new();
        let command = disable(&mut world);
        world.replied(command, reply);
        world.sign(&Message::attestation(5, 1));
        accepted(&end(world));
    }
}

#[test]
fn a_key_may_sign_after_the_command_to_enable_it() {
    let mut world = World::new();
    let command = disable(&mut world);
    world.replied(command, OperatorReply::Drained);
    enable(&mut world);
    world.sign(&Message::attestation(5, 1));
    accepted(&world.end());
}

#[test]
fn two_simultaneous_commands_have_no_known_order() {
    let mut world = World::new();
    let one = disable(&mut world);
    let other = enable(&mut world);
    world.replied(other, OperatorReply::Committed);
    world.replied(one, OperatorReply::Committed);
    world.sign(&Message::attestation(5, 1));
    accepted(&world.end());
}

#[test]
fn an_unknown_enable_has_no_effect_after_a_disable() {
    let mut world = World::new();
    let late = enable(&mut world);
    world.replied(late, OperatorReply::Unknown);
    let command = disable(&mut world);
    world.replied(command, OperatorReply::Committed);
    world.sign(&Message::attestation(5, 1));
    rejected(&end(world), Invariant::I10, "committed");
}

#[test]
fn requests_up_to_a_raised_level_are_not_signed() {
    let mut world = World::new();
    let command = raise(&mut world, 7);
    world.replied(command, OperatorReply::Committed);
    world.sign(&Message::attestation(7, 1));
    rejected(
        &world.end(),
        Invariant::I10,
        "after it was raised to level 7",
    );

    let mut world = World::new();
    let command = raise(&mut world, 7);
    world.replied(command, OperatorReply::Committed);
    world.sign(&Message::attestation(8, 1));
    accepted(&world.end());
}

#[test]
fn a_raise_also_ends_repeated_signatures() {
    let mut world = World::of(Baker::tz3(1));
    let message = Message::attestation(5, 1);
    world.sign(&message);
    for level in [6, 3] {
        let command = raise(&mut world, level);
        world.replied(command, OperatorReply::Committed);
    }
    world.replay(&message);
    rejected(&world.end(), Invariant::I10, "raised to level 6");
}

#[test]
fn earlier_grants_may_finish_until_a_raise_is_drained() {
    for reply in [OperatorReply::Committed, OperatorReply::Drained] {
        let mut world = World::new();
        let message = Message::attestation(5, 1);
        let request = world.ask(&message);
        let entry = world.grant(&message);
        let command = raise(&mut world, 7);
        world.replied(command, reply);
        let signature = world.baker.sign(&message);
        world.made(1, &message, &signature);
        world.released(1, Some(entry), &message, &signature);
        world.answered(request, 200, Some(&signature));
        match reply {
            OperatorReply::Drained => rejected(&world.end(), Invariant::I10, "raised to level 7"),
            _ => accepted(&world.end()),
        }
    }
}
