//! Tests what operators may change, and what their commands guarantee.

mod imports;

use rules::command::{
    AUTHORIZED_KEYS_MAX, ApplyOutcome, Edit, Enrollment, FORMAT, IMPORTS_MAX, ImportedWatermark,
    LimitedItem, OperatorCommand, Refusal,
};
use rules::state::{CHAINS_MAX, Chains, KEYS_MAX, KeyRole, Policy, SignatureMode};
use tezos::{ChainId, Curve, Kind, Round, SecretKey};

use crate::requests::{
    Cluster, I32_MAX, OTHER_CHAIN, bls_key, closed, enrollment, enrollment_with, granted, hash,
    import, key, level, level_round, recorded, refused,
};

#[test]
fn a_command_for_another_generation_is_refused() {
    let mut cluster = Cluster::with_key(enrollment());
    let late = OperatorCommand::Enroll(Box::new(enrollment()));
    let generation = |expected, actual| refused(Refusal::Generation { expected, actual });
    assert_eq!(
        cluster.command(late.clone()),
        generation(0, 1),
        "a repeated enrollment"
    );

    assert_eq!(cluster.disable(), ApplyOutcome::Applied { generation: 2 });
    assert_eq!(
        cluster.command(late),
        generation(0, 2),
        "a delayed enrollment must not re-enable the key"
    );

    let late = OperatorCommand::Enable {
        key: hash(),
        generation: 1,
    };
    assert_eq!(cluster.command(late), generation(1, 2));
    assert_eq!(cluster.request_block((1, 0), 1), refused(Refusal::Disabled));
}

#[test]
fn a_refused_command_changes_nothing() {
    let mut cluster = Cluster::with_key(enrollment());
    cluster.request_block((10, 0), 1);
    let before = cluster.state.clone();

    // The new signature mode is valid but the role isn't, so neither may be applied.
    let outcome = cluster.edit(Edit {
        signatures: Some(SignatureMode::Deterministic),
        role: Some(KeyRole::Companion),
        ..Edit::default()
    });
    assert_eq!(outcome, refused(Refusal::CompanionPolicy));
    assert_eq!(cluster.state, before);
}

#[test]
fn a_known_key_is_enrolled_again_only_while_it_is_disabled() {
    let mut cluster = Cluster::with_key(enrollment());
    assert_eq!(
        cluster.enroll_again(enrollment()),
        refused(Refusal::AlreadyEnrolled)
    );

    let importing = Enrollment {
        imports: vec![import(10, None)],
        ..enrollment()
    };
    assert_eq!(
        cluster.enroll_again(importing.clone()),
        refused(Refusal::ImportIntoEnabled)
    );

    cluster.disable();
    assert_eq!(
        cluster.enroll_again(importing),
        ApplyOutcome::Applied { generation: 3 }
    );
    assert_eq!(
        cluster.request_block((11, 0), 1),
        granted(1),
        "it is in service again"
    );
}

#[test]
fn a_disabled_key_keeps_its_watermarks() {
    let mut cluster = Cluster::with_key(enrollment());
    cluster.request_block((10, 0), 1);
    cluster.record((10, 0), 1, 7);
    let watermark = cluster.watermark(Kind::Block).cloned();

    cluster.disable();
    cluster.enroll_again(enrollment());
    assert_eq!(cluster.watermark(Kind::Block).cloned(), watermark);
    let conflict = refused(Refusal::Conflict {
        level_round: level_round(10, 0),
    });
    assert_eq!(cluster.request_block((10, 0), 2), conflict);
}

#[test]
fn a_new_signature_mode_closes_the_next_level() {
    let mut cluster = Cluster::with_key(enrollment_with(|policy| {
        policy.signatures = SignatureMode::Deterministic
    }));
    cluster.request_block((10, 3), 1);

    let mode = Some(SignatureMode::Recorded);
    cluster.edit(Edit {
        signatures: mode,
        ..Edit::default()
    });

    let requested = level_round(10, 3);
    let watermark = level_round(11, 0);
    assert_eq!(
        cluster.watermark(Kind::Block),
        Some(&closed(watermark, cluster.now))
    );
    assert_eq!(
        cluster.request_block((10, 3), 1),
        refused(Refusal::BelowWatermark {
            requested,
            watermark
        }),
        "not granted again"
    );
    assert_eq!(
        cluster.record((10, 3), 1, 7),
        refused(Refusal::Overtaken {
            requested,
            watermark
        })
    );
    assert_eq!(
        cluster.request_block((11, 0), 1),
        refused(Refusal::Closed {
            level_round: watermark
        })
    );
    assert_eq!(cluster.request_block((11, 1), 1), granted(1));
    assert_eq!(cluster.record((11, 1), 1, 7), recorded(1, 7));

    let before = cluster.state.keys[&hash()].watermarks.clone();
    cluster.edit(Edit {
        signatures: mode,
        ..Edit::default()
    });
    assert_eq!(
        cluster.state.keys[&hash()].watermarks,
        before,
        "the same mode closes nothing"
    );
}

#[test]
fn enrolling_in_another_mode_closes_the_next_level() {
    let mut cluster = Cluster::with_key(enrollment_with(|policy| {
        policy.signatures = SignatureMode::Deterministic
    }));
    cluster.request_block((10, 0), 1);

    cluster.disable();
    cluster.enroll_again(enrollment());
    assert_eq!(
        cluster.request_block((11, 0), 1),
        refused(Refusal::Closed {
            level_round: level_round(11, 0)
        })
    );
}

#[test]
fn the_signature_mode_cannot_change_at_the_maximum_level_r35() {
    let mut cluster = Cluster::with_key(enrollment());
    cluster.request_block((I32_MAX, 0), 1);
    let edit = Edit {
        signatures: Some(SignatureMode::Deterministic),
        ..Edit::default()
    };
    assert_eq!(
        cluster.edit(edit),
        refused(Refusal::NoLevelAbove {
            watermark: level_round(I32_MAX, 0)
        })
    );
}

#[test]
fn a_raised_watermark_allows_the_next_level() {
    let mut cluster = Cluster::with_key(enrollment());
    cluster.request_block((10, 0), 1);

    let limit = 1000;
    let too_far = Refusal::TooFarAhead {
        requested: level_round(90_000, 0),
        watermark: level(10),
        limit,
    };
    assert_eq!(cluster.request_block((90_000, 0), 2), refused(too_far));
    assert_eq!(
        cluster.raise(None, 89_999),
        ApplyOutcome::Applied { generation: 2 }
    );
    assert_eq!(cluster.request_block((90_000, 0), 2), granted(2));

    for kind in [Kind::Preattestation, Kind::Attestation] {
        assert_eq!(
            cluster.watermark(kind),
            Some(&closed(level_round(89_999, I32_MAX), cluster.now)),
            "{kind}"
        );
    }
}

#[test]
fn one_kind_can_be_raised_and_nothing_can_be_lowered() {
    let mut cluster = Cluster::with_key(enrollment());
    cluster.request_block((10, 0), 1);
    assert_eq!(
        cluster.raise(Some(Kind::Block), 9),
        refused(Refusal::AlreadyHigher {
            watermark: level_round(10, 0)
        })
    );
    assert_eq!(
        cluster.raise(Some(Kind::Attestation), 50),
        ApplyOutcome::Applied { generation: 2 }
    );
    assert_eq!(
        cluster
            .watermark(Kind::Block)
            .map(|watermark| watermark.level_round),
        Some(level_round(10, 0))
    );
    assert_eq!(cluster.watermark(Kind::Preattestation), None);
    assert_eq!(
        cluster.raise(None, 9),
        ApplyOutcome::Applied { generation: 3 },
        "one kind has no watermark yet"
    );
    assert_eq!(
        cluster
            .watermark(Kind::Block)
            .map(|watermark| watermark.level_round),
        Some(level_round(10, 0)),
        "the block watermark was not lowered"
    );
}

#[test]
fn a_companion_key_must_be_bls_and_sign_only_attestations() {
    let companion = |public_key, kinds: &[Kind]| {
        let enrollment = Enrollment {
            policy: Policy {
                role: KeyRole::Companion,
                kinds: kinds.iter().copied().collect(),
                ..enrollment().policy
            },
            public_key,
            ..enrollment()
        };
        Cluster::empty().command(OperatorCommand::Enroll(Box::new(enrollment)))
    };

    let vote = Kind::Attestation;
    let block = Kind::Block;
    assert_eq!(
        companion(bls_key(), &[vote]),
        ApplyOutcome::Applied { generation: 1 }
    );
    let expected = refused(Refusal::CompanionPolicy);
    assert_eq!(companion(bls_key(), &[vote, block]), expected);
    assert_eq!(companion(key(), &[vote]), expected);
}

#[test]
fn the_size_of_a_command_is_limited() {
    let too_many = |item, limit| {
        refused(Refusal::TooMany {
            item,
            count: limit + 1,
            limit,
        })
    };
    let enroll =
        |enrollment| Cluster::empty().command(OperatorCommand::Enroll(Box::new(enrollment)));

    let authorized = vec![key(); AUTHORIZED_KEYS_MAX + 1];
    let outcome = enroll(enrollment_with(|policy| {
        policy.authorized_keys = authorized
    }));
    assert_eq!(
        outcome,
        too_many(LimitedItem::AuthorizedKeys, AUTHORIZED_KEYS_MAX)
    );

    let imports = vec![import(1, None); IMPORTS_MAX + 1];
    let outcome = enroll(Enrollment {
        imports,
        ..enrollment()
    });
    assert_eq!(outcome, too_many(LimitedItem::Imports, IMPORTS_MAX));

    let mut cluster = Cluster::empty();
    let random_enrollment = || Enrollment {
        public_key: SecretKey::generate(Curve::Ed25519)
            .unwrap()
            .public_key()
            .clone(),
        ..enrollment()
    };
    for _ in 0..KEYS_MAX {
        cluster.command(OperatorCommand::Enroll(Box::new(random_enrollment())));
    }
    let outcome = cluster.command(OperatorCommand::Enroll(Box::new(random_enrollment())));
    assert_eq!(outcome, too_many(LimitedItem::Keys, KEYS_MAX));
}

#[test]
fn the_agreed_format_only_rises() {
    let mut cluster = Cluster::empty();
    assert_eq!(
        cluster.command(OperatorCommand::Format { format: FORMAT }),
        ApplyOutcome::Applied { generation: 0 }
    );
    cluster.command(OperatorCommand::Format { format: 0 });
    assert_eq!(cluster.state.format, FORMAT);
    assert_eq!(Round::MAX.get(), I32_MAX);
}

#[test]
fn the_number_of_listed_chains_is_limited() {
    let enroll = |count| {
        let chains = (0_u32..)
            .take(count)
            .map(|number| (ChainId(number.to_be_bytes()), level(1)));
        let mut enrollment = enrollment();
        enrollment.policy.chains = Chains::Listed(chains.collect());
        Cluster::empty().command(OperatorCommand::Enroll(Box::new(enrollment)))
    };
    assert_eq!(enroll(CHAINS_MAX), ApplyOutcome::Applied { generation: 1 });

    let count = CHAINS_MAX + 1;
    assert_eq!(
        enroll(count),
        refused(Refusal::TooMany {
            item: LimitedItem::Chains,
            count,
            limit: CHAINS_MAX
        })
    );
}

#[test]
fn a_copy_of_the_state_for_one_key_omits_only_the_other_keys() {
    let state = Cluster::with_key(enrollment()).state;

    assert_eq!(state.with_only_key(hash()), state);
    assert!(state.with_only_key(bls_key().hash()).keys.is_empty());
}
