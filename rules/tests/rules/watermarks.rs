//! Tests the decisions on signing requests: grants, recorded signatures and permits.

use std::collections::BTreeSet;

use rules::command::{Advance, ApplyOutcome, Edit, PermitSubject, Refusal};
use rules::state::{CHAINS_MAX, Chains, Policy, SignatureMode};
use tezos::{Ballot, ChainId, Kind, Level, OperationName};

use crate::requests::{
    Cluster, I32_MAX, OTHER_CHAIN, block, bls_key, enrollment, granted, hash, level_round, message,
    recorded, refused, replayed,
};

#[test]
fn a_key_that_is_not_enrolled_is_refused() {
    assert_eq!(
        Cluster::empty().request_block((10, 0), 1),
        refused(Refusal::UnknownKey)
    );
    assert_eq!(
        Cluster::empty().record((10, 0), 1, 1),
        refused(Refusal::UnknownKey)
    );
}

#[test]
fn only_the_first_message_is_granted_r1() {
    let mut cluster = Cluster::with_key(enrollment());
    assert_eq!(cluster.request_block((10, 0), 1), granted(1));
    assert_eq!(
        cluster.request_block((10, 0), 2),
        refused(Refusal::Conflict {
            level_round: level_round(10, 0)
        })
    );
    assert_eq!(
        cluster.request_block((10, 0), 1),
        granted(1),
        "the same message is granted again"
    );
}

#[test]
fn anything_below_the_watermark_is_refused_r2() {
    let mut cluster = Cluster::with_key(enrollment());
    for position in [(10, 0), (10, 1), (11, 0)] {
        assert_eq!(
            cluster.request_block(position, 1),
            granted(1),
            "{position:?} is above the watermark"
        );
    }

    let watermark = level_round(11, 0);
    for (level, round) in [(10, 0), (10, 1), (10, 7), (0, 0), (10, I32_MAX)] {
        let requested = level_round(level, round);
        assert_eq!(
            cluster.request_block((level, round), 1),
            refused(Refusal::BelowWatermark {
                requested,
                watermark
            })
        );
    }
}

#[test]
fn every_chain_and_kind_has_its_own_watermark() {
    let mut cluster = Cluster::with_key(enrollment());
    cluster.edit(Edit {
        chains: Some(Chains::Any {
            first_level: Level::ZERO,
        }),
        ..Edit::default()
    });
    assert_eq!(cluster.request_block((10, 0), 1), granted(1));

    for kind in [Kind::Preattestation, Kind::Attestation] {
        let low = Advance {
            kind,
            ..block(level_round(5, 0), message(2))
        };
        assert_eq!(
            cluster.advance(low),
            granted(2),
            "{kind} starts from its own watermark"
        );
    }

    let elsewhere = Advance {
        chain: OTHER_CHAIN,
        ..block(level_round(5, 0), message(3))
    };
    assert_eq!(cluster.advance(elsewhere), granted(3));
}

#[test]
fn the_first_recorded_signature_is_replayed_r14() {
    let mut cluster = Cluster::with_key(enrollment());
    cluster.request_block((10, 0), 1);
    assert_eq!(cluster.record((10, 0), 1, 7), recorded(1, 7));
    assert_eq!(
        cluster.record((10, 0), 1, 8),
        recorded(1, 7),
        "the second attempt receives the first signature"
    );
    assert_eq!(cluster.request_block((10, 0), 1), replayed(1, 7));
    assert_eq!(
        cluster.request_block((10, 0), 2),
        refused(Refusal::Conflict {
            level_round: level_round(10, 0)
        })
    );
}

#[test]
fn an_overtaken_signature_is_not_recorded_r14() {
    let mut cluster = Cluster::with_key(enrollment());
    cluster.request_block((10, 0), 1);
    cluster.request_block((10, 1), 2);
    let requested = level_round(10, 0);
    let watermark = level_round(10, 1);
    assert_eq!(
        cluster.record((10, 0), 1, 7),
        refused(Refusal::Overtaken {
            requested,
            watermark
        })
    );
    assert_eq!(cluster.record((10, 1), 2, 8), recorded(2, 8));
}

#[test]
fn a_signature_without_a_grant_is_not_recorded() {
    let mut cluster = Cluster::with_key(enrollment());
    let never_granted = refused(Refusal::NeverGranted {
        level_round: level_round(10, 0),
    });
    assert_eq!(
        cluster.record((10, 0), 1, 7),
        never_granted,
        "there is no watermark"
    );

    cluster.request_block((9, 0), 1);
    assert_eq!(
        cluster.record((10, 0), 1, 7),
        never_granted,
        "the watermark is below"
    );

    cluster.request_block((10, 0), 1);
    let conflict = refused(Refusal::Conflict {
        level_round: level_round(10, 0),
    });
    assert_eq!(
        cluster.record((10, 0), 2, 7),
        conflict,
        "the watermark has another message"
    );
}

#[test]
fn a_disabled_key_gets_only_recorded_signatures_r25() {
    let mut cluster = Cluster::with_key(enrollment());
    cluster.request_block((10, 0), 1);
    cluster.record((10, 0), 1, 7);
    cluster.request_block((11, 0), 2);

    assert_eq!(cluster.disable(), ApplyOutcome::Applied { generation: 2 });
    let disabled = refused(Refusal::Disabled);
    assert_eq!(cluster.request_block((11, 0), 2), disabled);
    assert_eq!(cluster.request_block((12, 0), 3), disabled);
    assert_eq!(
        cluster.record((11, 0), 2, 8),
        disabled,
        "a signature that was in flight is withheld"
    );

    assert_eq!(cluster.enable(), ApplyOutcome::Applied { generation: 3 });
    assert_eq!(cluster.record((11, 0), 2, 8), recorded(2, 8));

    cluster.disable();
    assert_eq!(
        cluster.request_block((11, 0), 2),
        replayed(2, 8),
        "that signature has already been released"
    );
}

#[test]
fn another_chain_or_kind_is_refused_r27() {
    let mut cluster = Cluster::with_key(enrollment());
    let elsewhere = Advance {
        chain: OTHER_CHAIN,
        ..block(level_round(10, 0), message(1))
    };
    let not_allowed = refused(Refusal::ChainNotAllowed { chain: OTHER_CHAIN });
    assert_eq!(cluster.advance(elsewhere), not_allowed);

    cluster.edit(Edit {
        kinds: Some([Kind::Block].into()),
        ..Edit::default()
    });
    let kind = Kind::Attestation;
    let vote = Advance {
        kind,
        ..block(level_round(10, 0), message(1))
    };
    assert_eq!(
        cluster.advance(vote),
        refused(Refusal::KindNotAllowed { kind })
    );
}

#[test]
fn the_lowest_and_highest_levels_can_be_signed_r35() {
    let mut cluster = Cluster::with_key(enrollment());
    assert_eq!(cluster.request_block((0, 0), 1), granted(1));
    assert_eq!(
        cluster.request_block((0, 0), 2),
        refused(Refusal::Conflict {
            level_round: level_round(0, 0)
        })
    );
    assert_eq!(cluster.request_block((0, I32_MAX), 2), granted(2));

    cluster.now += u64::from(I32_MAX);
    assert_eq!(cluster.request_block((I32_MAX, 0), 3), granted(3));
    assert_eq!(cluster.request_block((I32_MAX, I32_MAX), 4), granted(4));
    let top = level_round(I32_MAX, I32_MAX);
    assert_eq!(
        cluster.request_block((I32_MAX, I32_MAX), 5),
        refused(Refusal::Conflict { level_round: top })
    );

    let below = Refusal::BelowWatermark {
        requested: level_round(0, 0),
        watermark: top,
    };
    assert_eq!(cluster.request_block((0, 0), 1), refused(below));
}

#[test]
fn a_repeated_grant_does_not_change_the_watermark() {
    let mut cluster = Cluster::with_key(enrollment());
    cluster.request_block((100, 0), 1);
    cluster.now += 5_000;
    assert_eq!(cluster.request_block((100, 0), 1), granted(1));
    assert_eq!(cluster.request_block((5_100, 0), 2), granted(2));
}

#[test]
fn the_number_of_chains_with_watermarks_is_limited() {
    let mut cluster = Cluster::with_key(enrollment());
    cluster.edit(Edit {
        chains: Some(Chains::Any {
            first_level: Level::ZERO,
        }),
        ..Edit::default()
    });
    let block_on_chain = |number: u32, payload| Advance {
        chain: ChainId(number.to_be_bytes()),
        ..block(level_round(10, 0), message(payload))
    };

    let limit = CHAINS_MAX;
    for number in 0..u32::try_from(limit).unwrap() {
        assert_eq!(cluster.advance(block_on_chain(number, 1)), granted(1));
    }
    assert_eq!(
        cluster.advance(block_on_chain(u32::MAX, 1)),
        refused(Refusal::TooManyChains { limit })
    );

    let known = Advance {
        kind: Kind::Attestation,
        ..block_on_chain(7, 2)
    };
    assert_eq!(
        cluster.advance(known),
        granted(2),
        "a chain that already has a watermark is unaffected"
    );
    assert_eq!(
        cluster.advance(block_on_chain(u32::MAX, 1)),
        refused(Refusal::TooManyChains { limit }),
        "the limit still applies"
    );
}

#[test]
fn every_operation_in_a_message_must_be_allowed() {
    let mut cluster = Cluster::with_key(enrollment());
    let operation = |names: &[OperationName], votes: &[Ballot]| PermitSubject::Operation {
        names: names.iter().copied().collect(),
        ballots: votes.iter().copied().collect(),
    };
    let reveal = OperationName::Reveal;
    let ballot = OperationName::Ballot;

    let not_allowed = refused(Refusal::OperationNotAllowed { name: reveal });
    assert_eq!(
        cluster.permit(hash(), operation(&[reveal], &[])),
        not_allowed
    );

    cluster.edit(Edit {
        operations: Some([reveal, ballot].into()),
        ballots: Some([Ballot::Yay].into()),
        ..Edit::default()
    });
    let permitted = ApplyOutcome::Permitted { digest: message(1) };
    assert_eq!(
        cluster.permit(hash(), operation(&[reveal, ballot], &[Ballot::Yay])),
        permitted
    );

    let expected = refused(Refusal::BallotNotAllowed {
        ballot: Ballot::Nay,
    });
    assert_eq!(
        cluster.permit(hash(), operation(&[ballot], &[Ballot::Nay])),
        expected
    );

    let name = OperationName::Transaction;
    let both = cluster.permit(hash(), operation(&[reveal, name], &[]));
    assert_eq!(both, refused(Refusal::OperationNotAllowed { name }));

    cluster.disable();
    assert_eq!(
        cluster.permit(hash(), operation(&[reveal], &[])),
        refused(Refusal::Disabled)
    );
}

#[test]
fn only_a_bls_key_can_prove_possession() {
    let mut cluster = Cluster::with_key(enrollment());
    let expected = refused(Refusal::NotBlsKey);
    assert_eq!(cluster.permit(hash(), PermitSubject::Possession), expected);

    let bls = bls_key();
    let mut cluster = Cluster::with_key(rules::command::Enrollment {
        public_key: bls.clone(),
        policy: Policy {
            signatures: SignatureMode::Deterministic,
            ..enrollment().policy
        },
        ..enrollment()
    });
    let permitted = ApplyOutcome::Permitted { digest: message(1) };
    assert_eq!(
        cluster.permit(bls.hash(), PermitSubject::Possession),
        permitted
    );
}

#[test]
fn a_permit_changes_no_watermark() {
    let mut cluster = Cluster::with_key(enrollment());
    cluster.edit(Edit {
        operations: Some([OperationName::Reveal].into()),
        ..Edit::default()
    });

    let before = cluster.state.clone();
    let names = BTreeSet::from([OperationName::Reveal]);
    cluster.permit(
        hash(),
        PermitSubject::Operation {
            names,
            ballots: BTreeSet::new(),
        },
    );
    assert_eq!(cluster.state, before);
    assert_eq!(cluster.watermark(Kind::Block), None);
}

#[test]
fn the_chain_limit_counts_chains_rather_than_watermarks() {
    let mut cluster = Cluster::with_key(enrollment());
    cluster.edit(Edit {
        chains: Some(Chains::Any {
            first_level: Level::ZERO,
        }),
        ..Edit::default()
    });

    let template = block(level_round(10, 0), message(1));
    for number in 0..=u32::try_from(CHAINS_MAX / 2).unwrap() {
        let chain = ChainId(number.to_be_bytes());
        for kind in [Kind::Block, Kind::Attestation] {
            assert_eq!(
                cluster.advance(Advance {
                    chain,
                    kind,
                    ..template
                }),
                granted(1),
                "chain {number}"
            );
        }
    }
}

#[test]
fn a_grant_is_valid_until_it_is_overtaken_or_its_key_is_disabled() {
    let requested = level_round(10, 0);
    let check = |cluster: &Cluster, digest| {
        rules::check_granted(&cluster.state, &block(requested, message(digest)))
    };
    assert_eq!(check(&Cluster::empty(), 1), Err(Refusal::UnknownKey));

    let mut cluster = Cluster::with_key(enrollment());
    assert_eq!(
        check(&cluster, 1),
        Err(Refusal::NeverGranted {
            level_round: requested
        })
    );

    cluster.request_block((10, 0), 1);
    assert_eq!(check(&cluster, 1), Ok(()));
    assert_eq!(
        check(&cluster, 2),
        Err(Refusal::Conflict {
            level_round: requested
        })
    );

    cluster.disable();
    assert_eq!(check(&cluster, 1), Err(Refusal::Disabled));

    cluster.enable();
    cluster.request_block((10, 1), 1);
    assert_eq!(
        check(&cluster, 1),
        Err(Refusal::Overtaken {
            requested,
            watermark: level_round(10, 1)
        })
    );
}
