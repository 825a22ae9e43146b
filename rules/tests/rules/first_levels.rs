//! Tests a key's first level, the lowest level at which it can sign, and how operators can change
//! it.

use rules::command::{ApplyOutcome, Edit, Refusal};
use rules::state::Chains;
use tezos::{ChainId, Kind};

use crate::requests::{
    CHAIN, Cluster, I32_MAX, OTHER_CHAIN, closed, enrollment_with, granted, level, level_round,
    listed, refused,
};

fn set_chains(first_levels: &[(ChainId, u32)]) -> Edit {
    Edit {
        chains: Some(listed(first_levels)),
        ..Edit::default()
    }
}

fn with_first_level(first_level: u32) -> Cluster {
    Cluster::with_key(enrollment_with(|policy| {
        policy.chains = listed(&[(CHAIN, first_level)])
    }))
}

#[test]
fn a_key_signs_from_its_first_level_on() {
    let mut cluster = with_first_level(100);
    let below = Refusal::BelowFirstLevel {
        requested: level_round(99, I32_MAX),
        first_level: level(100),
    };
    assert_eq!(cluster.request_block((99, I32_MAX), 1), refused(below));
    assert_eq!(cluster.request_block((100, 0), 1), granted(1));
}

#[test]
fn the_rate_limit_starts_at_the_first_level() {
    let mut cluster = with_first_level(100);
    let too_far = |limit| Refusal::TooFarAhead {
        requested: level_round(1_101, 0),
        watermark: level(100),
        limit,
    };
    assert_eq!(cluster.request_block((1_101, 0), 1), refused(too_far(1000)));
    assert_eq!(cluster.request_block((1_100, 0), 1), granted(1));
}

#[test]
fn a_signature_below_a_raised_first_level_is_not_recorded() {
    let mut cluster = with_first_level(0);
    cluster.request_block((10, 0), 1);
    cluster.edit(set_chains(&[(CHAIN, 20)]));
    let below = Refusal::BelowFirstLevel {
        requested: level_round(10, 0),
        first_level: level(20),
    };
    assert_eq!(cluster.record((10, 0), 1, 7), refused(below));
}

#[test]
fn a_first_level_cannot_be_lowered_to_a_watermark() {
    let mut cluster = with_first_level(100);
    assert_eq!(
        cluster.edit(set_chains(&[(CHAIN, 50)])),
        ApplyOutcome::Applied { generation: 2 }
    );
    assert_eq!(cluster.request_block((60, 0), 1), granted(1));

    cluster.edit(set_chains(&[(CHAIN, 200)]));
    for first_level in [60, 10, 0] {
        let too_low = Refusal::FirstLevelTooLow {
            chain: CHAIN,
            first_level: level(first_level),
            watermark: level_round(60, 0),
        };
        assert_eq!(
            cluster.edit(set_chains(&[(CHAIN, first_level)])),
            refused(too_low)
        );
    }
    assert_eq!(
        cluster.edit(set_chains(&[(CHAIN, 61)])),
        ApplyOutcome::Applied { generation: 4 }
    );
}

#[test]
fn enrolling_again_uses_the_higher_first_level() {
    let any_chain = |first_level| Chains::Any {
        first_level: level(first_level),
    };
    let one_chain = |first_level| listed(&[(CHAIN, first_level)]);

    for (first, second) in [
        (one_chain(100), one_chain(5)),
        (one_chain(5), one_chain(100)),
        (any_chain(100), one_chain(5)),
        (one_chain(100), any_chain(5)),
        (any_chain(100), any_chain(5)),
        (any_chain(5), any_chain(100)),
    ] {
        let enrolled = |chains: &Chains| enrollment_with(|policy| policy.chains = chains.clone());
        let mut cluster = Cluster::with_key(enrolled(&first));
        cluster.disable();
        cluster.enroll_again(enrolled(&second));

        let below = Refusal::BelowFirstLevel {
            requested: level_round(99, 0),
            first_level: level(100),
        };
        assert_eq!(
            cluster.request_block((99, 0), 1),
            refused(below),
            "{first:?} then {second:?}"
        );
        assert_eq!(
            cluster.request_block((100, 0), 1),
            granted(1),
            "{first:?} then {second:?}"
        );
    }
}

#[test]
fn removing_and_restoring_a_chain_reopens_no_levels() {
    let mut cluster = with_first_level(100);
    cluster.edit(set_chains(&[(OTHER_CHAIN, 0)]));
    for kind in Kind::ALL {
        assert_eq!(
            cluster.watermark(*kind),
            Some(&closed(level_round(99, I32_MAX), cluster.now)),
            "{kind}"
        );
    }

    cluster.edit(set_chains(&[(CHAIN, 0)]));
    let watermark = level_round(99, I32_MAX);
    let below = Refusal::BelowWatermark {
        requested: level_round(99, 0),
        watermark,
    };
    assert_eq!(cluster.request_block((99, 0), 1), refused(below));
    assert_eq!(cluster.request_block((100, 0), 1), granted(1));
}

#[test]
fn the_highest_level_can_be_the_first_level_r35() {
    let mut cluster = with_first_level(I32_MAX);
    assert_eq!(cluster.request_block((I32_MAX, 0), 1), granted(1));
}

#[test]
fn a_first_level_below_the_watermark_can_be_kept_or_raised() {
    let mut cluster = with_first_level(100);
    cluster.request_block((200, 0), 1);
    assert_eq!(
        cluster.edit(set_chains(&[(CHAIN, 100), (OTHER_CHAIN, 1)])),
        ApplyOutcome::Applied { generation: 2 }
    );
    assert_eq!(
        cluster.edit(set_chains(&[(CHAIN, 150)])),
        ApplyOutcome::Applied { generation: 3 }
    );
}

#[test]
fn only_a_change_of_chains_restarts_the_limit_above_the_first_level() {
    let mut cluster = with_first_level(100);
    cluster.now += 500;
    for (first_level, limit) in [(100, 1_500), (200, 1_000)] {
        cluster.edit(set_chains(&[(CHAIN, first_level)]));
        let too_far = Refusal::TooFarAhead {
            requested: level_round(9_000, 0),
            watermark: level(first_level),
            limit,
        };
        assert_eq!(cluster.request_block((9_000, 0), 1), refused(too_far));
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
