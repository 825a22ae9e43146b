use tezos::{Digest, LevelRound, Round};

use super::*;
use crate::state::{Chains, HighWatermark, WatermarkState};

const CHAIN: ChainId = ChainId::MAINNET;

fn other_chain() -> ChainId {
    "NetXnHfVqm9iesp".parse().unwrap()
}

fn level(level: u32) -> Level {
    Level::new(level).unwrap()
}

fn listed(first_level: u32) -> Chains {
    Chains::Listed([(CHAIN, level(first_level)), (other_chain(), level(7))].into())
}

fn key_on(chains: Chains) -> EnrolledKey {
    let public_key = "edpkuBknW28nW72KG6RoHtYW7p12T6GKc7nAbwYX5m8Wd9sDVC9yav";
    let policy = Edit::default().into_new_policy(chains);
    EnrolledKey {
        enabled: true,
        generation: 5,
        ..EnrolledKey::new(public_key.parse().unwrap(), policy, 0)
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

fn gap_before(key: &EnrolledKey, kind: Kind, at: Level) -> Option<Gap> {
    let last_attestation = key.watermarks.get(&(CHAIN, Kind::Attestation));
    Gap::before(key, CHAIN, last_attestation, kind, at)
}

fn outage_until_400() -> Gap {
    Gap {
        start: level(101),
        resumed_at: level(400),
        ended_by: Kind::Attestation,
        follows_own_attestation: true,
    }
}

fn plan(key: &EnrolledKey, attested: u32) -> Option<Observation> {
    plan_observation(key, CHAIN, outage_until_400(), level(attested), None)
}

#[test]
fn a_gap_is_twenty_nine_levels_that_were_neither_attested_nor_closed() {
    for (watermark, first_after_gap, follows_own_attestation) in [
        (None, 129, false),
        (Some(granted(200)), 230, true),
        (Some(closed(300)), 330, false),
    ] {
        let mut key = key_on(listed(100));
        // A returning baker preattests first, which must not hide the gap.
        key.watermarks
            .insert((CHAIN, Kind::Preattestation), granted(first_after_gap));
        if let Some(watermark) = watermark {
            key.watermarks.insert((CHAIN, Kind::Attestation), watermark);
        }

        for kind in [Kind::Attestation, Kind::Block] {
            let expected = Gap {
                start: level(first_after_gap - 29),
                resumed_at: level(first_after_gap),
                ended_by: kind,
                follows_own_attestation,
            };
            assert_eq!(gap_before(&key, kind, expected.resumed_at), Some(expected));
            assert_eq!(gap_before(&key, kind, level(first_after_gap - 1)), None);
        }
    }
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
        let gap = gap_before(&key, Kind::Attestation, level(400));
        assert_eq!(gap.is_none(), is_settled, "{key:?}");
    }
}

#[test]
fn the_last_two_levels_of_a_gap_may_lack_their_blocks() {
    let gap = outage_until_400();
    let optional = gap.last_levels().filter(|at| gap.may_lack_block_for(*at));
    assert!(optional.eq([level(398), level(399)]));
}

#[test]
fn a_block_starts_a_pause_only_for_a_key_that_has_attested_here() {
    for (watermark, first_level) in [(granted(200), Some(level(430))), (closed(200), None)] {
        let mut key = key_on(listed(100));
        key.watermarks = [((CHAIN, Kind::Attestation), watermark)].into();
        let gap = gap_before(&key, Kind::Block, level(400)).unwrap();
        let observation = plan_observation(&key, CHAIN, gap, level(398), None);
        assert_eq!(observation.map(|plan| plan.first_level), first_level);
    }
}

#[test]
fn the_edit_raises_one_first_level_to_thirty_above_the_highest_grant() {
    let mut key = key_on(listed(100));
    key.watermarks = [
        ((CHAIN, Kind::Attestation), granted(402)),
        ((CHAIN, Kind::Block), granted(403)),
        ((CHAIN, Kind::Preattestation), closed(480)),
        ((other_chain(), Kind::Block), granted(9000)),
    ]
    .into();

    let expected = Observation {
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
    assert_eq!(plan(&key, 399), Some(expected));

    let waiting = Some(level(440));
    let observation = plan_observation(&key, CHAIN, outage_until_400(), level(399), waiting);
    assert_eq!(observation.unwrap().first_level, level(470));
}

#[test]
fn only_the_last_levels_of_the_gap_count_and_none_that_the_previous_signer_may_have_used() {
    for (follows_own_attestation, first_level, expected) in [
        (false, 100, 390..400),
        (false, 395, 396..400),
        (false, 400, 0..0),
        (true, 100, 390..400),
        (true, 400, 390..400),
        (true, 422, 395..400),
        (true, 430, 0..0),
    ] {
        let key = key_on(listed(first_level));
        let gap = Gap {
            follows_own_attestation,
            ..outage_until_400()
        };
        let counted = (300..500).filter(|attested| {
            plan_observation(&key, CHAIN, gap, level(*attested), None).is_some()
        });
        assert!(counted.eq(expected), "{gap:?} with {first_level}");
    }
}

#[test]
fn a_pause_is_followed_by_another_even_if_it_was_committed_late() {
    for last_attested in [400, 401, 405] {
        let mut key = key_on(listed(100));
        key.watermarks = [((CHAIN, Kind::Attestation), granted(400))].into();
        let resumes_at = plan(&key, 399).unwrap().first_level;

        key.watermarks = [((CHAIN, Kind::Attestation), granted(last_attested))].into();
        key.policy.chains = listed(resumes_at.get());
        assert_eq!(plan(&key, 399), None);

        assert_eq!(gap_before(&key, Kind::Block, level(429)), None);

        let pause = gap_before(&key, Kind::Attestation, resumes_at).unwrap();
        let next = plan_observation(&key, CHAIN, pause, level(429), None).unwrap();
        assert_eq!(next.first_level, level(460));
    }
}

#[test]
fn disabled_keys_companions_and_keys_that_other_chains_depend_on_are_left_alone() {
    let changes: [fn(&mut EnrolledKey); 4] = [
        |key| key.enabled = false,
        |key| key.policy.role = KeyRole::Companion,
        |key| key.policy.chains = Chains::Listed([(other_chain(), level(7))].into()),
        |key| key.watermarks = [((other_chain(), Kind::Block), granted(9))].into(),
    ];
    for change in changes {
        let mut key = key_on(Chains::Any {
            first_level: Level::ZERO,
        });
        assert!(plan(&key, 399).is_some());
        change(&mut key);
        assert_eq!(plan(&key, 399), None, "{key:?}");
    }
}
