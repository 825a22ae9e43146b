//! Tests for the look-back: I27, I28, and the refusals during a pause that I14 accepts.

use checker::Invariant;
use checker::history::Event;

use crate::baker::Message;
use crate::builder::{HistoryBuilder, assert_no_violation, assert_violation};

/// Returns a history in which the key skips levels 101 to 149, and another signer attests one of them.
fn outage(attested_elsewhere: i64) -> HistoryBuilder {
    let mut history = HistoryBuilder::new();
    history.sign(&Message::attestation(100, 1));
    history.push(Event::AttestedElsewhere {
        key: history.baker.address.clone(),
        level: attested_elsewhere,
    });
    history
}

fn pause(history: &mut HistoryBuilder, first_level: i64) {
    history.push(Event::Paused {
        key: history.baker.address.clone(),
        first_level,
    });
}

#[test]
fn only_the_last_ten_levels_of_a_gap_stop_a_block_unless_they_are_pending() {
    for (attested, is_violation) in [(139, false), (140, true), (147, true), (148, false)] {
        let mut history = outage(attested);
        history.sign(&Message::block(150));
        let result = history.heal_and_check();
        assert_eq!(result.violates(Invariant::I27), is_violation, "{attested}");
    }
}

#[test]
fn a_gap_counts_until_a_pause_replaces_it() {
    let run = |is_paused| {
        let mut history = outage(145);
        history.sign(&Message::attestation(150, 1));
        if is_paused {
            pause(&mut history, 180);
            let request = history.request(&Message::attestation(179, 1));
            history.answered(request, 409, None);
        }
        history.sign(&Message::attestation(180, 1));
        history.sign(&Message::block(181));
        history.heal_and_check()
    };

    assert_violation(&run(false), Invariant::I27, "attested level 145");
    assert_no_violation(&run(true));
}

#[test]
fn a_pause_explains_no_refusal_outside_its_levels() {
    let mut history = outage(145);
    let request = history.request(&Message::attestation(149, 1));
    history.answered(request, 409, None);
    pause(&mut history, 180);
    assert_violation(&history.heal_and_check(), Invariant::I14, "is refused");
}

#[test]
fn a_leader_without_an_octez_node_is_exempt() {
    let mut history = outage(145);
    history.push(Event::WithoutOctezNode { node: 1 });
    history.sign(&Message::block(150));
    assert_no_violation(&history.heal_and_check());
}

#[test]
fn lost_evidence_justifies_one_pause() {
    for (lost_level, pauses, is_violation) in [(145, 1, false), (145, 2, true), (139, 1, true)] {
        let mut history = outage(101);
        history.sign(&Message::attestation(150, 1));
        history.push(Event::EvidenceLost { level: lost_level });
        for first_level in [180, 210].into_iter().take(pauses) {
            pause(&mut history, first_level);
        }
        let result = history.heal_and_check();
        assert_eq!(result.violates(Invariant::I28), is_violation, "{result:?}");
    }
}

#[test]
fn a_block_is_withheld_only_until_a_node_has_had_time_to_read_the_chain() {
    for (waited_us, is_violation) in [(0, false), (1_000_000, true)] {
        let mut history = outage(101);
        history.push(Event::ChainReadable {
            bound_us: 1_000_000,
        });
        history.wait_us(waited_us);
        let request = history.request(&Message::block(150));
        history.push(Event::Answered {
            request,
            status: 500,
            signature: None,
            text: "this block is withheld because it follows a gap".to_owned(),
        });
        let result = history.heal_and_check();
        assert_eq!(result.violates(Invariant::I28), is_violation, "{result:?}");
    }
}
