//! Tests for what the nodes store and apply: I2, I3, I4 and I12.

use checker::Invariant;
use checker::history::{Event, HighWatermark};

use crate::baker::{Baker, Message};
use crate::builder::{
    FINAL_LEVEL, HistoryBuilder, NODES, assert_no_violation, assert_violation, assert_violation_at,
};

#[test]
fn a_lower_watermark_is_a_violation_r2() {
    let mut history = HistoryBuilder::new();
    history.sign(&Message::attestation(6, 1));
    let before = history
        .lines
        .iter()
        .rposition(|line| matches!(line.event, Event::Applied { node: 3, .. }));

    let entry = history.next_entry();
    let lower = Message::attestation(5, 1).watermark(&history.baker);
    let lowered_line = history.applied(3, entry, lower);

    let lines = [before.unwrap() + 1, lowered_line];
    let mut result = history.heal_and_check();
    // Keep only the violations that involve the lowered watermark.
    result
        .violations
        .retain(|violation| violation.lines.contains(&lowered_line));
    assert_violation_at(&result, Invariant::I2, "from level 6 round 0", &lines);
}

#[test]
fn a_watermark_must_not_decrease_across_a_restart_r2() {
    let mut history = HistoryBuilder::new();
    history.sign(&Message::attestation(6, 1));
    history.boot(3, 2);
    let entry = history.next_entry();
    history.applied(
        3,
        entry,
        Message::attestation(5, 1).watermark(&history.baker),
    );

    assert_violation(&history.heal_and_check(), Invariant::I2, "node 3");
}

#[test]
fn an_earlier_entry_cannot_set_a_higher_watermark_r2() {
    let mut history = HistoryBuilder::new();
    let earlier = history.next_entry();
    history.sign(&Message::attestation(6, 1));
    history.boot(3, 2);
    let higher = Message::attestation(7, 1);
    history.applied(3, earlier, higher.watermark(&history.baker));

    assert_violation(
        &history.heal_and_check(),
        Invariant::I2,
        "from level 7 round 0",
    );
}

#[test]
fn a_snapshot_with_an_old_watermark_is_a_violation_r2() {
    let mut history = HistoryBuilder::new();
    history.sign(&Message::attestation(5, 1));
    history.sign(&Message::attestation(6, 1));
    let entry = history.next_entry();
    history.applied(
        2,
        entry,
        Message::attestation(5, 1).watermark(&history.baker),
    );

    assert_violation(&history.heal_and_check(), Invariant::I2, "node 2");
}

#[test]
fn a_watermark_may_be_closed_but_not_reopened_or_replaced() {
    let message = Message::attestation(5, 1);
    let violations_after =
        |second: fn(&Message, &Baker) -> HighWatermark,
         third: fn(&Message, &Baker) -> HighWatermark| {
            let mut history = HistoryBuilder::new();
            history.request(&message);
            history.grant(&message);
            for watermark in [second, third] {
                let entry = history.next_entry();
                let watermark = watermark(&message, &history.baker);
                for node in NODES {
                    history.applied(node, entry, watermark.clone());
                }
            }
            history.heal_and_check().violated_invariants()
        };
    let other = |message: &Message, baker: &Baker| {
        let other = Message::attestation(5, 2);

        assert_eq!(other.level, message.level);

        other.watermark(baker)
    };
    assert!(violations_after(Message::watermark, Message::watermark).is_empty());
    assert!(violations_after(Message::watermark, Message::closed).is_empty());
    assert_eq!(
        violations_after(Message::closed, Message::watermark),
        [Invariant::I2]
    );
    assert_eq!(violations_after(Message::watermark, other), [Invariant::I2]);
}

#[test]
fn a_node_may_not_report_less_than_it_applied() {
    let mut history = HistoryBuilder::new();
    history.heal();
    // Nothing was released, so this breaks only one invariant.
    let message = Message::preattestation(5, 1);
    history.request(&message);
    history.grant(&message);
    history.report_states();

    assert_no_violation(&history.check());

    let state_line = history.report_state(2, |watermark| watermark.level == i64::from(FINAL_LEVEL));
    let result = history.check();
    assert_violation(&result, Invariant::I2, "its state has no watermark");
    assert_eq!(result.violations[0].lines.last(), Some(&state_line));
}

#[test]
fn a_release_with_one_durable_copy_is_a_violation_r5() {
    let mut history = HistoryBuilder::new();
    let message = Message::attestation(5, 1);
    let request = history.request(&message);
    let entry = history.next_entry();
    let watermark = message.watermark(&history.baker);
    let signature = history.baker.sign(&message);

    history.durable(1, entry, Some(watermark.clone()));
    history.produced(1, &message, &signature);
    let released = history.released(1, Some(entry), &message, &signature);
    history.answered(request, 200, Some(&signature));

    // The followers store the entry only after the release.
    for node in [2, 3] {
        history.durable(node, entry, Some(watermark.clone()));
    }
    for node in NODES {
        history.applied(node, entry, watermark.clone());
    }

    assert_violation_at(
        &history.heal_and_check(),
        Invariant::I3,
        "durable on 1 of 3 disks",
        &[released],
    );
}

#[test]
fn entries_lost_in_a_power_cut_are_not_durable_r5() {
    let mut history = HistoryBuilder::new();
    let message = Message::attestation(5, 1);
    let request = history.request(&message);
    let entry = history.grant(&message);
    for node in [2, 3] {
        history.push(Event::Truncated {
            node,
            from: entry.index,
        });
    }
    history.complete(request, &message, entry);

    assert_violation(
        &history.heal_and_check(),
        Invariant::I3,
        "durable on 1 of 3",
    );
}

#[test]
fn an_entry_for_another_message_allows_no_release_r5() {
    let mut history = HistoryBuilder::new();
    let message = Message::attestation(5, 1);
    history.sign(&message);
    let other = Message::attestation(6, 1);
    let request = history.request(&other);
    let unrelated_grant = history.grant(&Message::attestation_at(6, 1, 1));
    history.complete(request, &other, unrelated_grant);

    assert_violation(
        &history.heal_and_check(),
        Invariant::I3,
        "durable on 0 of 3",
    );
}

#[test]
fn a_recorded_signature_needs_its_record_r14() {
    let mut history = HistoryBuilder::for_baker(Baker::tz3(1));
    let message = Message::attestation(5, 1);
    let request = history.request(&message);
    let grant = history.grant(&message);
    history.complete(request, &message, grant);

    assert_violation(
        &history.heal_and_check(),
        Invariant::I3,
        "durable on 0 of 3",
    );
}

#[test]
fn after_healing_every_node_knows_all_releases() {
    let mut history = HistoryBuilder::new();
    let message = Message::preattestation(5, 1);
    let request = history.request(&message);
    let entry = history.grant_on(&message, &[1, 2]);
    let released = history.complete(request, &message, entry);
    history.heal();
    let state_line = history.lines.len();

    let result = history.check();
    assert_violation_at(
        &result,
        Invariant::I4,
        "node 3 has no watermark",
        &[released, state_line],
    );
}

#[test]
fn a_healed_node_must_not_have_a_conflicting_watermark() {
    let mut history = HistoryBuilder::new();
    let message = Message::preattestation(5, 1);
    let request = history.request(&message);
    let entry = history.grant_on(&message, &[1, 2]);
    history.complete(request, &message, entry);

    history.healed();
    history.sign(&Message::attestation(FINAL_LEVEL, 0));
    for node in [1, 2] {
        history.report_state(node, |_| true);
    }

    let other = Message::preattestation(5, 2).watermark(&history.baker);
    let fresh = Message::attestation(FINAL_LEVEL, 0).watermark(&history.baker);
    history.push(Event::State {
        node: 3,
        watermarks: vec![other.clone(), fresh.clone()],
    });

    assert_violation(&history.check(), Invariant::I4, "a different message");

    // A closed or a higher watermark is sufficient too.
    for (level, digest) in [(5, ""), (6, &*other.digest)] {
        let watermark = HighWatermark {
            level,
            digest: digest.to_owned(),
            ..other.clone()
        };
        let watermarks = vec![watermark, fresh.clone()];
        history.push(Event::State {
            node: 3,
            watermarks,
        });

        assert_no_violation(&history.check());
    }
}

#[test]
fn an_entry_that_differs_between_disks_is_a_violation() {
    let mut history = HistoryBuilder::new();
    history.sign(&Message::attestation(5, 1));
    let entry = history.next_entry();
    let first = history.durable(
        1,
        entry,
        Some(Message::attestation(6, 1).watermark(&history.baker)),
    );
    let second = history.durable(
        2,
        entry,
        Some(Message::attestation(6, 2).watermark(&history.baker)),
    );

    let text = "has different content on node 2";
    assert_violation_at(
        &history.heal_and_check(),
        Invariant::I12,
        text,
        &[first, second],
    );
}

#[test]
fn an_entry_sets_the_same_watermark_on_all_nodes_r37() {
    let mut history = HistoryBuilder::new();
    let message = Message::attestation(6, 1);
    let other = Message::attestation(6, 2);
    let entry = history.next_entry();
    history.applied(1, entry, message.watermark(&history.baker));
    history.applied(2, entry, message.watermark(&history.baker));
    history.applied(3, entry, other.watermark(&history.baker));

    assert_violation(
        &history.heal_and_check(),
        Invariant::I12,
        "a different high watermark",
    );
}

#[test]
fn two_entries_at_one_index_are_a_violation() {
    let mut history = HistoryBuilder::new();
    let mut entry = history.next_entry();
    let watermark = Message::attestation(6, 1).watermark(&history.baker);
    history.applied(1, entry, watermark.clone());
    entry.term = 9;
    history.applied(2, entry, watermark);

    assert_violation(&history.heal_and_check(), Invariant::I12, "term 9");
}
