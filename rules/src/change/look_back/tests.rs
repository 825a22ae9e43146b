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

/// Judges an attestation for a key that has resumed at level 400, after an outage.
fn plan(key: &EnrolledKey, attested: u32) -> Option<Observation> {
    let gap = Gap {
        resumed_at: level(400),
        follows_own_attestation: true,
    };
    plan_observation(key, CHAIN, gap, level(attested))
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

        let expected = Gap {
            resumed_at: level(first_after_gap),
            follows_own_attestation,
        };
        assert_eq!(
            Gap::before(&key, CHAIN, expected.resumed_at),
            Some(expected)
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
            resumed_at: level(400),
            follows_own_attestation,
        };
        let counted = (300..500)
            .filter(|attested| plan_observation(&key, CHAIN, gap, level(*attested)).is_some());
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

        let pause = Gap::before(&key, CHAIN, resumes_at).unwrap();
        let next = plan_observation(&key, CHAIN, pause, level(429)).unwrap();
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
