//! Tests for threshold keys, with and without a Byzantine node: I22 to I24.

use checker::Invariant;
use checker::history::{Entry, Event};

use crate::baker::{Baker, Message};
use crate::builder::{HistoryBuilder, assert_no_violation, assert_violation, assert_violation_at};

/// Returns a generic operation in hexadecimal.
fn operation() -> String {
    format!("03{}", "07".repeat(40))
}

fn key() -> String {
    Baker::tz1(1).enrollment(0, Vec::new()).key
}

fn sign_partially(history: &mut HistoryBuilder, node: u64, bytes: String) -> usize {
    history.push(Event::Part {
        node,
        key: key(),
        bytes,
    })
}

/// The message that node 2 partially signs first.
fn first_message() -> Message {
    Message::attestation(5, 1)
}

fn conflicting_message() -> Message {
    Message::attestation(5, 2)
}

/// Returns a history in which a baker has requested both messages. Its last line is node 2's
/// partial signature of the first.
fn history_with_partial() -> HistoryBuilder {
    let mut history = HistoryBuilder::new();
    history.request(&conflicting_message());
    history.sign(&first_message());
    sign_partially(&mut history, 2, first_message().to_hex());
    history
}

#[test]
fn a_node_partially_signs_only_one_message_per_round() {
    let mut history = history_with_partial();
    sign_partially(&mut history, 2, first_message().to_hex());
    sign_partially(&mut history, 3, first_message().to_hex());

    assert_no_violation(&history.heal_and_check());

    for restarts in [false, true] {
        let mut history = history_with_partial();
        let first = history.lines.len();
        if restarts {
            history.boot(2, 7);
        }
        let second = sign_partially(&mut history, 2, conflicting_message().to_hex());

        assert_violation_at(
            &history.heal_and_check(),
            Invariant::I22,
            "partially signs two messages",
            &[first, second],
        );
    }
}

#[test]
fn only_a_replaced_entry_excuses_a_second_partial_signature() {
    let conflict_after = |events: &[&Event]| {
        let mut history = history_with_partial();
        for event in events {
            history.push((*event).clone());
        }
        sign_partially(&mut history, 2, conflicting_message().to_hex());
        history.check()
    };

    let history = history_with_partial();
    let mut events = history.lines.iter().map(|line| &line.event);
    let applied = events
        .find(|event| matches!(event, Event::Applied { node: 2, .. }))
        .unwrap();
    let &Event::Applied { entry, .. } = applied else {
        panic!("{applied:?}")
    };

    let takeover = Event::Traitor { node: 1 };
    let boot = Event::Boot {
        node: 2,
        counter: 7,
    };
    let replaced = Event::Truncated {
        node: 2,
        from: entry.index,
    };
    let later_truncation = Event::Truncated {
        node: 2,
        from: entry.index + 1,
    };
    let own_snapshot = Event::SnapshotDurable {
        node: 2,
        upto: entry,
    };
    let foreign_snapshot = Event::SnapshotDurable {
        node: 2,
        upto: Entry { term: 99, ..entry },
    };

    assert_no_violation(&conflict_after(&[&takeover, &boot, &replaced]));
    assert_no_violation(&conflict_after(&[&boot, &takeover, &replaced]));
    assert_no_violation(&conflict_after(&[&takeover, &boot, &foreign_snapshot]));

    for events in [
        &[&takeover][..],
        &[&takeover, &replaced],
        &[&takeover, &boot],
        &[&takeover, &boot, &later_truncation],
        &[&takeover, &boot, &own_snapshot],
        &[&takeover, &boot, applied, &replaced],
        &[&boot, &replaced, &takeover],
    ] {
        assert_violation(
            &conflict_after(events),
            Invariant::I22,
            "partially signs two messages",
        );
    }
}

#[test]
fn only_requested_consensus_messages_are_partially_signed() {
    let mut history = history_with_partial();
    let later = Message::attestation(6, 1);
    sign_partially(&mut history, 2, later.to_hex());
    history.request(&later);

    assert_violation(
        &history.heal_and_check(),
        Invariant::I23,
        "that no baker requested",
    );

    let mut history = history_with_partial();
    history.request_raw(key(), operation());
    sign_partially(&mut history, 2, operation());

    assert_violation(
        &history.heal_and_check(),
        Invariant::I23,
        "non-consensus message",
    );
}

#[test]
fn a_byzantine_node_may_obtain_only_requested_consensus_signatures() {
    let combined = |bytes: String| {
        let mut history = history_with_partial();
        history.request_raw(key(), operation());
        history.push(Event::Traitor { node: 1 });
        sign_partially(&mut history, 1, operation());
        // A threshold key can't prevent double signing if both messages were requested.
        sign_partially(&mut history, 3, conflicting_message().to_hex());
        history.push(Event::Combined { key: key(), bytes });
        history.check()
    };

    assert_no_violation(&combined(Message::attestation(5, 2).to_hex()));
    let forged = combined(Message::attestation(5, 3).to_hex());
    assert_violation(&forged, Invariant::I24, "that no baker requested");
    assert_violation(
        &combined(operation()),
        Invariant::I24,
        "non-consensus message",
    );
}

#[test]
fn a_byzantine_run_without_partial_signatures_proves_nothing() {
    let mut history = HistoryBuilder::new();
    history.push(Event::Traitor { node: 1 });
    assert_violation(
        &history.check(),
        Invariant::Evidence,
        "no honest node produced a partial signature",
    );
}
