//! Tests request authentication.

use super::*;

#[test]
fn only_requests_of_authorized_clients_are_allowed() {
    let clients = [tz1(), SecretKey::generate(Curve::P256).unwrap()];
    let authorized = clients
        .iter()
        .map(|client| client.public_key().clone())
        .collect();
    let baker = Baker::with_policy(&tz1(), |policy| policy.authorized_keys = authorized);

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

/// Octez signs with a random nonce for P-256, so half of its signatures have a high s.
#[test]
fn an_authentication_may_have_a_high_s() {
    let client = SecretKey::generate(Curve::P256).unwrap();
    let baker = Baker::with_policy(&tz1(), |policy| {
        policy.authorized_keys = vec![client.public_key().clone()];
    });

    let bytes = attestation(Curve::Ed25519, 0x13, 21);
    let signed = authentication::authentication_message(&baker.key.hash(), &bytes);
    let low = client.sign(&signed);
    let high = negate_s(&low);
    assert_ne!(high, low);

    for signature in [low, high] {
        baker.allowed(&Request {
            authentication: Some(signature.to_string()),
            ..baker.request(bytes.clone())
        });
    }
}

/// Turns the P-256 signature (r, s) into the equally valid (r, n - s).
fn negate_s(signature: &Signature) -> Signature {
    const GROUP_ORDER: &str = "ffffffff00000000ffffffffffffffffbce6faada7179e84f3b9cac2fc632551";

    let (r, s) = signature.as_raw().split_at(32);
    let mut negated = hex::decode(GROUP_ORDER).unwrap();
    let mut borrow = false;
    for (byte, subtrahend) in negated.iter_mut().zip(s).rev() {
        let difference = i16::from(*byte) - i16::from(*subtrahend) - i16::from(borrow);
        borrow = difference < 0;
        *byte = difference.rem_euclid(256).try_into().unwrap();
    }

    Signature::from_raw(Curve::P256, &[r, &negated].concat()).unwrap()
}

#[test]
fn the_message_is_checked_before_the_authentication() {
    let authorized = vec![tz1().public_key().clone()];
    let baker = Baker::with_policy(&tz1(), |policy| policy.authorized_keys = authorized);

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
    let proof = PossessionRequest {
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
