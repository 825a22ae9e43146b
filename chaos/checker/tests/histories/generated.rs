//! Tests the checker's robustness and speed on generated histories.

use std::time::Instant;

use checker::check;
use checker::history::Line;
use proptest::prelude::*;

use crate::baker::{Baker, Message};
use crate::builder::{HistoryBuilder, assert_no_violation};

fn valid_history(baker: Baker, levels: i32) -> Vec<Line> {
    let mut history = HistoryBuilder::for_baker(baker);
    for level in 1..=levels {
        let other = history.request(&Message::attestation(level, 2));
        history.sign(&Message::attestation(level, 1));
        history.answered(other, 409, None);
        if level % 5 == 0 {
            history.elect(u64::try_from(level % 3).unwrap() + 1);
        }
    }
    history.heal();
    history.lines
}

proptest! {
    #![proptest_config(ProptestConfig {
        cases: 20,
        failure_persistence: None,
        ..ProptestConfig::default()
    })]

    /// The checker must not panic.
    #[test]
    fn any_lines_in_any_order_can_be_checked(
        picks in proptest::collection::vec(any::<proptest::sample::Index>(), 0..120),
    ) {
        let lines = valid_history(Baker::tz3(1), 12);
        let mixed: Vec<Line> = picks.iter().map(|pick| pick.get(&lines).clone()).collect();

        let result = check(&mixed);
        prop_assert!(!result.is_ok());
        for violation in &result.violations {
            prop_assert!(violation.lines.iter().all(|line| *line <= mixed.len()));
        }
    }

    #[test]
    fn signatures_of_different_keys_may_interleave_in_any_order(
        coins in proptest::collection::vec(any::<bool>(), 40),
    ) {
        let keys = [1, 2].map(|seed| Baker::tz1(seed).enrollment(0, Vec::new()));
        let mut history = HistoryBuilder::with_keys(Baker::tz1(1), keys.to_vec());

        let mut levels = [0, 0];
        for coin in coins {
            let key_index = usize::from(coin);
            levels[key_index] += 1;
            history.baker = Baker::tz1(u8::from(coin) + 1);
            history.sign(&Message::attestation(levels[key_index], 1));
        }

        history.baker = Baker::tz1(1);
        assert_no_violation(&history.heal_and_check());
    }
}

/// Compares two sizes instead of setting a time limit, because the machine may be busy.
#[test]
fn the_checker_takes_linear_time() {
    let time = |levels| {
        let lines = valid_history(Baker::tz1(1), levels);
        let started = Instant::now();
        let result = check(&lines);
        let elapsed = started.elapsed();
        assert_no_violation(&result);
        (lines.len(), elapsed)
    };

    let (small_lines, small_time) = time(1_000);
    let (large_lines, large_time) = time(10_000);
    assert!(small_lines > 10_000 && large_lines > 100_000);
    assert!(
        large_time < small_time * 40,
        "{small_lines} lines: {small_time:?}, {large_lines} lines: {large_time:?}"
    );
}
