//! Tests for I10: a command takes effect before the operator receives the reply.

use checker::history::{Action, Event, OperatorReply};
use checker::{CheckResult, Invariant};

use crate::baker::{Baker, MAINNET, Message};
use crate::builder::{HistoryBuilder, assert_no_violation, assert_violation};

fn disable(history: &mut HistoryBuilder) -> u64 {
    let key = history.baker.address.clone();
    history.command(Action::Disable { key })
}

fn enable(history: &mut HistoryBuilder) -> u64 {
    let key = history.baker.address.clone();
    history.command(Action::Enable { key })
}

fn raise(history: &mut HistoryBuilder, level: i64) -> u64 {
    let key = history.baker.address.clone();
    let chain = MAINNET.to_owned();
    history.command(Action::Raise { key, chain, level })
}

/// Ends and checks the run. The key must be enabled first, because healing signs with it.
fn enable_and_check(mut history: HistoryBuilder) -> CheckResult {
    let command = enable(&mut history);
    history.replied(command, OperatorReply::Committed);
    history.heal_and_check()
}

#[test]
fn requests_after_disable_are_not_signed_r25() {
    let mut history = HistoryBuilder::new();
    let command = disable(&mut history);
    history.replied(command, OperatorReply::Committed);
    history.sign(&Message::attestation(5, 1));

    assert_violation(
        &enable_and_check(history),
        Invariant::I10,
        "committed before the request",
    );
}

#[test]
fn earlier_requests_may_finish_until_the_key_is_drained() {
    for reply in [OperatorReply::Committed, OperatorReply::Drained] {
        let mut history = HistoryBuilder::new();
        let message = Message::attestation(5, 1);
        let request = history.request(&message);
        let entry = history.grant(&message);
        let command = disable(&mut history);
        history.replied(command, reply);
        history.complete(request, &message, entry);

        match reply {
            OperatorReply::Drained => {
                assert_violation(&enable_and_check(history), Invariant::I10, "drained")
            }
            _ => assert_no_violation(&enable_and_check(history)),
        }
    }
}

#[test]
fn no_entry_after_disable_allows_a_signature_r25() {
    for is_granted_before_disable in [true, false] {
        let mut history = HistoryBuilder::new();
        let message = Message::attestation(5, 1);
        let request = history.request(&message);
        let command = disable(&mut history);

        let grant;
        let entry;
        if is_granted_before_disable {
            grant = history.grant(&message);
            entry = history.record();
        } else {
            entry = history.record();
            grant = history.grant(&message);
        }

        history.complete(request, &message, grant);
        history.push(Event::Decided { command, entry });
        history.replied(command, OperatorReply::Committed);

        if is_granted_before_disable {
            assert_no_violation(&enable_and_check(history));
        } else {
            assert_violation(&enable_and_check(history), Invariant::I10, "disabled it");
        }
    }
}

#[test]
fn a_drained_reply_takes_effect_after_a_committed_one() {
    let mut history = HistoryBuilder::new();
    let message = Message::attestation(5, 1);
    let request = history.request(&message);
    let entry = history.grant(&message);
    let command = disable(&mut history);
    history.replied(command, OperatorReply::Committed);
    history.replied(command, OperatorReply::Drained);
    history.complete(request, &message, entry);

    assert_violation(&enable_and_check(history), Invariant::I10, "drained");
}

#[test]
fn a_baker_may_get_an_answer_after_the_drain() {
    let mut history = HistoryBuilder::new();
    let message = Message::attestation(5, 1);
    let request = history.request(&message);
    let entry = history.grant(&message);
    let signature = history.baker.sign(&message);
    history.produced(1, &message, &signature);
    history.released(1, Some(entry), &message, &signature);
    let command = disable(&mut history);
    history.replied(command, OperatorReply::Drained);
    history.answered(request, 200, Some(&signature));

    assert_no_violation(&enable_and_check(history));
}

#[test]
fn an_earlier_signature_may_be_repeated_after_disable_p3() {
    let mut history = HistoryBuilder::for_baker(Baker::tz3(1));
    let delivered = Message::attestation(5, 1);
    let recorded = Message::attestation(6, 1);
    history.sign(&delivered);

    let command = disable(&mut history);
    history.replied(command, OperatorReply::Drained);
    history.replay(&delivered);

    assert_no_violation(&enable_and_check(history));

    // The signature is recorded, but the leader crashes before releasing it.
    let mut history = HistoryBuilder::for_baker(Baker::tz3(1));
    history.request(&recorded);
    history.grant(&recorded);
    let signature = history.baker.sign(&recorded);
    history.produced(1, &recorded, &signature);
    history.record();
    let command = disable(&mut history);
    history.replied(command, OperatorReply::Drained);

    history.elect(2);
    history.replay(&recorded);
    assert_no_violation(&enable_and_check(history));
}

#[test]
fn an_unrecorded_signature_is_not_repeated_after_disable_r25() {
    let mut history = HistoryBuilder::new();
    let message = Message::attestation(5, 1);
    history.request(&message);
    history.grant(&message);
    let signature = history.baker.sign(&message);
    history.produced(1, &message, &signature);

    let command = disable(&mut history);
    history.replied(command, OperatorReply::Committed);

    let request = history.request(&message);
    let again = history.grant(&message);
    history.released(1, Some(again), &message, &signature);
    history.answered(request, 200, Some(&signature));

    assert_violation(&enable_and_check(history), Invariant::I10, "committed");
}

#[test]
fn no_operation_is_signed_after_disable() {
    let mut history = HistoryBuilder::new();
    let operation = Message::operation();
    let command = disable(&mut history);
    history.replied(command, OperatorReply::Committed);

    let request = history.request(&operation);
    let permit = history.record();
    history.complete(request, &operation, permit);

    assert_violation(&enable_and_check(history), Invariant::I10, "committed");
}

#[test]
fn a_refused_or_unknown_disable_has_no_effect() {
    for reply in [OperatorReply::Refused, OperatorReply::Unknown] {
        let mut history = HistoryBuilder::new();
        let command = disable(&mut history);
        history.replied(command, reply);
        history.sign(&Message::attestation(5, 1));

        assert_no_violation(&enable_and_check(history));
    }
}

#[test]
fn a_key_may_sign_after_the_command_to_enable_it() {
    let mut history = HistoryBuilder::new();
    let command = disable(&mut history);
    history.replied(command, OperatorReply::Drained);
    enable(&mut history);
    history.sign(&Message::attestation(5, 1));

    assert_no_violation(&history.heal_and_check());
}

#[test]
fn overlapping_commands_may_take_effect_in_either_order() {
    let mut history = HistoryBuilder::new();
    let disable_command = disable(&mut history);
    let enable_command = enable(&mut history);
    history.replied(enable_command, OperatorReply::Committed);
    history.replied(disable_command, OperatorReply::Committed);
    history.sign(&Message::attestation(5, 1));

    assert_no_violation(&history.heal_and_check());
}

#[test]
fn an_unknown_enable_has_no_effect_after_a_disable() {
    let mut history = HistoryBuilder::new();
    let late = enable(&mut history);
    history.replied(late, OperatorReply::Unknown);
    let command = disable(&mut history);
    history.replied(command, OperatorReply::Committed);
    history.sign(&Message::attestation(5, 1));

    assert_violation(&enable_and_check(history), Invariant::I10, "committed");
}

#[test]
fn requests_up_to_a_raised_level_are_not_signed() {
    let mut history = HistoryBuilder::new();
    let command = raise(&mut history, 7);
    history.replied(command, OperatorReply::Committed);
    history.sign(&Message::attestation(7, 1));

    assert_violation(
        &history.heal_and_check(),
        Invariant::I10,
        "after it was raised to level 7",
    );

    let mut history = HistoryBuilder::new();
    let command = raise(&mut history, 7);
    history.replied(command, OperatorReply::Committed);
    history.sign(&Message::attestation(8, 1));

    assert_no_violation(&history.heal_and_check());
}

#[test]
fn a_raise_also_forbids_replays() {
    let mut history = HistoryBuilder::for_baker(Baker::tz3(1));
    let message = Message::attestation(5, 1);
    history.sign(&message);
    for level in [6, 3] {
        let command = raise(&mut history, level);
        history.replied(command, OperatorReply::Committed);
    }
    history.replay(&message);

    assert_violation(
        &history.heal_and_check(),
        Invariant::I10,
        "raised to level 6",
    );
}

#[test]
fn earlier_grants_may_finish_until_a_raise_is_drained() {
    for reply in [OperatorReply::Committed, OperatorReply::Drained] {
        let mut history = HistoryBuilder::new();
        let message = Message::attestation(5, 1);
        let request = history.request(&message);
        let entry = history.grant(&message);
        let command = raise(&mut history, 7);
        history.replied(command, reply);
        history.complete(request, &message, entry);

        match reply {
            OperatorReply::Drained => assert_violation(
                &history.heal_and_check(),
                Invariant::I10,
                "raised to level 7",
            ),
            _ => assert_no_violation(&history.heal_and_check()),
        }
    }
}
