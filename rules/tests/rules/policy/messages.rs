//! Tests how decoded messages relate to permits and watermarks.

use rules::command::PermitSubject;
use tezos::Digest;

use super::*;

#[test]
fn an_allowed_operation_carries_the_requested_key_bytes_and_contents() {
    let mut enrollment = enrollment();
    enrollment.policy.operations = [OperationName::Ballot, OperationName::Reveal].into();
    enrollment.policy.ballots = [Ballot::Yay, Ballot::Pass].into();
    let baker = Baker::new(&tz1(), enrollment);
    let PolicyDecision::NonConsensus(allowed) = baker.allowed(&baker.request(ballot(0))) else {
        panic!("a ballot is not a consensus message");
    };

    let (key, subject) = allowed.into_parts();
    assert_eq!(key, baker.key);
    assert_eq!(subject.message(), ballot(0));
    assert_eq!(subject.digest(), Digest::of(&ballot(0)));
    let contents = PermitSubject::Operation {
        names: [OperationName::Ballot].into(),
        ballots: [Ballot::Yay].into(),
    };
    assert_eq!(subject.to_permit_subject(), contents);
}

#[test]
fn a_key_may_have_signed_only_what_its_watermark_covers() {
    let decoded = SignableMessage::decode(Curve::Ed25519, attestation(Curve::Ed25519, 0x13, 21));
    let Ok(SignableMessage::Consensus(vote)) = decoded else {
        panic!("{decoded:?}")
    };
    let same = Advance::new(&requests::key(), &vote);
    let may_have_signed = |cluster: &Cluster| cluster.state.keys[&same.key].may_have_signed(&vote);

    for (case, grant, expected) in [
        ("the same message", same.clone(), true),
        (
            "a later round",
            Advance {
                level_round: level_round(10, 1),
                digest: message(1),
                ..same
            },
            true,
        ),
        (
            "an earlier level",
            Advance {
                level_round: level_round(9, 0),
                ..same
            },
            false,
        ),
        (
            "another message",
            Advance {
                digest: message(1),
                ..same
            },
            false,
        ),
        (
            "another kind",
            Advance {
                kind: Kind::Block,
                ..same
            },
            false,
        ),
    ] {
        let mut cluster = Cluster::with_key(enrollment());
        cluster.advance(grant);
        assert_eq!(may_have_signed(&cluster), expected, "after granting {case}");
    }

    for (level, expected) in [(9, false), (10, true), (11, true)] {
        let cluster = Cluster::with_key(Enrollment {
            imports: vec![requests::import(level, Some(0))],
            ..enrollment()
        });
        assert_eq!(
            may_have_signed(&cluster),
            expected,
            "after importing level {level}"
        );
    }
}
