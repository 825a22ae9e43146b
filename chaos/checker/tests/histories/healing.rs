//! Tests that a run counts as evidence only if it ends with a healed quorum.

use checker::Invariant;
use checker::history::Event;

use crate::baker::Message;
use crate::builder::{FINAL_LEVEL, HistoryBuilder, assert_no_violation, assert_violation};

/// Returns a run in which these nodes are healed.
fn healed(nodes: &[u64]) -> HistoryBuilder {
    let mut history = HistoryBuilder::new();
    history.push(Event::Healed {
        bound_us: 1_000_000,
        nodes: nodes.to_vec(),
    });
    history.sign(&Message::attestation(FINAL_LEVEL, 0));
    history.report_states();
    history
}

#[test]
fn a_quorum_must_be_healed() {
    assert_no_violation(&healed(&[1, 3]).check());

    for nodes in [&[][..], &[2], &[2, 2]] {
        assert_violation(&healed(nodes).check(), Invariant::Evidence, "not a quorum");
    }
}

#[test]
fn a_fault_after_healing_needs_another_healing() {
    for mut history in [healed(&[1, 2, 3]), HistoryBuilder::new()] {
        history.healed();
        history.push(Event::Fault {
            fault: 1,
            name: "kill".to_owned(),
            nodes: vec![1],
            proof: "exit by signal 9".to_owned(),
        });
        history.sign(&Message::attestation(FINAL_LEVEL + 1, 0));
        history.report_states();

        assert_violation(&history.check(), Invariant::Evidence, "not healed again");

        history.healed();
        history.sign(&Message::attestation(FINAL_LEVEL + 2, 0));
        history.report_states();

        assert_no_violation(&history.check());
    }
}
