//! Requests that an authorized key must sign.

use super::*;

#[test]
fn only_requests_of_authorized_clients_are_allowed() {
    let clients = [tz1(), SecretKey::generate(Curve::P256).unwrap()];
    let authorized = clients
        .iter()
        .map(|client| client.public_key().clone())
        .collect();
    let baker = Baker::new(
        &tz1(),
        Enrollment {
            policy: Policy {
                authorized_keys: authorized,
                ..enrollment().policy
            },
            ..enrollment()
        },
    );
    let bytes = attestation(Curve::Ed25519, 0x13, 21);
    let signed_by = |client: &SecretKey, key: &PublicKey, bytes: &[u8]| {
        let signed = authentication::authentication_message(&key.hash(), bytes);
        Request {
            authentication: Some(client.sign(&signed).to_string()),
            ..baker.request(attestation(Curve::Ed25519, 0x13, 21))
        }
    };
    assert_eq!(
        baker.refused(&baker.request(bytes.clone())),
        Refusal::NotAuthenticated
    );
    for client in &clients {
        baker.allowed(&signed_by(client, &baker.key, &bytes));
    }
    let stranger = tz1();
    for wrong in [
        signed_by(&stranger, &baker.key, &bytes),
        signed_by(&clients[0], stranger.public_key(), &bytes),
        signed_by(
            &clients[0],
            &baker.key,
            &attestation(Curve::Ed25519, 0x12, 20),
        ),
        Request {
            authentication: Some("edsigtXomBK".to_owned()),
            ..baker.request(bytes.clone())
        },
    ] {
        assert_eq!(baker.refused(&wrong), Refusal::BadAuthentication);
    }
}

/// Octez signs with a random nonce for P-256, so every second signature has a high s.
#[test]
fn an_authentication_may_have_a_high_s() {
    let client = SecretKey::generate(Curve::P256).unwrap();
    let baker = Baker::new(
        &tz1(),
        Enrollment {
            policy: Policy {
                authorized_keys: vec![client.public_key().clone()],
                ..enrollment().policy
            },
            ..enrollment()
        },
    );
    let bytes = attestation(Curve::Ed25519, 0x13, 21);
    let signed = authentication::authentication_message(&baker.key.hash(), &bytes);
    let low = client.sign(&signed);
    let (r, s) = low.as_raw().split_at(32);
    // The order of the group minus s.
    let order = hex::decode("ffffffff00000000ffffffffffffffffbce6faada7179e84f3b9cac2fc632551");
    let mut high = order.unwrap();
    let mut borrowed = false;
    for (digit, minus) in high.iter_mut().zip(s).rev() {
        let (first, one) = digit.overflowing_sub(u8::from(borrowed));
        let (second, two) = first.overflowing_sub(*minus);
        (*digit, borrowed) = (second, one || two);
    }
    let high = Signature::from_raw(Curve::P256, &[r, &high].concat()).unwrap();
    assert_ne!(high, low);
    for signature in [low, high] {
        baker.allowed(&Request {
            authentication: Some(signature.to_string()),
            ..baker.request(bytes.clone())
        });
    }
}

#[test]
fn the_message_is_checked_before_the_authentication() {
    let authorized = vec![tz1().public_key().clone()];
    let baker = Baker::new(
        &tz1(),
        Enrollment {
            policy: Policy {
                authorized_keys: authorized,
                ..enrollment().policy
            },
            ..enrollment()
        },
    );
    let name = OperationName::Ballot;
    assert_eq!(
        baker.refused(&baker.request(ballot(0))),
        Refusal::OperationNotAllowed { name }
    );
}

#[test]
fn an_allowed_request_identifies_the_baker_that_authenticated_it() {
    let clients = [tz1(), tz1()];
    let mut enrollment = enrollment();
    enrollment.policy.authorized_keys = clients
        .iter()
        .map(|client| client.public_key().clone())
        .collect();
    let baker = Baker::new(&tz1(), enrollment);
    let bytes = attestation(Curve::Ed25519, 0x13, 21);
    let signed = authentication::authentication_message(&baker.key.hash(), &bytes);

    for client in clients {
        let authentication = Some(client.sign(&signed).to_string());
        let request = Request {
            authentication,
            authorized_only: true,
            ..baker.request(bytes.clone())
        };
        let PolicyDecision::Consensus(allowed) = baker.allowed(&request) else {
            panic!("an attestation is a consensus message");
        };
        assert_eq!(allowed.baker(), Some(client.public_key().hash()));
    }
}

#[test]
fn a_listener_that_requires_authentication_refuses_keys_without_authorized_keys() {
    let baker = Baker::new(
        &SecretKey::generate(Curve::Bls12_381).unwrap(),
        enrollment(),
    );
    let vote = Request {
        authorized_only: true,
        ..baker.request(attestation(Curve::Bls12_381, 0x13, 41))
    };
    assert_eq!(baker.refused(&vote), Refusal::NoAuthorizedKeys);

    let requester = Requester::Client {
        authentication: None,
    };
    let proof = ProveRequest {
        key: baker.key.hash(),
        bls_pk: None,
        requester,
        authorized_only: true,
    };
    assert_eq!(
        refusal(policy::allow_possession(&baker.cluster.state, &proof)),
        Some(Refusal::NoAuthorizedKeys)
    );
}
