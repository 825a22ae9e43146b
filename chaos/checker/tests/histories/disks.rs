//! I2, I3, I4, I12: what the disks and the states hold.

use checker::Invariant;
use checker::history::{Event, HighWatermark};

use crate::baker::{Baker, Message};
use crate::world::{FRESH, NODES, World, accepted, rejected, rejected_at};

#[test]
fn a_lower_watermark_is_a_violation_r2() {
    let mut world = World::new();
    world.sign(&Message::attestation(6, 1));
    let before = world
        .lines
        .iter()
        .rposition(|line| matches!(line.event, Event::Applied { node: 3, .. }));
    let entry = world.next_entry();
    let lower = Message::attestation(5, 1).watermark(&world.baker);
    let fallen = world.applied(3, entry, lower);
    let lines = [before.unwrap() + 1, fallen];
    let mut result = world.end();
    // The final state is what the node applied last.
    result
        .violations
        .retain(|found| found.lines.contains(&fallen));
    rejected_at(&result, Invariant::I2, "from level 6 round 0", &lines);
}

#[test]
fn a_restart_keeps_all_watermarks_r2() {
    let mut world = World::new();
    world.sign(&Message::attestation(6, 1));
    world.say(Event::Boot {
        node: 3,
        counter: 2,
    });
    let entry = world.next_entry();
    world.applied(3, entry, Message::attestation(5, 1).watermark(&world.baker));
    rejected(&world.end(), Invariant::I2, "node 3");
}

#[test]
fn an_earlier_entry_cannot_set_a_higher_watermark_r2() {
    let mut world = World::new();
    let earlier = world.next_entry();
    world.sign(&Message::attestation(6, 1));
    world.say(Event::Boot {
        node: 3,
        counter: 2,
    });
    let higher = Message::attestation(7, 1);
    world.applied(3, earlier, higher.watermark(&world.baker));
    rejected(&world.end(), Invariant::I2, "from level 7 round 0");
}

#[test]
fn a_snapshot_with_an_old_watermark_is_a_violation_r2() {
    let mut world = World::new();
    world.sign(&Message::attestation(5, 1));
    world.sign(&Message::attestation(6, 1));
    let entry = world.next_entry();
    world.applied(2, entry, Message::attestation(5, 1).watermark(&world.baker));
    rejected(&world.end(), Invariant::I2, "node 2");
}

#[test]
fn a_watermark_may_be_closed_but_not_reopened_or_replaced() {
    let message = Message::attestation(5, 1);
    let steps = |second: fn(&Message, &Baker) -> HighWatermark,
                 third: fn(&Message, &Baker) -> HighWatermark| {
        let mut world = World::new();
        world.ask(&message);
        world.grant(&message);
        for watermark in [second, third] {
            let entry = world.next_entry();
            let watermark = watermark(&message, &world.baker);
            for node in NODES {
                world.applied(node, entry, watermark.clone());
            }
        }
        world.end().broken()
    };
    let other = |message: &Message, baker: &Baker| {
        let other = Message::attestation(5, 2);
        assert_eq!(other.level, message.level);
        other.watermark(baker)
    };
    assert!(steps(Message::watermark, Message::watermark).is_empty());
    assert!(steps(Message::watermark, Message::closed).is_empty());
    assert_eq!(steps(Message::closed, Message::watermark), [Invariant::I2]);
    assert_eq!(steps(Message::watermark, other), [Invariant::I2]);
}

#[test]
fn a_node_may_not_report_less_than_it_applied() {
    let mut world = World::new();
    world.heal();
    // Nothing was released, so this breaks only one invariant.
    let message = Message::preattestation(5, 1);
    world.ask(&message);
    world.grant(&message);
    world.states();
    accepted(&world.result());
    let reply = world.state(2, |watermark| watermark.level == i64::from(FRESH));
    let result = world.result();
    rejected(&result, Invariant::I2, "its state has no watermark");
    assert_eq!(result.violations[0].lines.last(), Some(&reply));
}

#[test]
fn a_release_with_one_durable_copy_is_a_violation_r5() {
    let mut world = World::new();
    let message = Message::attestation(5, 1);
    let request = world.ask(&message);
    let entry = world.next_entry();
    let watermark = message.watermark(&world.baker);
    let signature = world.baker.sign(&message);
    world.durable(1, entry, Some(watermark.clone()));
    world.made(1, &message, &signature);
    let released = world.released(1, Some(entry), &message, &signature);
    world.answered(request, 200, Some(&signature));
    for node in [2, 3] {
        world.durable(node, entry, Some(watermark.clone()));
    }
    for node in NODES {
        world.applied(node, entry, watermark.clone());
    }
    rejected_at(
        &world.end(),
        Invariant::I3,
        "durable on 1 of 3 disks",
        &[released],
    );
}

#[test]
fn entries_lost_in_a_power_cut_are_not_durable_r5() {
    let mut world = World::new();
    let message = Message::attestation(5, 1);
    let request = world.ask(&message);
    let entry = world.grant(&message);
    for node in [2, 3] {
        world.say(Event::Truncated {
            node,
            from: entry.index,
        });
    }
    let signature = world.baker.sign(&message);
    world.made(1, &message, &signature);
    world.released(1, Some(entry), &message, &signature);
    world.answered(request, 200, Some(&signature));
    rejected(&world.end(), Invariant::I3, "durable on 1 of 3");
}

#[test]
fn an_entry_for_another_message_allows_no_release_r5() {
    let mut world = World::new();
    let message = Message::attestation(5, 1);
    world.sign(&message);
    let other = Message::attestation(6, 1);
    let request = world.ask(&other);
    let of_another = world.grant(&Message::attestation_at(6, 1, 1));
    let signature = world.baker.sign(&other);
    world.made(1, &other, &signature);
    world.released(1, Some(of_another), &other, &signature);
    world.answered(request, 200, Some(&signature));
    rejected(&world.end(), Invariant::I3, "durable on 0 of 3");
}

#[test]
fn a_recorded_signature_needs_its_record_r14() {
    let mut world = World::of(Baker::tz3(1));
    let message = Message::attestation(5, 1);
    let request = world.ask(&message);
    let advance = world.grant(&message);
    let signature = world.baker.sign(&message);
    world.made(1, &message, &signature);
    world.released(1, Some(advance), &message, &signature);
    world.answered(request, 200, Some(&signature));
    rejected(&world.end(), Invariant::I3, "durable on 0 of 3");
}

#[test]
fn after_healing_every_node_knows_all_releases() {
    let mut world = World::new();
    let message = Message::preattestation(5, 1);
    let request = world.ask(&message);
    let entry = world.grant_on(&message, &[1, 2]);
    let signature = world.baker.sign(&message);
    world.made(1, &message, &signature);
    let released = world.released(1, Some(entry), &message, &signature);
    world.answered(request, 200, Some(&signature));
    world.heal();
    let reply = world.lines.len();
    let result = world.result();
    rejected_at(
        &result,
        Invariant::I4,
        "node 3 has no watermark",
        &[released, reply],
    );
}

#[test]
fn after_healing_no_node_has_another_message() {
    let mut world = World::new();
    let message = Message::preattestation(5, 1);
    let request = world.ask(&message);
    let entry = world.grant_on(&message, &[1, 2]);
    let signature = world.baker.sign(&message);
    world.made(1, &message, &signature);
    world.released(1, Some(entry), &message, &signature);
    world.answered(request, 200, Some(&signature));
    world.healed();
    world.sign(&Message::attestation(FRESH, 0));
    for node in [1, 2] {
        world.state(node, |_| true);
    }
    let other = Message::preattestation(5, 2).watermark(&world.baker);
    let fresh = Message::attestation(FRESH, 0).watermark(&world.baker);
    world.say(Event::State {
        node: 3,
        watermarks: vec![other.clone(), fresh.clone()],
    });
    rejected(&world.result(), Invariant::I4, "another message");

    // A closed or a higher watermark is sufficient too.
    for (level, digest) in [(5, ""), (6, &*other.digest)] {
        let (digest, watermark) = (digest.to_owned(), other.clone());
        let watermark = HighWatermark {
            level,
            digest,
            ..watermark
        };
        let watermarks = vec![watermark, fresh.clone()];
        world.say(Event::State {
            node: 3,
            watermarks,
        });
        accepted(&world.result());
    }
}

#[test]
fn two_contents_of_one_log_entry_are_a_violation() {
    let mut world = World::new();
    world.sign(&Message::attestation(5, 1));
    let entry = world.next_entry();
    let first = world.durable(
        1,
        entry,
        Some(Message::attestation(6, 1).watermark(&world.baker)),
    );
    let second = world.durable(
        2,
        entry,
        Some(Message::attestation(6, 2).watermark(&world.baker)),
    );
    let text = "has another content on node 2";
    rejected_at(&world.end(), Invariant::I12, text, &[first, second]);
}

#[test]
fn an_entry_sets_the_same_watermark_on_all_nodes_r37() {
    let mut world = World::new();
    let (one, other) = (Message::attestation(6, 1), Message::attestation(6, 2));
    let entry = world.next_entry();
    world.applied(1, entry, one.watermark(&world.baker));
    world.applied(2, entry, one.watermark(&world.baker));
    world.applied(3, entry, other.watermark(&world.baker));
    rejected(&world.end(), Invariant::I12, "another high watermark");
}

#[test]
fn two_entries_at_one_index_are_a_violation() {
    let mut world = World::new();
    let mut entry = world.next_entry();
    let watermark = Message::attestation(6, 1).watermark(&world.baker);
    world.applied(1, entry, watermark.clone());
    entry.term = 9;
    world.applied(2, entry, watermark);
    rejected(&world.end(), Invariant::I12, "term 9");
}
