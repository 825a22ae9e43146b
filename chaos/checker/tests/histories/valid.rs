//! Tests that the checker accepts correct behavior, even when faults make it look unusual.

use checker::history::{Action, Event, Line, OperatorReply};

use crate::baker::{Baker, Message};
use crate::builder::{FINAL_LEVEL, HistoryBuilder, assert_no_violation};

#[test]
fn a_run_without_conflicts_is_accepted() {
    let mut history = HistoryBuilder::new();
    for level in 1..20 {
        history.sign(&Message::preattestation(level, 1));
        history.sign(&Message::attestation(level, 1));
    }

    assert_no_violation(&history.heal_and_check());
}

#[test]
fn a_refused_and_a_repeated_request_are_accepted() {
    let mut history = HistoryBuilder::for_baker(Baker::tz3(1));
    let message = Message::attestation(5, 1);
    let other = Message::attestation(5, 2);

    let late = history.request(&other);
    history.sign(&message);
    history.answered(late, 409, None);
    history.replay(&message);

    assert_no_violation(&history.heal_and_check());
}

#[test]
fn a_failure_is_accepted() {
    let mut history = HistoryBuilder::new();
    let message = Message::attestation(5, 1);
    for status in [502, 500, 503, 0] {
        let request = history.request(&message);
        history.answered(request, status, None);
    }
    history.request(&message);
    history.sign(&message);

    assert_no_violation(&history.heal_and_check());
}

#[test]
fn the_next_leader_may_sign_an_unreleased_message_again() {
    let mut history = HistoryBuilder::for_baker(Baker::tz3(1));
    let message = Message::attestation(5, 1);
    history.request(&message);
    history.grant(&message);
    let first = history.baker.sign(&message);
    let second = history.baker.other_signature(&message);

    // The first signature is lost with node 1.
    history.produced(1, &message, &first);
    history.elect(2);

    let request = history.request(&message);
    history.grant(&message);
    history.produced(2, &message, &second);
    let record = history.record();
    history.released(2, Some(record), &message, &second);
    history.answered(request, 200, Some(&second));

    assert_no_violation(&history.heal_and_check());
}

#[test]
fn a_restarted_node_may_apply_entries_again() {
    let mut history = HistoryBuilder::new();
    let messages = [1, 2, 3].map(|level| Message::attestation(level, 1));
    let entries = messages.each_ref().map(|message| {
        history.request(message);
        history.grant(message)
    });

    history.boot(3, 2);
    for (message, entry) in messages.iter().zip(entries) {
        history.applied(3, entry, message.watermark(&history.baker));
    }

    assert_no_violation(&history.heal_and_check());
}

#[test]
fn entries_of_a_replaced_disk_still_count() {
    let mut history = HistoryBuilder::new();
    let message = Message::attestation(5, 1);
    let request = history.request(&message);
    let entry = history.grant_on(&message, &[1, 2]);

    history.push(Event::OtherDisk { node: 2 });
    history.push(Event::Truncated { node: 2, from: 0 });
    history.complete(request, &message, entry);

    // Node 2 starts again with an empty disk, and may vote again.
    history.applied(2, entry, message.watermark(&history.baker));
    history.sign(&Message::attestation(6, 1));
    history.vote(2, 1, 3);

    assert_no_violation(&history.heal_and_check());
}

#[test]
fn a_snapshot_replaces_missing_log_entries() {
    let mut history = HistoryBuilder::new();
    let message = Message::attestation(5, 1);
    let request = history.request(&message);
    let entry = history.grant_on(&message, &[1]);

    history.push(Event::SnapshotDurable {
        node: 3,
        upto: entry,
    });
    let watermark = message.watermark(&history.baker);
    history.applied(3, entry, watermark.clone());
    history.complete(request, &message, entry);
    history.applied(2, entry, watermark);

    assert_no_violation(&history.heal_and_check());
}

#[test]
fn a_key_may_be_enrolled_during_the_run() {
    let mut history = HistoryBuilder::new();
    history.sign(&Message::attestation(2, 1));

    let first = std::mem::replace(&mut history.baker, Baker::tz1(2));
    let command = history.command(Action::Enroll(history.baker.enrollment(50, Vec::new())));
    history.replied(command, OperatorReply::Committed);
    history.sign(&Message::attestation(50, 1));
    history.baker = first;

    assert_no_violation(&history.heal_and_check());
}

#[test]
fn durable_votes_are_accepted() {
    let mut history = HistoryBuilder::new();
    let before = history.lines.len();
    history.elect(2);

    // Rewrite the election so that each vote is durable before it's sent.
    let votes = history.lines.split_off(before);
    for line in votes {
        if let Event::Vote {
            node,
            term,
            candidate,
        } = line.event
        {
            history.push(Event::VoteDurable {
                node,
                term,
                candidate,
            });
            history.vote(node, term, candidate);
        }
    }
    history.became_leader(2, 2);

    // Once any disk reports votes, those of term 1 need reports too.
    let first = history
        .lines
        .iter()
        .position(|line| matches!(line.event, Event::Vote { .. }));
    for node in [1, 2] {
        let event = Event::VoteDurable {
            node,
            term: 1,
            candidate: 1,
        };
        let at_us = history.lines[first.unwrap()].at_us;
        history.lines.insert(first.unwrap(), Line { at_us, event });
    }

    assert_no_violation(&history.heal_and_check());
}

#[test]
fn only_the_last_state_of_a_node_counts() {
    let mut history = HistoryBuilder::new();
    let message = Message::attestation(FINAL_LEVEL, 1);
    history.healed();
    let request = history.request(&message);
    let entry = history.grant_on(&message, &[1, 2]);
    history.complete(request, &message, entry);
    history.report_states();

    // Node 3 catches up after its first report.
    history.durable(3, entry, Some(message.watermark(&history.baker)));
    history.applied(3, entry, message.watermark(&history.baker));
    history.report_state(3, |_| true);

    assert_no_violation(&history.check());
}
