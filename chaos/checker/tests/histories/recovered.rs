//! Tests for histories in which a new cluster recovers the key of a lost one.

use checker::Invariant;

use crate::baker::Message;
use crate::builder::{HistoryBuilder, assert_no_violation, assert_violation};

#[test]
fn a_new_cluster_has_its_own_log() {
    let mut history = HistoryBuilder::new();
    history.sign(&Message::attestation(5, 1));
    history.recover();
    history.sign(&Message::attestation(6, 1));

    assert_no_violation(&history.heal_and_check());
}

#[test]
fn double_signing_is_detected_across_a_recovery() {
    let mut history = HistoryBuilder::new();
    history.sign(&Message::attestation(5, 1));
    history.recover();
    history.sign(&Message::attestation(5, 2));

    assert_violation(
        &history.heal_and_check(),
        Invariant::I1,
        "two messages are signed",
    );
}
