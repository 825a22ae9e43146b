//! Random histories.

use std::time::Instant;

use checker::check;
use checker::history::Line;
use proptest::prelude::*;

use crate::baker::{Baker, Message};
use crate::builder::{HistoryBuilder, assert_no_violation};

fn run(baker: Baker, level_rounds: i32) -> Vec<Line> {
    let mut history = HistoryBuilder::for_baker(baker);
    for level in 1..=level_rounds {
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
    #![proptest_config(ProptestConfig { cases: 20, failure_persistence: None, ..ProptestConfig::default() })]

    /// The checker must not panic.
    #[test]
    fn any_lines_in_any_order_can_be_checked(
        command in proptest::collection::vec(any::<proptest::sample::Index>(), 0..120),
    ) {
        let lines = run(Baker::tz3(1), 12);
        let mixed: Vec<Line> = command.iter().map(|at| at.get(&lines).clone()).collect();
        let result = check(&mixed);
        prop_assert!(!result.is_ok());
        let signed = result.violations.iter().flat_map(|found| &found.lines);
        prop_assert!(signed.into_iter().all(|line| *line <= mixed.len()));
    }

    /// Two histories with different keys are valid, however they are mixed.
    #[test]
    fn histories_of_different_keys_may_be_mixed(coins in proptest::collection::vec(any::<bool>(), 40)) {
        let mut history = HistoryBuilder::with_keys(
            Baker::tz1(1),
            [Baker::tz1(1), Baker::tz1(2)].iter().map(|baker| baker.enrollment(0, Vec::new())).collect(),
        );
        let mut levels = [0, 0];
        for coin in coins {
            let which = usize::from(coin);
            levels[which] += 1;
            history.baker = Baker::tz1(u8::try_from(which).unwrap() + 1);
            history.sign(&Message::attestation(levels[which], 1));
        }
        history.baker = Baker::tz1(1);
        assert_no_violation(&history.heal_and_check());
    }
}

/// 126,000 lines with 10,000 signatures took 1.3 s, mostly to verify the signatures. The test
/// compares two sizes, because the machine may be busy.
#[test]
fn the_checker_takes_linear_time() {
    let time = |level_rounds| {
        let lines = run(Baker::tz1(1), level_rounds);
        let began = Instant::now();
        let result = check(&lines);
        let took = began.elapsed();
        assert_no_violation(&result);
        (lines.len(), took)
    };
    let (few, short) = time(1_000);
    let (many, long) = time(10_000);
    assert!(few > 10_000 && many > 100_000);
    assert!(
        long < short * 40,
        "{few} lines: {short:?}, {many} lines: {long:?}"
    );
}
