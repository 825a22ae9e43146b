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

/// Judges an attestation for a key that has resumed at level 400.
fn plan(key: &EnrolledKey, attested: u32) -> Option<Observation> {
    let gap = Gap {
        resumed_at: level(400),
    };
    plan_observation(key, CHAIN, gap, level(attested))
}

#[test]
fn a_gap_is_forty_levels_that_were_neither_attested_nor_closed() {
    for (watermark, first_after_gap) in [
        (None, 140),
        (Some(granted(200)), 241),
        (Some(closed(300)), 341),
    ] {
        let mut key = key_on(listed(100));
        // A returning baker preattests first, which must not hide the gap.
        key.watermarks
            .insert((CHAIN, Kind::Preattestation), granted(first_after_gap));
        if let Some(watermark) = watermark {
            key.watermarks.insert((CHAIN, Kind::Attestation), watermark);
        }

        let resumed_at = level(first_after_gap);
        assert_eq!(
            Gap::before(&key, CHAIN, resumed_at),
            Some(Gap { resumed_at })
        );
        assert_eq!(Gap::before(&key, CHAIN, level(first_after_gap - 1)), None);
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
}

#[test]
fn only_the_last_levels_of_the_gap_count_and_only_above_the_first_level() {
    for (first_level, expected) in [(100, 390..400), (395, 396..400), (430, 0..0)] {
        let key = key_on(listed(first_level));
        let counted = (300..500).filter(|attested| plan(&key, *attested).is_some());
        assert!(counted.eq(expected), "{first_level}");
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
