//! Tests the first level that may be signed, and how it may change.

use rules::command::{ApplyOutcome, Edit, Enrollment, Refusal};
use rules::state::{Chains, Policy};
use tezos::{ChainId, Kind};

use crate::requests::{
    Agreed, CHAIN, MOST, OTHER_CHAIN, closed, enrollment, granted, level, level_round, listed,
    refused,
};

fn chains(first_levels: &[(ChainId, u32)]) -> Edit {
    Edit {
        chains: Some(listed(first_levels)),
        ..Edit::default()
    }
}

fn with_first_level(first_level: u32) -> Agreed {
    Agreed::with(Enrollment {
        policy: Policy {
            chains: listed(&[(CHAIN, first_level)]),
            ..enrollment().policy
        },
        ..enrollment()
    })
}

#[test]
fn a_key_signs_from_its_first_level_on() {
    let mut agreed = with_first_level(100);
    let below = Refusal::BelowFirstLevel {
        requested: level_round(99, MOST),
        first_level: level(100),
    };
    assert_eq!(agreed.ask((99, MOST), 1), refused(below));
    assert_eq!(agreed.ask((100, 0), 1), granted(1));
}

#[test]
fn a_first_level_limits_how_far_the_next_one_may_be() {
    let mut agreed = with_first_level(100);
    let jump = |limit| Refusal::TooFarAhead {
        requested: level_round(1_101, 0),
        watermark: level(100),
        limit,
    };
    assert_eq!(agreed.ask((1_101, 0), 1), refused(jump(1000)));
    assert_eq!(agreed.ask((1_100, 0), 1), granted(1));
}

#[test]
fn a_signature_below_a_raised_first_level_is_not_recorded() {
    let mut agreed = with_first_level(0);
    agreed.ask((10, 0), 1);
    agreed.edit(chains(&[(CHAIN, 20)]));
    let below = Refusal::BelowFirstLevel {
        requested: level_round(10, 0),
        first_level: level(20),
    };
    assert_eq!(agreed.record((10, 0), 1, 7), refused(below));
}

#[test]
fn a_first_level_stays_above_the_watermarks() {
    let mut agreed = with_first_level(100);
    assert_eq!(
        agreed.edit(chains(&[(CHAIN, 50)])),
        ApplyOutcome::Applied { generation: 2 }
    );
    assert_eq!(agreed.ask((60, 0), 1), granted(1));
    agreed.edit(chains(&[(CHAIN, 200)]));
    for first_level in [60, 10, 0] {
        let at_mark = Refusal::FirstLevelTooLow {
            chain: CHAIN,
            first_level: level(first_level),
            watermark: level_round(60, 0),
        };
        assert_eq!(
            agreed.edit(chains(&[(CHAIN, first_level)])),
            refused(at_mark)
        );
    }
    assert_eq!(
        agreed.edit(chains(&[(CHAIN, 61)])),
        ApplyOutcome::Applied { generation: 4 }
    );
}

#[test]
fn enrolling_again_uses_the_higher_first_level() {
    let any = |first_level| Chains::Any {
        first_level: level(first_level),
    };
    let one = |first_level| listed(&[(CHAIN, first_level)]);
    for (first, second) in [
        (one(100), one(5)),
        (one(5), one(100)),
        (any(100), one(5)),
        (one(100), any(5)),
        (any(100), any(5)),
        (any(5), any(100)),
    ] {
        let enrolled = |chains: &Chains| Enrollment {
            policy: Policy {
                chains: chains.clone(),
                ..enrollment().policy
            },
            ..enrollment()
        };
        let mut agreed = Agreed::with(enrolled(&first));
        agreed.disable();
        agreed.enroll_again(enrolled(&second));
        let below = Refusal::BelowFirstLevel {
            requested: level_round(99, 0),
            first_level: level(100),
        };
        assert_eq!(
            agreed.ask((99, 0), 1),
            refused(below),
            "{first:?} then {second:?}"
        );
        assert_eq!(
            agreed.ask((100, 0), 1),
            granted(1),
            "{first:?} then {second:?}"
        );
    }
}

#[test]
fn removing_and_adding_a_chain_opens_nothing() {
    let mut agreed = with_first_level(100);
    agreed.edit(chains(&[(OTHER_CHAIN, 0)]));
    for kind in Kind::ALL {
        assert_eq!(
            agreed.watermark(*kind),
            Some(&closed(level_round(99, MOST), agreed.now)),
            "{kind}"
        );
    }
    agreed.edit(chains(&[(CHAIN, 0)]));
    let watermark = level_round(99, MOST);
    let below = Refusal::BelowWatermark {
        requested: level_round(99, 0),
        watermark,
    };
    assert_eq!(agreed.ask((99, 0), 1), refused(below));
    assert_eq!(agreed.ask((100, 0), 1), granted(1));
}

#[test]
fn the_highest_level_can_be_the_first_level_r35() {
    let mut agreed = with_first_level(MOST);
    assert_eq!(agreed.ask((MOST, 0), 1), granted(1));
}

#[test]
fn a_first_level_below_the_watermark_can_be_kept_or_raised() {
    let mut agreed = with_first_level(100);
    agreed.ask((200, 0), 1);
    assert_eq!(
        agreed.edit(chains(&[(CHAIN, 100), (OTHER_CHAIN, 1)])),
        ApplyOutcome::Applied { generation: 2 }
    );
    assert_eq!(
        agreed.edit(chains(&[(CHAIN, 150)])),
        ApplyOutcome::Applied { generation: 3 }
    );
}

#[test]
fn only_a_change_of_chains_restarts_the_limit_above_the_first_level() {
    let mut agreed = with_first_level(100);
    agreed.now += 500;
    for (first_level, limit) in [(100, 1_500), (200, 1_000)] {
        agreed.edit(chains(&[(CHAIN, first_level)]));
        let too_far = Refusal::TooFarAhead {
            requested: level_round(9_000, 0),
            watermark: level(first_level),
            limit,
        };
        assert_eq!(agreed.ask((9_000, 0), 1), refused(too_far));
    }
}

#[test]
fn only_a_listed_chain_at_level_zero_lacks_a_first_level() {
    assert_eq!(
        listed(&[(CHAIN, 1), (OTHER_CHAIN, 0)]).without_first_level(),
        Some(OTHER_CHAIN)
    );
    assert_eq!(listed(&[(CHAIN, 1)]).without_first_level(), None);
    assert_eq!(
        Chains::Any {
            first_level: level(0)
        }
        .without_first_level(),
        None
    );
}
