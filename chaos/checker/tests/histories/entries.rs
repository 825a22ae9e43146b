//! Tests for I3: which log entries can authorize a release or a replay.

use checker::Invariant;
use checker::history::{Entry, Event};

use crate::baker::{Baker, Message};
use crate::builder::{HistoryBuilder, NODES, assert_no_violation, assert_violation};

/// Stores a snapshot on every disk.
fn store_snapshots(history: &mut HistoryBuilder, upto: Entry) {
    for node in NODES {
        history.push(Event::SnapshotDurable { node, upto });
    }
}

/// Signs a properly granted message, but cites `entry` as the authorization for its release.
fn release_citing(history: &mut HistoryBuilder, entry: Entry) {
    let message = Message::attestation(9, 1);
    let request = history.request(&message);
    history.grant(&message);
    history.complete(request, &message, entry);
}

#[test]
fn an_entry_in_a_snapshot_allows_only_its_own_release() {
    let mut history = HistoryBuilder::new();
    history.request(&Message::attestation(5, 1));
    let old = history.grant(&Message::attestation(5, 1));
    store_snapshots(&mut history, old);
    release_citing(&mut history, old);

    assert_violation(
        &history.heal_and_check(),
        Invariant::I3,
        "durable on 0 of 3",
    );
}

#[test]
fn an_entry_that_was_never_stored_authorizes_no_release() {
    let mut history = HistoryBuilder::new();
    let unseen = history.next_entry();
    history.request(&Message::attestation(5, 1));
    let upto = history.grant(&Message::attestation(5, 1));
    store_snapshots(&mut history, upto);
    release_citing(&mut history, unseen);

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
    store_snapshots(&mut history, record);
    history.released(1, Some(record), &message, &signature);
    history.answered(request, 200, Some(&signature));

    assert_no_violation(&history.heal_and_check());
}

#[test]
fn a_record_must_follow_its_grant_r14() {
    let mut history = HistoryBuilder::for_baker(Baker::tz3(1));
    let early_record = history.record();
    release_citing(&mut history, early_record);

    assert_violation(
        &history.heal_and_check(),
        Invariant::I3,
        "durable on 0 of 3",
    );
}

/// Returns a history in which one message has been signed, along with that message.
fn history_with_signature(baker: Baker) -> (HistoryBuilder, Message) {
    let mut history = HistoryBuilder::for_baker(baker);
    let message = Message::attestation(5, 1);
    history.sign(&message);
    (history, message)
}

/// Requests a message again, and releases the recorded signature.
fn replay_on(history: &mut HistoryBuilder, node: u64, message: &Message) {
    let request = history.request(message);
    let signature = history.baker.sign(message);
    history.released(node, None, message, &signature);
    history.answered(request, 200, Some(&signature));
}

#[test]
fn a_later_leader_may_release_a_recorded_signature() {
    let (mut history, message) = history_with_signature(Baker::tz3(1));
    history.elect(2);
    history.grant_again(&message, &[2, 3]);
    replay_on(&mut history, 2, &message);

    assert_no_violation(&history.heal_and_check());
}

#[test]
fn a_replay_needs_its_own_quorum() {
    let (mut history, message) = history_with_signature(Baker::tz3(1));
    history.grant_again(&message, &[1]);
    replay_on(&mut history, 1, &message);

    assert_violation(
        &history.heal_and_check(),
        Invariant::I3,
        "durable on 1 of 3",
    );
}

#[test]
fn a_follower_releases_no_recorded_signature_r20() {
    let (mut history, message) = history_with_signature(Baker::tz3(1));
    history.grant_again(&message, &NODES);
    replay_on(&mut history, 2, &message);

    assert_violation(
        &history.heal_and_check(),
        Invariant::I3,
        "a term that node 2 led",
    );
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
    replay_on(&mut history, 1, &message);

    assert_violation(
        &history.heal_and_check(),
        Invariant::I3,
        "a grant after the record",
    );
}

#[test]
fn a_deterministic_signature_cannot_be_replayed() {
    let (mut history, message) = history_with_signature(Baker::tz1(1));
    history.grant_again(&message, &NODES);
    replay_on(&mut history, 1, &message);

    assert_violation(&history.heal_and_check(), Invariant::I3, "never recorded");
}

#[test]
fn only_consensus_messages_are_recorded() {
    let mut history = HistoryBuilder::for_baker(Baker::tz3(1));
    let message = Message::operation();
    let request = history.request(&message);
    let signature = history.baker.sign(&message);
    history.produced(1, &message, &signature);
    history.record();
    history.released(1, None, &message, &signature);
    history.answered(request, 200, Some(&signature));

    assert_violation(&history.heal_and_check(), Invariant::I3, "never recorded");
}
