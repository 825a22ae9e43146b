//! Tests the limit on how fast a key's level can rise.

use rules::command::{Advance, OperatorCommand, Refusal};
use tezos::Kind;

use crate::requests::{Cluster, block, enrollment, granted, level, level_round, message, refused};

#[test]
fn a_level_may_be_a_thousand_above_the_watermark() {
    let mut cluster = Cluster::with_key(enrollment());
    assert_eq!(
        cluster.request_block((5_000_000, 0), 1),
        granted(1),
        "with first level zero any first request is granted"
    );

    let too_far = |requested, limit| {
        refused(Refusal::TooFarAhead {
            requested: level_round(requested, 0),
            watermark: level(5_000_000),
            limit,
        })
    };
    assert_eq!(
        cluster.request_block((5_001_001, 0), 2),
        too_far(5_001_001, 1000)
    );

    cluster.now += 2_000;
    assert_eq!(
        cluster.request_block((5_003_001, 0), 2),
        too_far(5_003_001, 3000)
    );
    assert_eq!(cluster.request_block((5_003_000, 0), 2), granted(2));
}

#[test]
fn repeated_requests_share_one_rate_limit() {
    let mut cluster = Cluster::with_key(enrollment());
    let mut highest = 5_000_000;
    cluster.request_block((highest, 0), 1);
    for request in 1..=1000 {
        // Leadership alternates between two nodes whose clocks disagree.
        if request % 2 == 0 {
            cluster.now += 6;
        } else {
            cluster.now -= 4;
        }
        if cluster.request_block((highest + 1000, 0), 1) == granted(1) {
            highest += 1000;
        }
    }
    assert!(highest <= 5_000_000 + 1000 + 1000, "{highest}");
}

/// Build 5d0fd31 gave every request the full allowance. Upgraded nodes still replay its entries,
/// and must reach the same result as it did.
#[test]
fn a_converted_state_keeps_its_earlier_limit_r34() {
    let mut cluster = Cluster::with_key(enrollment());
    cluster.state.format = 0;
    cluster.request_block((100, 0), 1);
    for level in [1100, 2100, 3100, 4100] {
        assert_eq!(
            cluster.request_block((level, 0), 1),
            granted(1),
            "level {level}"
        );
        assert_ne!(
            cluster.request_block((level + 1001, 0), 1),
            granted(1),
            "level {level}"
        );
    }

    cluster.command(OperatorCommand::Format { format: 1 });
    assert_eq!(cluster.request_block((5100, 0), 1), granted(1));
    assert_ne!(cluster.request_block((6100, 0), 1), granted(1));
}

#[test]
fn a_key_that_was_idle_for_weeks_catches_up_in_steps() {
    let mut cluster = Cluster::with_key(enrollment());
    cluster.request_block((100, 0), 1);
    cluster.now += 3 * 7 * 24 * 3600;
    for level in [101, 1_500, 100_000, 302_500] {
        assert_eq!(
            cluster.request_block((level, 0), 1),
            granted(1),
            "level {level}"
        );
        assert_eq!(
            cluster.request_block((level, 1), 1),
            granted(1),
            "level {level}"
        );
    }
}

#[test]
fn a_key_that_follows_its_chain_accumulates_no_allowance() {
    let mut cluster = Cluster::with_key(enrollment());
    for level in 100..10_100 {
        cluster.now += 6;
        assert_eq!(
            cluster.request_block((level, 0), 1),
            granted(1),
            "level {level}"
        );
    }

    let too_far = Refusal::TooFarAhead {
        requested: level_round(11_100, 0),
        watermark: level(10_099),
        limit: 1000,
    };
    assert_eq!(
        cluster.request_block((11_100, 0), 1),
        refused(too_far.clone())
    );

    let first_vote = Advance {
        kind: Kind::Attestation,
        ..block(level_round(11_100, 0), message(1))
    };
    assert_eq!(
        cluster.advance(first_vote),
        refused(too_far),
        "a kind that was idle"
    );
}

#[test]
fn clock_jumps_do_not_bypass_the_watermark_r16() {
    let mut cluster = Cluster::with_key(enrollment());
    cluster.request_block((100, 0), 1);

    cluster.now = 0;
    let limit = 1000;
    let too_far = Refusal::TooFarAhead {
        requested: level_round(1_101, 0),
        watermark: level(100),
        limit,
    };
    assert_eq!(cluster.request_block((1_101, 0), 2), refused(too_far));
    assert_eq!(cluster.request_block((1_100, 0), 2), granted(2));

    cluster.now = u64::MAX;
    let below = Refusal::BelowWatermark {
        requested: level_round(99, 0),
        watermark: level_round(1_100, 0),
    };
    assert_eq!(cluster.request_block((99, 0), 3), refused(below));
}

#[test]
fn a_clock_correction_does_not_interrupt_signing_r16() {
    let mut cluster = Cluster::with_key(enrollment());
    cluster.request_block((100, 0), 1);

    cluster.now += 365 * 24 * 3600;
    for level in 101..200 {
        cluster.now += 6;
        assert_eq!(
            cluster.request_block((level, 0), 1),
            granted(1),
            "level {level}"
        );
    }

    cluster.now -= 365 * 24 * 3600;
    for level in 200..2_000 {
        cluster.now += 6;
        assert_eq!(
            cluster.request_block((level, 0), 1),
            granted(1),
            "level {level}"
        );
    }
}

#[test]
fn clock_skew_of_up_to_ten_seconds_does_not_reset_the_limit_r16() {
    let mut cluster = Cluster::with_key(enrollment());
    cluster.request_block((100, 0), 1);
    assert_eq!(cluster.request_block((1_100, 0), 1), granted(1));

    cluster.now -= 10;
    let exhausted = Refusal::TooFarAhead {
        requested: level_round(1_101, 0),
        watermark: level(1_100),
        limit: 0,
    };
    assert_eq!(cluster.request_block((1_101, 0), 1), refused(exhausted));

    cluster.now -= 1;
    assert_eq!(
        cluster.request_block((1_101, 0), 1),
        granted(1),
        "a larger step counts as a clock correction"
    );
}
