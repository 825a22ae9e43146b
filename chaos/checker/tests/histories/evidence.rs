//! Tests that empty, incomplete and contradictory histories are rejected as evidence.

use checker::history::{Action, Event, OperatorReply};
use checker::{Invariant, check};

use crate::baker::{Baker, Message};
use crate::builder::{HistoryBuilder, NODES, assert_violation};

/// Asserts that the events that `write` adds to a valid history cause one `Evidence` violation.
#[track_caller]
fn assert_unsound<T>(write: impl FnOnce(&mut HistoryBuilder) -> T, text: &str) {
    let mut history = HistoryBuilder::new();
    history.sign(&Message::attestation(5, 1));
    write(&mut history);

    assert_violation(&history.heal_and_check(), Invariant::Evidence, text);
}

#[test]
fn a_history_without_signatures_proves_nothing() {
    assert_violation(&check(&[]), Invariant::Evidence, "nothing was signed");

    let mut history = HistoryBuilder::new();
    history.healed();
    let request = history.request(&Message::attestation(5, 1));
    history.answered(request, 502, None);
    history.report_states();

    let result = history.check();
    assert_eq!(result.violated_invariants(), [Invariant::Evidence]);
    assert!(!result.is_ok());
}

#[test]
fn the_first_line_is_the_start_of_a_run() {
    let mut history = HistoryBuilder::new();
    history.heal();
    history.lines.remove(0);

    let result = check(&history.lines);
    assert!(
        result.violations[0]
            .text
            .contains("is not the start of a run")
    );
}

#[test]
fn timestamps_must_not_decrease() {
    let mut history = HistoryBuilder::new();
    history.sign(&Message::attestation(5, 1));
    history.heal();
    let last = history.lines.len() - 1;
    history.lines[last].at_us = 5;

    assert_violation(&history.check(), Invariant::Evidence, "timestamp decreases");
}

#[test]
fn an_event_from_an_unknown_node_is_reported() {
    assert_unsound(|history| history.vote(9, 5, 1), "node 9 is not in this run");
}

#[test]
fn every_request_has_at_most_one_answer() {
    let signature = Baker::tz1(1).sign(&Message::attestation(5, 1));
    assert_unsound(
        |history| history.answered(77, 502, None),
        "request 77 was answered but never sent",
    );
    assert_unsound(
        |history| history.answered(1, 200, Some(&signature)),
        "request 1 was answered twice",
    );
    assert_unsound(
        |history| {
            let asked = history
                .lines
                .iter()
                .find(|line| matches!(line.event, Event::Asked { .. }));
            let event = asked.unwrap().event.clone();
            history.push(event);
        },
        "request 1 was sent twice",
    );
}

#[test]
fn only_status_200_has_a_signature() {
    let signature = Baker::tz1(1).sign(&Message::attestation(5, 1));
    assert_unsound(
        |history| {
            let request = history.request(&Message::attestation(6, 1));
            history.answered(request, 200, None);
        },
        "has status 200 but no signature",
    );
    assert_unsound(
        |history| {
            let request = history.request(&Message::attestation(5, 1));
            history.answered(request, 502, Some(&signature));
        },
        "has a signature but status 502",
    );
}

#[test]
fn an_invalid_signature_text_is_reported() {
    assert_unsound(
        |history| {
            let message = Message::attestation(6, 1);
            history.request(&message);
            history.produced(1, &message, "edsig");
        },
        "`edsig` is not a signature",
    );
}

#[test]
fn every_answer_needs_a_release_and_a_signature() {
    let message = Message::attestation(6, 1);
    let signature = Baker::tz1(1).sign(&message);
    assert_unsound(
        |history| {
            let request = history.request(&message);
            history.grant(&message);
            history.produced(1, &message, &signature);
            history.answered(request, 200, Some(&signature));
        },
        "no node released",
    );
    assert_unsound(
        |history| {
            let request = history.request(&message);
            let entry = history.grant(&message);
            history.released(1, Some(entry), &message, &signature);
            history.answered(request, 200, Some(&signature));
        },
        "no keystore produced",
    );
}

#[test]
fn commands_and_faults_start_before_they_end() {
    let raise = Action::Raise {
        key: Baker::tz1(1).address,
        chain: "NetXnHfVqm9iesp".to_owned(),
        level: 3,
    };

    assert_unsound(
        |history| history.replied(9, OperatorReply::Committed),
        "command 9 received a reply but was never sent",
    );

    for reply in [
        OperatorReply::Committed,
        OperatorReply::Refused,
        OperatorReply::Unknown,
    ] {
        assert_unsound(
            |history| {
                let command = history.command(raise.clone());
                history.replied(command, OperatorReply::Drained);
                history.replied(command, reply);
            },
            "after Drained",
        );
    }

    assert_unsound(
        |history| history.push(Event::FaultEnded { fault: 3 }),
        "fault 3 ended but never started",
    );

    let fault = |proof: &str| Event::Fault {
        fault: 3,
        name: "kill".to_owned(),
        nodes: NODES.to_vec(),
        proof: proof.to_owned(),
    };

    assert_unsound(
        |history| {
            history.push(fault("seen"));
            history.push(fault("seen"));
        },
        "fault 3 started twice",
    );
    assert_unsound(
        |history| history.push(fault(" ")),
        "nothing proves that fault 3 had an effect",
    );
}

#[test]
fn every_healed_node_reports_its_state() {
    let mut history = HistoryBuilder::new();
    history.sign(&Message::attestation(5, 1));
    assert_violation(&history.check(), Invariant::Evidence, "not healed");

    let mut history = HistoryBuilder::new();
    history.heal();
    history.lines.pop();

    assert_violation(
        &history.check(),
        Invariant::Evidence,
        "node 3 was healed but did not report",
    );
}

#[test]
fn a_new_level_is_requested_after_healing() {
    let mut history = HistoryBuilder::new();
    history.sign(&Message::attestation(5, 1));
    history.healed();
    history.report_states();

    assert_violation(
        &history.check(),
        Invariant::Evidence,
        "no new level was requested",
    );

    history.wait_us(2_000_000);
    history.report_states();
    assert_violation(
        &history.check(),
        Invariant::Evidence,
        "between healing and the deadline",
    );

    let mut history = HistoryBuilder::new();
    history.sign(&Message::attestation(5, 1));
    history.healed();
    history.request(&Message::attestation(6, 1));
    history.report_states();

    assert_violation(
        &history.check(),
        Invariant::Evidence,
        "ends before the deadline",
    );
}

#[test]
fn every_key_needs_its_public_key() {
    let mut key = Baker::tz1(1).enrollment(0, Vec::new());
    key.public_key = "edpk".to_owned();
    let history = HistoryBuilder::with_keys(Baker::tz1(1), vec![key.clone()]);

    assert_violation(
        &history.heal_and_check(),
        Invariant::Evidence,
        "`edpk` is not a public key",
    );

    key.public_key = Baker::tz1(2).public_key;
    let mut history = HistoryBuilder::with_keys(Baker::tz1(1), vec![key]);
    history.healed();

    let result = history.check();
    assert!(
        result.violations[0]
            .text
            .contains("is not the public key of")
    );
}

#[test]
fn at_most_100_violations_are_reported() {
    let mut history = HistoryBuilder::new();
    for term in 2..500 {
        history.became_leader(2, term);
    }
    history.heal();

    let result = history.check();
    assert_eq!(result.violated_invariants(), [Invariant::I6]);
    assert_eq!(result.violations.len(), 100);

    // The earliest violations are the ones that are kept.
    let first_line = result.violations[0].lines[0];
    let event = &history.lines[first_line - 1].event;

    std::assert_matches!(event, Event::BecameLeader { term: 2, .. });
}
