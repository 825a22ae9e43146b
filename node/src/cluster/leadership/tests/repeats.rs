//! Tests how a repeated transfer backs off.

use super::*;

#[test]
fn a_transfer_that_repeats_every_other_level_backs_off() {
    let start = Instant::now();
    let at = |second| start.checked_add(Duration::from_secs(second)).unwrap();
    let decision = Decision {
        to: NodeId(2),
        reason: Slow,
    };
    let mut backoff = Backoff::default();
    for second in [0, 12, 24, 36] {
        backoff.record(decision, at(second), &Times::default());
    }
    assert_eq!(backoff.blocked(at(48)), [decision].into());
}

#[test]
fn backoff_does_not_keep_a_hung_leader_in_place() {
    let stalled = healthy()
        .fsync(1, 1_500)
        .backing_off(2, Stalled)
        .draining(3);
    let hung = Situation {
        apply_delay: Duration::from_secs(3),
        ..stalled.clone()
    };
    check(&[
        ("delivering", stalled, STAY),
        ("hung", hung, to(2, Stalled)),
    ]);
}

#[test]
fn a_hung_leader_tries_another_successor_before_repeating_a_transfer() {
    let hung = Situation {
        apply_delay: Duration::from_secs(3),
        ..healthy().backing_off(2, Stalled)
    };
    check(&[("hung", hung, to(3, Stalled))]);
}

#[test]
fn a_repeated_transfer_waits_twice_as_long_until_one_lasts() {
    let start = Instant::now();
    let at = |second| start.checked_add(Duration::from_secs(second)).unwrap();
    let decision = Decision {
        to: NodeId(2),
        reason: Healthier,
    };
    let mut backoff = Backoff::default();
    for (transferred, still_blocked, free) in
        [(0, 9, 10), (10, 29, 30), (30, 69, 70), (500, 509, 510)]
    {
        backoff.record(decision, at(transferred), &Times::default());
        assert_eq!(backoff.blocked(at(still_blocked)), [decision].into());
        assert_eq!(backoff.blocked(at(free)), [].into());
    }
}
