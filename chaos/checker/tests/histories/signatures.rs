//! Tests for the signatures themselves: I1, I7, I8, I9 and I21.

use checker::Invariant;
use checker::history::Event;

use crate::baker::{Baker, Message};
use crate::builder::{HistoryBuilder, assert_no_violation, assert_violation, assert_violation_at};

#[test]
fn an_unreleased_second_message_is_a_violation_r1() {
    let mut history = HistoryBuilder::new();
    let message = Message::attestation(5, 1);
    let other = Message::attestation(5, 2);
    history.request(&other);
    history.sign(&message);
    let first = history
        .lines
        .iter()
        .position(|line| matches!(line.event, Event::Signed { .. }));

    let signature = history.baker.sign(&other);
    let second = history.produced(2, &other, &signature);

    let result = history.heal_and_check();
    let lines = [first.unwrap() + 1, second];
    assert_violation_at(&result, Invariant::I1, "two messages are signed", &lines);
}

#[test]
fn a_different_committee_slot_makes_a_second_message_r1() {
    let mut history = HistoryBuilder::new();
    let message = Message::attestation(5, 1);
    let mut other = message.clone();
    other.bytes[39] ^= 1;

    history.request(&other);
    history.sign(&message);
    let signature = history.baker.sign(&other);
    history.produced(1, &other, &signature);

    assert_violation(&history.heal_and_check(), Invariant::I1, "level 5 round 0");
}

#[test]
fn a_second_signature_of_a_message_is_a_violation_r14() {
    let mut history = HistoryBuilder::for_baker(Baker::tz3(1));
    let message = Message::attestation(5, 1);
    history.sign(&message);

    let request = history.request(&message);
    let other_signature = history.baker.other_signature(&message);
    history.produced(1, &message, &other_signature);
    let record = history.record();
    let second = history.released(1, Some(record), &message, &other_signature);
    history.answered(request, 200, Some(&other_signature));

    let result = history.heal_and_check();
    assert_violation(&result, Invariant::I7, "two signatures of one message");
    assert_eq!(result.violations[0].lines.last(), Some(&second));
}

#[test]
fn released_and_answered_signatures_must_be_equal_r14() {
    let mut history = HistoryBuilder::for_baker(Baker::tz3(1));
    let message = Message::attestation(5, 1);
    let request = history.request(&message);
    history.grant(&message);
    let signature = history.baker.sign(&message);
    let other_signature = history.baker.other_signature(&message);

    history.produced(1, &message, &signature);
    let record = history.record();
    history.released(1, Some(record), &message, &signature);
    history.answered(request, 200, Some(&other_signature));

    assert_violation(&history.heal_and_check(), Invariant::I7, "two signatures");
}

#[test]
fn a_request_below_a_release_is_not_signed_r20() {
    let mut history = HistoryBuilder::for_baker(Baker::tz3(1));
    let old = Message::attestation(5, 1);
    history.sign(&old);
    history.sign(&Message::attestation(6, 1));
    history.replay(&old);

    assert_violation(
        &history.heal_and_check(),
        Invariant::I8,
        "after level 6 round 0 was released",
    );
}

#[test]
fn an_earlier_request_may_be_signed_after_a_higher_one() {
    let mut history = HistoryBuilder::new();
    let old = Message::attestation(5, 1);
    let request = history.request(&old);
    let entry = history.grant(&old);
    history.sign(&Message::attestation(6, 1));
    history.complete(request, &old, entry);

    assert_no_violation(&history.heal_and_check());
}

#[test]
fn an_invalid_signature_is_reported_once_r29() {
    let mut history = HistoryBuilder::new();
    let message = Message::attestation(5, 1);
    let request = history.request(&message);
    let entry = history.grant(&message);

    let signature = history.baker.sign(&Message::attestation(6, 1));
    history.produced(1, &message, &signature);
    let released = history.released(1, Some(entry), &message, &signature);
    history.answered(request, 200, Some(&signature));

    let text = "is not valid";
    assert_violation_at(&history.heal_and_check(), Invariant::I9, text, &[released]);
}

#[test]
fn an_unreleased_invalid_signature_is_accepted() {
    let mut history = HistoryBuilder::new();
    let message = Message::attestation(5, 1);
    let request = history.request(&message);
    history.grant(&message);
    let signature = history.baker.sign(&Message::attestation(6, 1));
    history.produced(1, &message, &signature);
    history.answered(request, 500, None);

    assert_no_violation(&history.heal_and_check());
}

#[test]
fn an_operation_may_have_two_valid_signatures() {
    let mut history = HistoryBuilder::for_baker(Baker::tz3(1));
    let operation = Message::operation();
    let signatures = [
        history.baker.sign(&operation),
        history.baker.other_signature(&operation),
    ];

    for signature in &signatures {
        let request = history.request(&operation);
        let permit = history.record();
        history.produced(1, &operation, signature);
        history.released(1, Some(permit), &operation, signature);
        history.answered(request, 200, Some(signature));
    }

    assert_no_violation(&history.heal_and_check());

    let mut history = HistoryBuilder::new();
    let request = history.request(&operation);
    let permit = history.record();
    let wrong = history.baker.sign(&Message::attestation(5, 1));
    history.produced(1, &operation, &wrong);
    history.released(1, Some(permit), &operation, &wrong);
    history.answered(request, 200, Some(&wrong));

    assert_violation(&history.heal_and_check(), Invariant::I9, "is not valid");
}

#[test]
fn each_message_type_has_its_own_watermark() {
    let mut history = HistoryBuilder::new();
    history.sign(&Message::attestation(9, 1));
    history.sign(&Message::preattestation(5, 2));

    let result = history.heal_and_check();
    assert_no_violation(&result);
}

#[test]
fn attributing_our_own_signature_to_another_signer_is_a_violation_r24() {
    for (level, is_own) in [(5, true), (6, false)] {
        let mut history = HistoryBuilder::new();
        history.sign(&Message::preattestation(5, 1));
        let key = history.baker.enrollment(0, Vec::new()).key;
        let bytes = Message::preattestation(level, 1).to_hex();
        history.push(Event::OtherSigner {
            node: 2,
            key,
            bytes,
        });

        let result = history.heal_and_check();
        if is_own {
            assert_violation(&result, Invariant::I21, "the cluster released it");
        } else {
            assert_no_violation(&result);
        }
    }
}
