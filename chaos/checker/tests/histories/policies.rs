//! Tests for I11: first levels, closed levels, and keys or chains that aren't enrolled.

use checker::Invariant;
use checker::history::{Action, HighWatermark, OperatorReply};

use crate::baker::{Baker, Message};
use crate::builder::{HistoryBuilder, assert_no_violation, assert_violation};

fn history_with_policy(
    first_level: i64,
    closed: fn(&Baker) -> Vec<HighWatermark>,
) -> HistoryBuilder {
    let baker = Baker::tz1(1);
    let key = baker.enrollment(first_level, closed(&baker));
    HistoryBuilder::with_keys(baker, vec![key])
}

fn nothing_closed(_: &Baker) -> Vec<HighWatermark> {
    Vec::new()
}

#[test]
fn nothing_is_signed_below_the_first_level_r12() {
    let mut history = history_with_policy(6, nothing_closed);
    history.sign(&Message::attestation(5, 1));
    assert_violation(
        &history.heal_and_check(),
        Invariant::I11,
        "below the first level 6",
    );

    let mut history = history_with_policy(6, nothing_closed);
    history.sign(&Message::attestation(6, 1));
    assert_no_violation(&history.heal_and_check());
}

#[test]
fn nothing_is_signed_up_to_a_closed_level_and_round_r42() {
    let closed = |baker: &Baker| vec![Message::attestation_at(5, 2, 1).closed(baker)];
    for (level, round) in [(5, 2), (5, 1), (4, 9)] {
        let mut history = history_with_policy(0, closed);
        history.sign(&Message::attestation_at(level, round, 1));

        assert_violation(
            &history.heal_and_check(),
            Invariant::I11,
            "is closed up to level 5 round 2",
        );
    }
    let mut history = history_with_policy(0, closed);
    history.sign(&Message::attestation_at(5, 3, 1));
    history.sign(&Message::preattestation(5, 1));

    assert_no_violation(&history.heal_and_check());
}

#[test]
fn imported_watermarks_apply_once_the_enrollment_takes_effect() {
    // For a new key, the levels are closed as soon as the command is sent.
    let mut history = HistoryBuilder::with_keys(Baker::tz1(1), Vec::new());
    let closed = vec![Message::attestation(5, 1).closed(&history.baker)];
    let key = history.baker.enrollment(0, closed);
    let command = history.command(Action::Enroll(key.clone()));
    history.sign(&Message::attestation(5, 1));
    history.replied(command, OperatorReply::Committed);

    assert_violation(&history.heal_and_check(), Invariant::I11, "is closed");

    // For an enrolled key, they are closed only to requests that follow the reply.
    for committed_first in [true, false] {
        let mut history = HistoryBuilder::new();
        let command = history.command(Action::Enroll(key.clone()));
        if committed_first {
            history.replied(command, OperatorReply::Committed);
        }
        history.sign(&Message::attestation(4, 1));
        if !committed_first {
            history.replied(command, OperatorReply::Committed);
        }
        if committed_first {
            assert_violation(&history.heal_and_check(), Invariant::I11, "is closed");
        } else {
            assert_no_violation(&history.heal_and_check());
        }
    }
}

#[test]
fn a_higher_first_level_applies_after_the_reply() {
    let mut history = HistoryBuilder::new();
    let key = history.baker.enrollment(50, Vec::new());
    let command = history.command(Action::Enroll(key));
    history.sign(&Message::attestation(5, 1));
    history.replied(command, OperatorReply::Committed);
    history.sign(&Message::attestation(6, 1));

    assert_violation(
        &history.heal_and_check(),
        Invariant::I11,
        "below the first level 50",
    );
}

#[test]
fn a_refused_first_level_has_no_effect() {
    let mut history = HistoryBuilder::new();
    let key = history.baker.enrollment(50, Vec::new());
    let command = history.command(Action::Enroll(key));
    history.replied(command, OperatorReply::Refused);
    history.sign(&Message::attestation(6, 1));

    assert_no_violation(&history.heal_and_check());
}

#[test]
fn a_refused_lower_first_level_allows_nothing_r12() {
    let mut history = history_with_policy(50, nothing_closed);
    let key = history.baker.enrollment(0, Vec::new());
    let command = history.command(Action::Enroll(key));
    history.replied(command, OperatorReply::Refused);
    history.sign(&Message::attestation(6, 1));

    assert_violation(
        &history.heal_and_check(),
        Invariant::I11,
        "below the first level 50",
    );
}

#[test]
fn nothing_is_signed_on_another_chain_r27() {
    let baker = Baker::tz1(1);
    let mut key = baker.enrollment(0, Vec::new());
    key.first_levels[0].0 = "NetXnHfVqm9iesp".to_owned();
    let mut history = HistoryBuilder::with_keys(baker, vec![key.clone()]);
    history.sign(&Message::attestation(5, 1));
    history.healed();
    history.report_states();

    let result = history.check();
    assert!(result.violates(Invariant::I11), "{:#?}", result.violations);
    assert!(
        result.violations[0]
            .text
            .contains("the chain is not allowed")
    );

    key.first_levels[0].0 = "*".to_owned();
    let mut history = HistoryBuilder::with_keys(Baker::tz1(1), vec![key]);
    history.sign(&Message::attestation(5, 1));

    assert_no_violation(&history.heal_and_check());
}

#[test]
fn nothing_is_signed_with_an_unknown_key() {
    let mut history = HistoryBuilder::new();
    let first = std::mem::replace(&mut history.baker, Baker::tz1(2));
    history.sign(&Message::attestation(5, 1));
    history.baker = first;

    assert_violation(
        &history.heal_and_check(),
        Invariant::I11,
        "the key is not enrolled",
    );
}

#[test]
fn an_operation_needs_an_enrolled_key_too() {
    let operation = Message::operation();
    for is_enrolled in [true, false] {
        let other = Baker::tz1(2);
        let mut keys = vec![Baker::tz1(1).enrollment(0, Vec::new())];
        if is_enrolled {
            keys.push(other.enrollment(0, Vec::new()));
        }
        let mut history = HistoryBuilder::with_keys(other, keys);

        let request = history.request(&operation);
        let signature = history.baker.sign(&operation);
        history.produced(1, &operation, &signature);
        let permit = history.record();
        history.released(1, Some(permit), &operation, &signature);
        history.answered(request, 200, Some(&signature));

        history.baker = Baker::tz1(1);
        let result = history.heal_and_check();
        if is_enrolled {
            assert_no_violation(&result);
        } else {
            assert_violation(&result, Invariant::I11, "is not enrolled");
        }
    }
}
