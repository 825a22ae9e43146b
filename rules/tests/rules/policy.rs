//! Tests the policy check that the leader runs before it proposes an entry.

mod authorized_keys;
mod costs;
mod messages;

use rules::command::{Advance, Enrollment, OperatorCommand, PermitSubject, Refusal};
use rules::policy::{self, PolicyDecision, PossessionRequest, Request, Requester};
use rules::state::{KeyRole, Policy};
use tezos::message::SignableMessage;
use tezos::possession::RegistrationProof;
use tezos::{Ballot, Curve, Kind, OperationName, PublicKey, SecretKey, Signature, authentication};

use crate::requests::{self, CHAIN, Cluster, OTHER_CHAIN, level_round, listed, message};

/// Returns an enrollment with a nonzero first level, which the policy check requires.
fn enrollment() -> Enrollment {
    requests::enrollment_with(|policy| policy.chains = listed(&[(CHAIN, 1)]))
}

/// Encodes a preattestation or attestation at level 10, round 0.
fn attestation(curve: Curve, magic: u8, tag: u8) -> Vec<u8> {
    let mut bytes = vec![magic];
    bytes.extend(CHAIN.0);
    bytes.extend([7; 32]);
    bytes.push(tag);
    if curve != Curve::Bls12_381 {
        bytes.extend([0; 2]);
    }
    bytes.extend(10u32.to_be_bytes());
    bytes.extend(0u32.to_be_bytes());
    bytes.extend([9; 32]);
    bytes
}

/// Encodes a ballot operation. The vote is 0 for yay, 1 for nay and 2 for pass.
fn ballot(vote: u8) -> Vec<u8> {
    let mut bytes = vec![0x03];
    bytes.extend([7; 32]);
    bytes.push(6);
    bytes.extend([0; 21]);
    bytes.extend(1u32.to_be_bytes());
    bytes.extend([8; 32]);
    bytes.push(vote);
    bytes
}

/// A cluster with one enrolled key.
struct Baker {
    cluster: Cluster,
    key: PublicKey,
}

impl Baker {
    fn new(secret: &SecretKey, enrollment: Enrollment) -> Self {
        let key = secret.public_key().clone();
        let enrollment = Enrollment {
            public_key: key.clone(),
            ..enrollment
        };
        Self {
            cluster: Cluster::with_key(enrollment),
            key,
        }
    }

    fn with_policy(secret: &SecretKey, adjust: impl FnOnce(&mut Policy)) -> Self {
        let mut enrollment = enrollment();
        adjust(&mut enrollment.policy);
        Self::new(secret, enrollment)
    }

    fn request(&self, bytes: Vec<u8>) -> Request {
        Request {
            key: self.key.hash(),
            message: SignableMessage::decode(self.key.curve(), bytes).unwrap(),
            authentication: None,
            version: None,
            authorized_only: false,
        }
    }

    fn allowed(&self, request: &Request) -> PolicyDecision {
        match policy::allow(&self.cluster.state, request) {
            PolicyDecision::Refused(refusal) => panic!("refused: {refusal}"),
            allowed => allowed,
        }
    }

    fn refused(&self, request: &Request) -> Refusal {
        refusal(policy::allow(&self.cluster.state, request)).expect("a refusal")
    }

    fn prove(&self, bls_pk: Option<&PublicKey>, requester: Requester) -> Option<Refusal> {
        let request = PossessionRequest {
            key: self.key.hash(),
            bls_pk: bls_pk.cloned(),
            requester,
            authorized_only: false,
        };
        refusal(policy::allow_possession(&self.cluster.state, &request))
    }
}

fn refusal(decision: PolicyDecision) -> Option<Refusal> {
    match decision {
        PolicyDecision::Refused(refusal) => Some(refusal),
        PolicyDecision::Consensus(_) | PolicyDecision::NonConsensus(_) => None,
    }
}

fn tz1() -> SecretKey {
    SecretKey::generate(Curve::Ed25519).unwrap()
}

#[test]
fn a_key_that_is_not_enrolled_is_unknown() {
    let baker = Baker::new(&tz1(), enrollment());
    let stranger = tz1();
    let request = baker.request(attestation(Curve::Ed25519, 0x13, 21));
    let request = Request {
        key: stranger.public_key().hash(),
        ..request
    };
    assert_eq!(baker.refused(&request), Refusal::UnknownKey);
}

#[test]
fn a_listed_chain_without_a_first_level_is_refused() {
    let mut baker = Baker::new(&tz1(), requests::enrollment());
    let vote = || attestation(Curve::Ed25519, 0x13, 21);
    let chain = CHAIN;
    assert_eq!(
        baker.refused(&baker.request(vote())),
        Refusal::NoFirstLevel { chain }
    );

    // If the key has already signed under an older version, its watermark is enough.
    let advance = Advance {
        key: baker.key.hash(),
        ..requests::block(level_round(1, 0), message(1))
    };
    baker.cluster.advance(advance);
    baker.allowed(&baker.request(vote()));
}

#[test]
fn the_policy_distinguishes_consensus_messages_from_operations() {
    let baker = Baker::with_policy(&tz1(), |policy| {
        policy.operations = [OperationName::Ballot].into();
        policy.ballots = [Ballot::Yay].into();
    });

    let vote = baker.allowed(&baker.request(attestation(Curve::Ed25519, 0x13, 21)));
    std::assert_matches!(vote, PolicyDecision::Consensus(_));
    let yay = baker.allowed(&baker.request(ballot(0)));
    std::assert_matches!(yay, PolicyDecision::NonConsensus(_));
}

#[test]
fn only_listed_kinds_chains_and_operations_are_allowed() {
    let baker = Baker::with_policy(&tz1(), |policy| policy.kinds = [Kind::Block].into());
    let vote = || baker.request(attestation(Curve::Ed25519, 0x13, 21));
    assert_eq!(
        baker.refused(&vote()),
        Refusal::KindNotAllowed {
            kind: Kind::Attestation
        }
    );

    let baker = Baker::with_policy(&tz1(), |policy| policy.chains = listed(&[(OTHER_CHAIN, 0)]));
    let vote = baker.request(attestation(Curve::Ed25519, 0x13, 21));
    assert_eq!(
        baker.refused(&vote),
        Refusal::ChainNotAllowed { chain: CHAIN }
    );

    let name = OperationName::Ballot;
    assert_eq!(
        baker.refused(&baker.request(ballot(0))),
        Refusal::OperationNotAllowed { name }
    );

    let baker = Baker::with_policy(&tz1(), |policy| {
        policy.operations = [name].into();
        policy.ballots = [Ballot::Yay].into();
    });
    assert_eq!(
        baker.refused(&baker.request(ballot(1))),
        Refusal::BallotNotAllowed {
            ballot: Ballot::Nay
        }
    );
}

#[test]
fn a_companion_key_signs_only_tz4_attestations() {
    let secret = SecretKey::generate(Curve::Bls12_381).unwrap();
    let baker = Baker::with_policy(&secret, |policy| {
        policy.role = KeyRole::Companion;
        policy.kinds = [Kind::Attestation].into();
    });

    let vote = baker.request(attestation(Curve::Bls12_381, 0x13, 41));
    baker.allowed(&vote);
    let other = baker.request(attestation(Curve::Bls12_381, 0x12, 40));
    assert_eq!(baker.refused(&other), Refusal::CompanionKey);
}

#[test]
fn only_tz4_keys_need_signature_version_2_or_later() {
    let bls = SecretKey::generate(Curve::Bls12_381).unwrap();
    let baker = Baker::new(&bls, enrollment());
    let with_version = |version| Request {
        version,
        ..baker.request(attestation(Curve::Bls12_381, 0x13, 41))
    };

    for version in [None, Some(2), Some(3), Some(4), Some(u8::MAX)] {
        baker.allowed(&with_version(version));
    }
    for version in [0, 1] {
        assert_eq!(
            baker.refused(&with_version(Some(version))),
            Refusal::VersionNotSupported { version }
        );
    }

    let baker = Baker::new(&tz1(), enrollment());
    for version in [0, 3, 4, 255] {
        let request = baker.request(attestation(Curve::Ed25519, 0x13, 21));
        baker.allowed(&Request {
            version: Some(version),
            ..request
        });
    }
}

#[test]
fn only_bls_keys_prove_possession_of_bls_keys() {
    let bls = SecretKey::generate(Curve::Bls12_381).unwrap();
    let tz4 = Baker::new(&bls, enrollment());
    let tz1 = Baker::new(&tz1(), enrollment());
    let client = || Requester::Client {
        authentication: None,
    };

    assert_eq!(tz4.prove(None, client()), None);
    assert_eq!(
        tz4.prove(Some(&tz1.key), client()),
        Some(Refusal::NotBlsKey)
    );
    assert_eq!(tz1.prove(None, client()), Some(Refusal::NotBlsKey));

    let unknown = Baker {
        cluster: tz1.cluster,
        key: tz4.key,
    };
    assert_eq!(
        unknown.prove(None, Requester::Operator),
        Some(Refusal::UnknownKey)
    );
}

#[test]
fn a_key_proves_only_its_own_registration_and_only_on_its_chains() {
    let delegate = tz1().public_key().hash();
    let on = |chain| Requester::Registration { chain, delegate };

    for curve in Curve::ALL {
        let baker = Baker::with_policy(&SecretKey::generate(*curve).unwrap(), |policy| {
            policy.authorized_keys = vec![tz1().public_key().clone()];
        });
        assert_eq!(
            baker.prove(None, on(OTHER_CHAIN)),
            Some(Refusal::ChainNotAllowed { chain: OTHER_CHAIN })
        );
        assert_eq!(
            baker.prove(Some(&baker.key), on(CHAIN)),
            Some(Refusal::ForeignProof)
        );

        let request = PossessionRequest {
            key: baker.key.hash(),
            bls_pk: None,
            requester: on(CHAIN),
            authorized_only: false,
        };
        let PolicyDecision::NonConsensus(allowed) =
            policy::allow_possession(&baker.cluster.state, &request)
        else {
            panic!("a {curve} key cannot be registered")
        };

        let expected = RegistrationProof::new(&baker.key, CHAIN, delegate);
        let subject = allowed.subject();
        assert_eq!(subject.message(), expected.bytes());
        assert_eq!(subject.digest(), expected.digest());
        assert!(subject.is_proof());

        // Every version and every policy accepts this entry.
        let no_operations = PermitSubject::Operation {
            names: [].into(),
            ballots: [].into(),
        };
        assert_eq!(subject.to_permit_subject(), no_operations);
    }
}

#[test]
fn an_operation_is_not_a_proof() {
    let baker = Baker::with_policy(&tz1(), |policy| {
        policy.operations = [OperationName::Ballot].into();
        policy.ballots = [Ballot::Yay].into();
    });
    let PolicyDecision::NonConsensus(allowed) = baker.allowed(&baker.request(ballot(0))) else {
        panic!("a ballot is not a consensus message")
    };
    assert!(!allowed.subject().is_proof());
}

#[test]
fn a_proof_of_possession_is_authenticated_as_in_octez() {
    let own = SecretKey::generate(Curve::Bls12_381).unwrap();
    let other = SecretKey::generate(Curve::Bls12_381).unwrap();
    let client = tz1();
    let stranger = tz1();
    let baker = Baker::with_policy(&own, |policy| {
        policy.authorized_keys = vec![client.public_key().clone()];
    });

    let another = other.public_key();
    let prove = |bls_pk: Option<&PublicKey>, authentication: Option<String>| {
        baker.prove(bls_pk, Requester::Client { authentication })
    };
    let sign = |secret: &SecretKey, key: &PublicKey, bls_pk: Option<&PublicKey>| {
        let signed = authentication::possession_authentication_message(&key.hash(), bls_pk);
        Some(secret.sign(&signed).to_string())
    };

    for bls_pk in [None, Some(another)] {
        assert_eq!(prove(bls_pk, None), Some(Refusal::NotAuthenticated));
        assert_eq!(
            prove(bls_pk, sign(&client, &baker.key, bls_pk)),
            bls_pk.map(|_| Refusal::ForeignProof)
        );
        let signing = authentication::authentication_message(
            &baker.key.hash(),
            bls_pk.map_or(&[], PublicKey::as_raw),
        );
        for wrong in [
            sign(&stranger, &baker.key, bls_pk),
            sign(&client, another, bls_pk),
            // The signature covers a `bls_pk` that the request lacks, or vice versa.
            sign(&client, &baker.key, bls_pk.xor(Some(another))),
            sign(&client, &baker.key, Some(&baker.key)),
            Some(client.sign(&signing).to_string()),
        ] {
            assert_eq!(prove(bls_pk, wrong), Some(Refusal::BadAuthentication));
        }
    }
    assert_eq!(baker.prove(None, Requester::Operator), None);
}

#[test]
fn policy_ignores_whether_a_key_is_enabled_p4() {
    // Only a committed entry can refuse a disabled key, because the local state can be stale.
    let mut baker = Baker::new(&tz1(), enrollment());
    let key = baker.key.hash();
    baker
        .cluster
        .command(OperatorCommand::Disable { key, generation: 1 });
    baker.allowed(&baker.request(attestation(Curve::Ed25519, 0x13, 21)));
}
