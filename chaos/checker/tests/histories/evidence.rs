//! Histories that prove nothing.

use checker::history::{Action, Event, Line, OperatorReply};
use checker::{Invariant, check};

use crate::baker::{Baker, Message};
use crate::world::{NODES, World, rejected};

/// Ends a history, which must have exactly this problem.
#[track_caller]
fn unsound<T>(write: impl FnOnce(&mut World) -> T, text: &str) {
    let mut world = World::new();
    world.sign(&Message::attestation(5, 1));
    write(&mut world);
    rejected(&world.end(), Invariant::Evidence, text);
}

#[test]
fn a_history_without_signatures_proves_nothing() {
    rejected(&check(&[]), Invariant::Evidence, "nothing was signed");
    let mut world = World::new();
    world.healed();
    let request = world.ask(&Message::attestation(5, 1));
    world.answered(request, 502, None);
    world.states();
    let result = world.result();
    assert_eq!(result.broken(), [Invariant::Evidence]);
    assert!(!result.is_ok());
}

#[test]
fn the_first_line_is_the_start_of_a_run() {
    let mut world = World::new();
    world.heal();
    world.lines.remove(0);
    let found = check(&world.lines);
    assert!(
        found.violations[0]
            .text
            .contains("is not the start of a run")
    );
}

#[test]
fn the_time_never_goes_back() {
    let mut world = World::new();
    world.sign(&Message::attestation(5, 1));
    world.heal();
    let last = world.lines.len() - 1;
    world.lines[last].at_us = 5;
    rejected(&world.result(), Invariant::Evidence, "time goes back");
}

#[test]
fn only_nodes_of_the_run_have_events() {
    unsound(|world| world.vote(9, 5, 1), "node 9 is not in this run");
}

#[test]
fn every_request_has_at_most_one_answer() {
    let signature = Baker::tz1(1).sign(&Message::attestation(5, 1));
    unsound(
        |world| world.answered(77, 502, None),
        "request 77 was answered but not sent",
    );
    unsound(
        |world| world.answered(1, 200, Some(&signature)),
        "request 1 was answered twice",
    );
    unsound(
        |world| {
            let asked = world
                .lines
                .iter()
                .find(|line| matches!(line.event, Event::Asked { .. }));
            let event = asked.unwrap().event.clone();
            world.say(event);
        },
        "request 1 was sent twice",
    );
}

#[test]
fn only_status_200_has_a_signature() {
    let signature = Baker::tz1(1).sign(&Message::attestation(5, 1));
    unsound(
        |world| {
            let request = world.ask(&Message::attestation(6, 1));
            world.answered(request, 200, None);
        },
        "has status 200 but no signature",
    );
    unsound(
        |world| {
            let request = world.ask(&Message::attestation(5, 1));
            world.answered(request, 502, Some(&signature));
        },
        "has a signature but status 502",
    );
}

#[test]
fn an_invalid_signature_text_is_reported() {
    unsound(
        |world| {
            let message = Message::attestation(6, 1);
            world.ask(&message);
            world.made(1, &message, "edsig");
        },
        "`edsig` is not a signature",
    );
}

#[test]
fn every_answer_needs_a_release_and_a_signature() {
    let message = Message::attestation(6, 1);
    let signature = Baker::tz1(1).sign(&message);
    unsound(
        |world| {
            let request = world.ask(&message);
            world.grant(&message);
            world.made(1, &message, &signature);
            world.answered(request, 200, Some(&signature));
        },
        "no node released",
    );
    unsound(
        |world| {
            let request = world.ask(&message);
            let entry = world.grant(&message);
            world.released(1, Some(entry), &message, &signature);
            world.answered(request, 200, Some(&signature));
        },
        "no signer made",
    );
}

#[test]
fn commands_and_faults_start_before_they_end() {
    let raise = Action::Raise {
        key: Baker::tz1(1).address,
        chain: "NetXnHfVqm9iesp".to_owned(),
        level: 3,
    };
    unsound(
        |world| world.replied(9, OperatorReply::Committed),
        "command 9 got a reply but was not sent",
    );
    for reply in [
        OperatorReply::Committed,
        OperatorReply::Refused,
        OperatorReply::Unknown,
    ] {
        unsound(
            |world| {
                let command = world.command(raise.clone());
                world.replied(command, OperatorReply::Drained);
                world.replied(command, reply);
            },
            "after Drained",
        );
    }
    unsound(
        |world| world.say(Event::FaultEnded { fault: 3 }),
        "fault 3 ended but did not start",
    );
    let fault = |proof: &str| Event::Fault {
        fault: 3,
        name: "kill".to_owned(),
        nodes: NODES.to_vec(),
        proof: proof.to_owned(),
    };
    unsound(
        |world| {
            world.say(fault("seen"));
            world.say(fault("seen"));
        },
        "fault 3 started twice",
    );
    unsound(
        |world| world.say(fault(" ")),
        "nothing proves that fault 3 had an effect",
    );
}

#[test]
fn every_healed_node_reports_its_state() {
    let mut world = World::new();
    world.sign(&Message::attestation(5, 1));
    rejected(&world.result(), Invariant::Evidence, "not healed");

    let mut world = World::new();
    world.heal();
    world.lines.pop();
    rejected(
        &world.result(),
        Invariant::Evidence,
        "node 3 was healed but did not report",
    );
}

#[test]
fn a_new_level_is_requested_after_healing() {
    let mut world = World::new();
    world.sign(&Message::attestation(5, 1));
    world.healed();
    world.states();
    rejected(
        &world.result(),
        Invariant::Evidence,
        "no new level was requested",
    );
    world.wait_us(2_000_000);
    world.states();
    rejected(&world.result(), Invariant::Evidence, "within the bound");

    let mut world = World::new();
    world.sign(&Message::attestation(5, 1));
    world.healed();
    world.ask(&Message::attestation(6, 1));
    world.states();
    rejected(
        &world.result(),
        Invariant::Evidence,
        "ends before the bound",
    );
}

#[test]
fn every_key_needs_its_public_key() {
    let (one, other) = (Baker::tz1(1), Baker::tz1(2));
    let mut key = one.enrolled(0, Vec::new());
    key.public_key = "edpk".to_owned();
    let world = World::with(Baker::tz1(1), vec![key.clone()]);
    rejected(
        &world.end(),
        Invariant::Evidence,
        "`edpk` is not a public key",
    );

    key.public_key = other.public_key;
    let mut world = World::with(Baker::tz1(1), vec![key]);
    world.healed();
    let found = world.result();
    assert!(
        found.violations[0]
            .text
            .contains("is not the public key of")
    );
}

#[test]
fn at_most_100_violations_are_reported() {
    let mut world = World::new();
    for term in 2..500 {
        world.leads(2, term);
    }
    let result = world.end();
    assert_eq!(result.broken(), [Invariant::I6]);
    assert_eq!(result.violations.len(), 100);
    let Line { event, .. } = &world_first(&result.violations[0].lines);
    assert!(matches!(event, Event::BecameLeader { term: 2, .. }));
}

/// Returns a line of such a history.
fn world_first(lines: &[usize]) -> Line {
    let mut world = World::new();
    world.leads(2, 2);
    world.lines[lines[0] - 1].clone()
}
