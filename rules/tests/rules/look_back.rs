//! Tests which levels a block must have evidence for, and how a pause is planned.

use rules::change::look_back::{Gap, Pause, plan_pause};
use rules::command::{Edit, OperatorCommand};
use rules::state::{Chains, EnrolledKey, HighWatermark, KeyRole, WatermarkState};
use tezos::{Digest, Kind, Level, LevelRound, Round};

use crate::requests::{CHAIN, OTHER_CHAIN, key, level};

fn listed(first_level: u32) -> Chains {
    Chains::Listed([(CHAIN, level(first_level)), (OTHER_CHAIN, level(7))].into())
}

fn key_on(chains: Chains) -> EnrolledKey {
    let policy = Edit::default().into_new_policy(chains);
    EnrolledKey {
        enabled: true,
        generation: 5,
        ..EnrolledKey::new(key(), policy, 0)
    }
}

fn granted(at: u32) -> HighWatermark {
    HighWatermark {
        state: WatermarkState::GrantedDeterministic {
            digest: Digest::of(b"a message"),
        },
        ..closed(at)
    }
}

fn closed(at: u32) -> HighWatermark {
    HighWatermark {
        level_round: LevelRound::new(level(at), Round::ZERO),
        state: WatermarkState::Closed,
        raised_at_s: 0,
    }
}

fn gap_before(key: &EnrolledKey, skipped_from: u32, at: u32) -> Option<Gap> {
    Gap::before(key, CHAIN, level(skipped_from), level(at))
}

#[test]
fn the_last_ten_levels_of_an_outage_or_an_observation_period_count() {
    for (case, first_level, skipped_from, at, expected) in [
        ("short outage", 100, 201, 229, 0..0),
        ("shortest gap", 100, 201, 230, 220..230),
        ("new key", 100, 0, 100, 90..100),
        ("new key with rare rights", 100, 0, 105, 95..105),
        ("migration without a period", 100, 100, 100, 0..0),
        ("short outage after a migration", 100, 100, 128, 0..0),
        ("pause", 430, 401, 430, 420..430),
        ("pause that was committed late", 430, 420, 430, 420..430),
        ("first level raised a little", 430, 421, 430, 0..0),
        ("signed as a period began", 422, 101, 400, 395..400),
        ("signed before a period", 430, 101, 400, 0..0),
        ("signed at the first watched level", 430, 101, 403, 0..0),
    ] {
        let gap = gap_before(&key_on(listed(first_level)), skipped_from, at);
        assert_eq!(gap.is_none(), expected.is_empty(), "{case}: {gap:?}");

        let levels = gap.into_iter().flat_map(Gap::levels);
        assert!(levels.eq(expected.map(level)), "{case}: {gap:?}");
    }
}

#[test]
fn a_companion_key_has_no_gaps() {
    let mut key = key_on(listed(100));
    key.policy.role = KeyRole::Companion;
    assert_eq!(gap_before(&key, 101, 400), None);
}

#[test]
fn only_a_block_that_was_granted_at_or_after_its_end_settles_a_gap() {
    for (block, is_settled) in [
        (granted(399), false),
        (granted(400), true),
        (granted(401), true),
        (closed(401), false),
    ] {
        let mut key = key_on(listed(100));
        key.watermarks = [((CHAIN, Kind::Block), block)].into();
        assert_eq!(gap_before(&key, 101, 400).is_none(), is_settled, "{key:?}");
    }
}

#[test]
fn the_last_two_levels_of_a_gap_may_be_pending() {
    let gap = gap_before(&key_on(listed(100)), 101, 400).unwrap();
    let pending = gap.levels().filter(|at| gap.may_be_pending(*at));
    assert!(pending.eq([level(398), level(399)]));
}

#[test]
fn a_pause_raises_one_first_level_to_thirty_above_the_highest_request() {
    let mut key = key_on(listed(100));
    key.watermarks = [
        ((CHAIN, Kind::Attestation), granted(402)),
        ((CHAIN, Kind::Block), granted(403)),
        ((OTHER_CHAIN, Kind::Block), granted(9000)),
    ]
    .into();

    let expected = Pause {
        first_level: level(433),
        command: OperatorCommand::Edit {
            key: key.public_key.hash(),
            generation: 5,
            edit: Box::new(Edit {
                chains: Some(listed(433)),
                ..Edit::default()
            }),
        },
    };
    assert_eq!(plan_pause(&key, CHAIN, None), Some(expected));

    let waiting = plan_pause(&key, CHAIN, Some(level(440))).unwrap();
    assert_eq!(waiting.first_level, level(470));

    key.policy.chains = listed(900);
    let never_lower = plan_pause(&key, CHAIN, None).unwrap();
    assert_eq!(never_lower.first_level, level(900));
}

#[test]
fn a_key_cannot_be_paused_if_other_chains_share_its_first_level() {
    let mut key = key_on(Chains::Any {
        first_level: Level::ZERO,
    });
    assert!(plan_pause(&key, CHAIN, Some(level(400))).is_some());

    key.watermarks = [((OTHER_CHAIN, Kind::Block), granted(9))].into();
    assert_eq!(plan_pause(&key, CHAIN, Some(level(400))), None);
}
