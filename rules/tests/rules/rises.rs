//! Tests how far levels may rise.

use rules::command::{Advance, OperatorCommand, Refusal};
use tezos::Kind;

use crate::requests::{Agreed, block, enrollment, granted, level, level_round, message, refused};

#[test]
fn a_level_may_be_a_thousand_above_the_watermark() {
    let mut agreed = Agreed::with(enrollment());
    assert_eq!(
        agreed.ask((5_000_000, 0), 1),
        granted(1),
        "with first level zero any first request is granted"
    );
    let jump = |to, limit| {
        refused(Refusal::TooFarAhead {
            requested: level_round(to, 0),
            watermark: level(5_000_000),
            limit,
        })
    };
    assert_eq!(agreed.ask((5_001_001, 0), 2), jump(5_001_001, 1000));
    agreed.now += 2_000;
    assert_eq!(agreed.ask((5_003_001, 0), 2), jump(5_003_001, 3000));
    assert_eq!(agreed.ask((5_003_000, 0), 2), granted(2));
}

#[test]
fn a_thousand_requests_rise_no_further_than_one() {
    let mut agreed = Agreed::with(enrollment());
    let mut highest = 5_000_000;
    agreed.ask((highest, 0), 1);
    for request in 1..=1000 {
        // The leader changes, and the clock of one leader is behind.
        agreed.now = agreed.now + 6 - 5 * (request % 2) * 2;
        if agreed.ask((highest + 1000, 0), 1) == granted(1) {
            highest += 1000;
        }
    }
    assert!(highest <= 5_000_000 + 1000 + 1000, "{highest}");
}

/// In 5d0fd31, each request may rise by the whole limit. After the upgrade, nodes still apply such entries,
/// and all must get the same result.
#[test]
fn a_converted_state_keeps_its_earlier_limit_r34() {
    let mut agreed = Agreed::with(enrollment());
    agreed.state.format = 0;
    agreed.ask((100, 0), 1);
    for level in [1100, 2100, 3100, 4100] {
        assert_eq!(agreed.ask((level, 0), 1), granted(1), "level {level}");
        assert_ne!(
            agreed.ask((level + 1001, 0), 1),
            granted(1),
            "level {level}"
        );
    }
    agreed.command(OperatorCommand::Format { format: 1 });
    assert_eq!(agreed.ask((5100, 0), 1), granted(1));
    assert_ne!(agreed.ask((6100, 0), 1), granted(1));
}

#[test]
fn a_key_that_was_idle_for_weeks_catches_up_in_steps() {
    let mut agreed = Agreed::with(enrollment());
    agreed.ask((100, 0), 1);
    agreed.now += 3 * 7 * 24 * 3600;
    for level in [101, 1_500, 100_000, 302_500] {
        assert_eq!(agreed.ask((level, 0), 1), granted(1), "level {level}");
        assert_eq!(agreed.ask((level, 1), 1), granted(1), "level {level}");
    }
}

#[test]
fn a_key_that_follows_its_chain_saves_no_levels() {
    let mut agreed = Agreed::with(enrollment());
    for level in 100..10_100 {
        agreed.now += 6;
        assert_eq!(agreed.ask((level, 0), 1), granted(1), "level {level}");
    }
    let jump = Refusal::TooFarAhead {
        requested: level_round(11_100, 0),
        watermark: level(10_099),
        limit: 1000,
    };
    assert_eq!(agreed.ask((11_100, 0), 1), refused(jump.clone()));
    let first_vote = Advance {
        kind: Kind::Attestation,
        ..block(level_round(11_100, 0), message(1))
    };
    assert_eq!(
        agreed.advance(first_vote),
        refused(jump),
        "a kind that was idle"
    );
}

#[test]
fn a_clock_that_goes_back_allows_nothing_r16() {
    let mut agreed = Agreed::with(enrollment());
    agreed.ask((100, 0), 1);
    agreed.now = 0;
    let limit = 1000;
    let jump = Refusal::TooFarAhead {
        requested: level_round(1_101, 0),
        watermark: level(100),
        limit,
    };
    assert_eq!(agreed.ask((1_101, 0), 2), refused(jump));
    assert_eq!(agreed.ask((1_100, 0), 2), granted(2));
    agreed.now = u64::MAX;
    let below = Refusal::BelowWatermark {
        requested: level_round(99, 0),
        watermark: level_round(1_100, 0),
    };
    assert_eq!(agreed.ask((99, 0), 3), refused(below));
}

#[test]
fn a_corrected_clock_stops_no_baker_r16() {
    let mut agreed = Agreed::with(enrollment());
    agreed.ask((100, 0), 1);
    agreed.now += 365 * 24 * 3600;
    for level in 101..200 {
        agreed.now += 6;
        assert_eq!(agreed.ask((level, 0), 1), granted(1), "level {level}");
    }
    agreed.now -= 365 * 24 * 3600;
    for level in 200..2_000 {
        agreed.now += 6;
        assert_eq!(agreed.ask((level, 0), 1), granted(1), "level {level}");
    }
}

#[test]
fn clock_skew_of_up_to_ten_seconds_does_not_reset_the_limit_r16() {
    let mut agreed = Agreed::with(enrollment());
    agreed.ask((100, 0), 1);
    assert_eq!(agreed.ask((1_100, 0), 1), granted(1));

    agreed.now -= 10;
    let exhausted = Refusal::TooFarAhead {
        requested: level_round(1_101, 0),
        watermark: level(1_100),
        limit: 0,
    };
    assert_eq!(agreed.ask((1_101, 0), 1), refused(exhausted));

    agreed.now -= 1;
    assert_eq!(
        agreed.ask((1_101, 0), 1),
        granted(1),
        "a larger step counts as a clock correction"
    );
}
