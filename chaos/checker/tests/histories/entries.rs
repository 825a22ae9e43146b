//! Which log entries allow a release.

use checker::Invariant;
use checker::history::{Entry, Event};

use crate::baker::{Baker, Message};
use crate::builder::{HistoryBuilder, NODES, assert_no_violation, assert_violation};

/// Stores a snapshot on every disk.
fn snapshots(history: &mut HistoryBuilder, upto: Entry) {
    for node in NODES {
        history.push(Event::SnapshotDurable { node, upto });
    }
}

/// Requests, grants and signs a message, and releases it with another entry.
fn released_by(history: &mut HistoryBuilder, entry: Entry) {
    let message = Message::attestation(9, 1);
    let request = history.request(&message);
    history.grant(&message);
    let signature = history.baker.sign(&message);
    history.produced(1, &message, &signature);
    history.released(1, Some(entry), &message, &signature);
    history.answered(request, 200, Some(&signature));
}

#[test]
fn an_entry_in_a_snapshot_allows_only_its_own_release() {
    let mut history = HistoryBuilder::new();
    history.request(&Message::attestation(5, 1));
    let old = history.grant(&Message::attestation(5, 1));
    snapshots(&mut history, old);
    released_by(&mut history, old);
    assert_violation(
        &history.heal_and_check(),
        Invariant::I3,
        "durable on 0 of 3",
    );
}

#[test]
fn an_entry_that_no_disk_had_allows_nothing() {
    let mut history = HistoryBuilder::new();
    let unseen = history.next_entry();
    history.request(&Message::attestation(5, 1));
    let upto = history.grant(&Message::attestation(5, 1));
    snapshots(&mut history, upto);
    released_by(&mut history, unseen);
    assert_violation(
        &history.heal_and_check(),
        Invariant::I3,
        "durable on 0 of 3",
    );
}

#[test]
fn a_record_in_a_snapshot_allows_a_release() {
    let mut history = HistoryBuilder::for_baker(Baker::tz3(1));
    let message = Message::attestation(5, 1);
    let request = history.request(&message);
    history.grant(&message);
    let signature = history.baker.sign(&message);
    history.produced(1, &message, &signature);
    let record = history.record();
    snapshots(&mut history, record);
    history.released(1, Some(record), &message, &signature);
    history.answered(request, 200, Some(&signature));
    assert_no_violation(&history.heal_and_check());
}

#[test]
fn a_record_must_follow_its_grant_r14() {
    let mut history = HistoryBuilder::for_baker(Baker::tz3(1));
    let blank = history.record();
    released_by(&mut history, blank);
    assert_violation(
        &history.heal_and_check(),
        Invariant::I3,
        "durable on 0 of 3",
    );
}

/// Signs a message once.
fn signed(baker: Baker) -> (HistoryBuilder, Message) {
    let mut history = HistoryBuilder::for_baker(baker);
    let message = Message::attestation(5, 1);
    history.sign(&message);
    (history, message)
}

/// Requests a message again, and releases the recorded signature.
fn replayed_by(history: &mut HistoryBuilder, node: u64, message: &Message) {
    let request = history.request(message);
    let signature = history.baker.sign(message);
    history.released(node, None, message, &signature);
    history.answered(request, 200, Some(&signature));
}

#[test]
fn a_later_leader_may_release_a_recorded_signature() {
    let (mut history, message) = signed(Baker::tz3(1));
    history.elect(2);
    history.grant_again(&message, &[2, 3]);
    replayed_by(&mut history, 2, &message);
    assert_no_violation(&history.heal_and_check());
}

#[test]
fn a_repeated_release_needs_a_majority_again() {
    let (mut history, message) = signed(Baker::tz3(1));
    history.grant_again(&message, &[1]);
    replayed_by(&mut history, 1, &message);
    assert_violation(
        &history.heal_and_check(),
        Invariant::I3,
        "durable on 1 of 3",
    );
}

#[test]
fn a_follower_releases_no_recorded_signature_r20() {
    let (mut history, message) = signed(Baker::tz3(1));
    history.grant_again(&message, &NODES);
    replayed_by(&mut history, 2, &message);
    assert_violation(&history.heal_and_check(), Invariant::I3, "node 2's terms");
}

#[test]
fn only_recorded_signatures_are_released_again_r14() {
    let mut history = HistoryBuilder::for_baker(Baker::tz3(1));
    let message = Message::attestation(5, 1);
    history.request(&message);
    history.grant(&message);
    let signature = history.baker.sign(&message);
    history.produced(1, &message, &signature);
    history.grant_again(&message, &NODES);
    replayed_by(&mut history, 1, &message);
    assert_violation(&history.heal_and_check(), Invariant::I3, "found the record");
}

#[test]
fn a_key_without_records_releases_nothing_again() {
    let (mut history, message) = signed(Baker::tz1(1));
    history.grant_again(&message, &NODES);
    replayed_by(&mut history, 1, &message);
    assert_violation(
        &history.heal_and_check(),
        Invariant::I3,
        "its key records none",
    );
}

#[test]
fn only_consensus_messages_are_recorded() {
    let mut history = HistoryBuilder::for_baker(Baker::tz3(1));
    let mut message = Message::attestation(1, 0);
    message.bytes = vec![0x03, 1, 2, 3];
    let request = history.request(&message);
    let signature = history.baker.sign(&message);
    history.produced(1, &message, &signature);
    history.record();
    history.released(1, None, &message, &signature);
    history.answered(request, 200, Some(&signature));
    assert_violation(
        &history.heal_and_check(),
        Invariant::I3,
        "its key records none",
    );
}
