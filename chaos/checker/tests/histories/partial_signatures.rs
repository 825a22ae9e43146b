//! The parts of signatures, with and without a traitor.

use checker::Invariant;
use checker::history::{Entry, Event};

use crate::baker::{Baker, Message};
use crate::builder::{HistoryBuilder, assert_no_violation, assert_violation, assert_violation_at};

/// An operation: its magic byte, and a branch.
fn operation() -> String {
    format!("03{}", "07".repeat(40))
}

fn key() -> String {
    Baker::tz1(1).enrollment(0, Vec::new()).key
}

fn part(history: &mut HistoryBuilder, node: u64, bytes: String) -> usize {
    history.push(Event::Part {
        node,
        key: key(),
        bytes,
    })
}

/// Returns a history in which a baker has asked for two messages in one round, and node 2 has made its part of the first.
fn asked() -> (HistoryBuilder, [String; 2], usize) {
    let mut history = HistoryBuilder::for_baker(Baker::tz1(1));
    let messages = [1, 2].map(|choice| Message::attestation(5, choice));
    history.request(&messages[1]);
    history.sign(&messages[0]);
    let messages = messages.map(|message| message.to_hex());
    let line = part(&mut history, 2, messages[0].clone());
    (history, messages, line)
}

#[test]
fn a_node_makes_parts_for_one_message_in_each_round() {
    let (mut history, [first, _], _) = asked();
    part(&mut history, 2, first.clone());
    part(&mut history, 3, first);
    assert_no_violation(&history.heal_and_check());

    for restarts in [false, true] {
        let (mut history, [_, second], first) = asked();
        if restarts {
            history.push(Event::Boot {
                node: 2,
                counter: 7,
            });
        }
        let second = part(&mut history, 2, second);
        assert_violation_at(
            &history.heal_and_check(),
            Invariant::I22,
            "parts for two messages",
            &[first, second],
        );
    }
}

#[test]
fn only_a_replaced_entry_excuses_a_second_part() {
    let after = |events: &[&Event]| {
        let (mut history, [_, second], _) = asked();
        for event in events {
            history.push((*event).clone());
        }
        part(&mut history, 2, second);
        history.check()
    };
    let (traitor, boot) = (
        Event::Traitor { node: 1 },
        Event::Boot {
            node: 2,
            counter: 7,
        },
    );
    let (history, ..) = asked();
    let mut events = history.lines.iter().map(|line| &line.event);
    let applied = events
        .find(|event| matches!(event, Event::Applied { node: 2, .. }))
        .unwrap();
    let &Event::Applied { entry, .. } = applied else {
        panic!("{applied:?}")
    };
    let [replaced, later] = [0, 1].map(|more| Event::Truncated {
        node: 2,
        from: entry.index + more,
    });
    let [own, foreign] =
        [entry, Entry { term: 99, ..entry }].map(|upto| Event::SnapshotDurable { node: 2, upto });
    assert_no_violation(&after(&[&traitor, &boot, &replaced]));
    assert_no_violation(&after(&[&boot, &traitor, &replaced]));
    assert_no_violation(&after(&[&traitor, &boot, &foreign]));
    for events in [
        &[&traitor][..],
        &[&traitor, &replaced],
        &[&traitor, &boot],
        &[&traitor, &boot, &later],
        &[&traitor, &boot, &own],
        &[&traitor, &boot, applied, &replaced],
        &[&boot, &replaced, &traitor],
    ] {
        assert_violation(&after(events), Invariant::I22, "parts for two messages");
    }
}

#[test]
fn a_part_needs_a_request_for_a_consensus_message() {
    let (mut history, ..) = asked();
    let later = Message::attestation(6, 1);
    part(&mut history, 2, later.to_hex());
    history.request(&later);
    assert_violation(
        &history.heal_and_check(),
        Invariant::I23,
        "that no baker requested",
    );

    let (mut history, ..) = asked();
    history.request_raw(key(), operation());
    part(&mut history, 2, operation());
    assert_violation(
        &history.heal_and_check(),
        Invariant::I23,
        "no consensus message",
    );
}

#[test]
fn a_traitor_may_get_only_what_a_baker_has_requested() {
    let combined = |bytes: String| {
        let (mut history, [_, second], _) = asked();
        history.request_raw(key(), operation());
        history.push(Event::Traitor { node: 1 });
        part(&mut history, 1, operation());
        // Two bakers are more than a shared key protects against.
        part(&mut history, 3, second);
        history.push(Event::Combined { key: key(), bytes });
        history.check()
    };
    assert_no_violation(&combined(Message::attestation(5, 2).to_hex()));
    let forged = combined(Message::attestation(5, 3).to_hex());
    assert_violation(&forged, Invariant::I24, "that no baker requested");
    assert_violation(
        &combined(operation()),
        Invariant::I24,
        "no consensus message",
    );
}

#[test]
fn a_run_with_a_traitor_and_no_part_proves_nothing() {
    let mut history = HistoryBuilder::new();
    history.push(Event::Traitor { node: 1 });
    assert_violation(
        &history.check(),
        Invariant::Evidence,
        "no honest node made a part",
    );
}
