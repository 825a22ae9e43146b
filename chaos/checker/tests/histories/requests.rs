//! Tests for how the cluster responds to requests: I5, I13 and I14.

use checker::Invariant;
use checker::history::{Action, Event, HighWatermark};

use crate::baker::{Baker, MAINNET, Message};
use crate::builder::{HistoryBuilder, assert_no_violation, assert_violation, assert_violation_at};

#[test]
fn a_new_level_must_be_signed_before_the_deadline() {
    let mut history = HistoryBuilder::new();
    history.sign(&Message::attestation(5, 1));
    let healed = history.healed();

    let message = Message::attestation(6, 1);
    let request = history.request(&message);
    let request_line = history.lines.len();

    history.wait_us(1_000_000);
    let late = history.lines.len() + 1;
    history.serve(request, &message);
    history.report_states();

    let lines = [healed, request_line, late];
    assert_violation_at(
        &history.check(),
        Invariant::I5,
        "the deadline after healing",
        &lines,
    );
}

#[test]
fn a_level_requested_before_healing_is_not_new() {
    let mut history = HistoryBuilder::new();
    let message = Message::attestation(5, 1);
    let before = history.request(&message);
    history.answered(before, 502, None);

    history.healed();
    history.sign(&message);

    let fresh = history.request(&Message::attestation(6, 1));
    history.wait_us(1_000_000);
    history.answered(fresh, 502, None);
    history.report_states();

    assert_violation(&history.check(), Invariant::I5, "no new level");
}

#[test]
fn another_fault_cancels_the_deadline() {
    let mut history = HistoryBuilder::new();
    history.sign(&Message::attestation(5, 1));
    history.healed();
    history.push(Event::Fault {
        fault: 1,
        name: "kill".to_owned(),
        nodes: vec![1],
        proof: "exit by signal 9".to_owned(),
    });
    history.wait_us(5_000_000);
    history.push(Event::FaultEnded { fault: 1 });

    assert_no_violation(&history.heal_and_check());
}

#[test]
fn only_requested_messages_are_signed() {
    let mut history = HistoryBuilder::new();
    let message = Message::attestation(5, 1);
    history.grant(&message);
    let signature = history.baker.sign(&message);
    let made = history.produced(1, &message, &signature);

    assert_violation_at(
        &history.heal_and_check(),
        Invariant::I13,
        "no baker requested",
        &[made],
    );
}

#[test]
fn only_requested_operations_are_signed() {
    let mut history = HistoryBuilder::new();
    let operation = Message::operation();
    let signature = history.baker.sign(&operation);
    let made = history.produced(1, &operation, &signature);
    let permit = history.record();
    history.released(1, Some(permit), &operation, &signature);

    assert_violation_at(
        &history.heal_and_check(),
        Invariant::I13,
        "no baker requested",
        &[made],
    );
}

#[test]
fn a_message_must_be_requested_before_it_is_signed() {
    let mut history = HistoryBuilder::new();
    let message = Message::attestation(5, 1);
    let entry = history.grant(&message);
    let signature = history.baker.sign(&message);
    history.produced(1, &message, &signature);
    let request = history.request(&message);
    history.released(1, Some(entry), &message, &signature);
    history.answered(request, 200, Some(&signature));

    assert_violation(
        &history.heal_and_check(),
        Invariant::I13,
        "no baker requested",
    );
}

#[test]
fn an_invalid_message_is_not_signed_r35() {
    let mut history = HistoryBuilder::new();
    let mut message = Message::attestation(5, 1);
    message.bytes.push(0);
    let request = history.request(&message);
    let permit = history.record();
    history.complete(request, &message, permit);

    assert_violation(&history.heal_and_check(), Invariant::I13, "trailing bytes");
}

#[test]
fn an_invalid_message_may_be_requested_and_refused() {
    let mut history = HistoryBuilder::new();
    let key = history.baker.address.clone();
    for bytes in ["", "13", "zz"] {
        let request = history.request_raw(key.clone(), bytes.to_owned());
        history.answered(request, 400, None);
    }

    assert_no_violation(&history.heal_and_check());
}

#[test]
fn a_follower_releases_nothing_r20() {
    let mut history = HistoryBuilder::new();
    let message = Message::attestation(5, 1);
    let request = history.request(&message);
    let entry = history.grant(&message);
    let signature = history.baker.sign(&message);
    history.produced(2, &message, &signature);
    let released = history.released(2, Some(entry), &message, &signature);
    history.answered(request, 200, Some(&signature));

    assert_violation_at(
        &history.heal_and_check(),
        Invariant::I13,
        "was not its leader",
        &[released],
    );
}

#[test]
fn a_former_leader_may_finish_its_own_grants() {
    let mut history = HistoryBuilder::new();
    let message = Message::attestation(5, 1);
    let request = history.request(&message);
    let entry = history.grant(&message);
    history.elect(2);
    history.sign(&Message::attestation(6, 1));
    history.complete(request, &message, entry);

    assert_no_violation(&history.heal_and_check());
}

#[test]
fn a_refusal_without_a_reason_is_a_violation_p4() {
    let mut history = HistoryBuilder::new();
    history.sign(&Message::attestation(5, 1));
    let request = history.request(&Message::attestation(6, 1));
    let request_line = history.lines.len();
    let refused = history.answered(request, 409, None);

    let text = "no conflicting request";
    assert_violation_at(
        &history.heal_and_check(),
        Invariant::I14,
        text,
        &[request_line, refused],
    );
}

#[test]
fn an_equal_or_higher_request_explains_a_refusal() {
    for other in [Message::attestation(5, 2), Message::attestation(6, 1)] {
        let mut history = HistoryBuilder::new();
        history.request(&other);
        let request = history.request(&Message::attestation(5, 1));
        history.answered(request, 409, None);

        assert_no_violation(&history.heal_and_check());
    }

    // A request for the same message or for another message type doesn't justify a refusal.
    for other in [Message::attestation(5, 1), Message::preattestation(6, 1)] {
        let mut history = HistoryBuilder::new();
        history.request(&other);
        let request = history.request(&Message::attestation(5, 1));
        history.answered(request, 409, None);

        assert_violation(
            &history.heal_and_check(),
            Invariant::I14,
            "refused at level 5",
        );
    }
}

#[test]
fn a_command_or_the_policy_explains_a_refusal() {
    let mut history = HistoryBuilder::new();
    let key = history.baker.address.clone();
    history.command(Action::Raise {
        key,
        chain: MAINNET.to_owned(),
        level: 9,
    });
    let request = history.request(&Message::attestation(5, 1));
    history.answered(request, 409, None);

    assert_no_violation(&history.heal_and_check());

    let refused = |first_level, closed: fn(&Baker) -> Vec<HighWatermark>, level| {
        let baker = Baker::tz1(1);
        let key = baker.enrollment(first_level, closed(&baker));
        let mut history = HistoryBuilder::with_keys(baker, vec![key]);
        history.sign(&Message::attestation(20, 1));
        let request = history.request(&Message::preattestation(level, 1));
        history.answered(request, 409, None);
        history.heal_and_check().violated_invariants()
    };
    let nothing_closed = |_: &Baker| Vec::new();
    let closed = |baker: &Baker| vec![Message::preattestation(9, 1).closed(baker)];

    assert!(refused(10, nothing_closed, 9).is_empty());
    assert_eq!(refused(10, nothing_closed, 10), [Invariant::I14]);
    assert!(refused(0, closed, 9).is_empty());
    assert_eq!(refused(0, closed, 10), [Invariant::I14]);
    assert!(refused(10, nothing_closed, 1_011).is_empty());
    assert_eq!(refused(10, nothing_closed, 1_010), [Invariant::I14]);

    // With first level 0, the first request decides where the key starts.
    assert!(refused(0, nothing_closed, 1_021).is_empty());
    assert_eq!(refused(0, nothing_closed, 1_020), [Invariant::I14]);
}

#[test]
fn level_jumps_are_measured_from_the_first_signed_level() {
    let refused = |level| {
        let mut history = HistoryBuilder::new();
        history.sign(&Message::attestation(20, 1));
        history.sign(&Message::attestation(900, 1));
        let request = history.request(&Message::attestation(level, 1));
        history.answered(request, 409, None);
        history.heal_and_check().violated_invariants()
    };

    assert!(refused(1_021).is_empty());
    assert_eq!(refused(1_020), [Invariant::I14]);
}

/// The signature was lost with its node, but the watermark remains.
#[test]
fn level_jumps_may_be_measured_from_an_unreleased_watermark() {
    let refused = |level| {
        let mut history = HistoryBuilder::new();
        history.sign(&Message::attestation(20, 1));
        let lost = Message::preattestation(20, 1);
        history.request(&lost);
        history.grant(&lost);
        let request = history.request(&Message::preattestation(level, 1));
        history.answered(request, 409, None);
        history.heal_and_check().violated_invariants()
    };

    assert!(refused(1_021).is_empty());
    assert_eq!(refused(1_020), [Invariant::I14]);
}

#[test]
fn an_enrolled_key_is_never_unknown_p5() {
    let mut history = HistoryBuilder::new();
    let request = history.request(&Message::attestation(5, 1));
    history.answered(request, 404, None);

    assert_violation(
        &history.heal_and_check(),
        Invariant::I14,
        "is reported as unknown",
    );
}

#[test]
fn a_key_without_enrollment_is_unknown() {
    let mut history = HistoryBuilder::new();
    let key = Baker::tz1(2).address;
    let request = history.request_raw(key, Message::attestation(5, 1).to_hex());
    history.answered(request, 404, None);

    assert_no_violation(&history.heal_and_check());
}
