//! Tests message validation, request authentication and key policies through the sign path.

use rules::NodeId;

use super::*;

#[tokio::test(start_paused = true)]
async fn an_undecodable_message_is_refused() {
    let (world, signer) = start_cluster(1, Curve::Ed25519).await;
    let mut longer = attestation(10, 1);
    longer.push(0);

    for bytes in [
        longer,
        vec![0x04, 1],
        vec![0x13],
        vec![0xff; 50],
        Vec::new(),
    ] {
        let reply = world
            .send(NodeId(1), sign_request(&signer.key(), bytes))
            .await;
        assert_eq!(reply.to_http().status(), 400, "{reply:?}");
    }

    assert_eq!(signer.signed(), 0);
}

#[tokio::test(start_paused = true)]
async fn unknown_keys_and_plain_http_are_refused() {
    let (world, signer) = start_cluster(3, Curve::Ed25519).await;
    let unknown_key = TestSigner::deterministic(Curve::Ed25519).key();

    for node in (1..=3).map(NodeId) {
        let reply = world
            .send(node, sign_request(&unknown_key, attestation(10, 1)))
            .await;
        assert_eq!(refusal(&reply), Refusal::UnknownKey);
        assert_eq!(reply.to_http().status(), 404);
    }

    let mut plain = sign_request(&signer.key(), attestation(10, 1));
    let SignerRequest::Sign(sign) = &mut plain else {
        panic!()
    };
    sign.authorized_only = true;
    let reply = world.send(NodeId(2), plain).await;
    assert_eq!(
        (
            reply.to_http().status().as_u16(),
            reply.reason().map(Reason::name)
        ),
        (403, Some("plain_http"))
    );
    assert_eq!(signer.signed(), 0);
}

#[tokio::test(start_paused = true)]
async fn only_authorized_clients_get_a_signature() {
    let signer = TestSigner::deterministic(Curve::Ed25519);
    let client = tezos::SecretKey::generate(Curve::Secp256k1).unwrap();
    let world = World::start(3, &[signer.shared()]).await;
    let mut enrollment = world::enrollment(&signer.key(), SignatureMode::Auto);
    enrollment.policy.authorized_keys = vec![client.public_key().clone()];
    world
        .command(OperatorCommand::Enroll(Box::new(enrollment)))
        .await;

    let message = attestation(10, 1);
    let authenticated = |client: &tezos::SecretKey, bytes: &[u8]| {
        let signed = tezos::authentication::authentication_message(&signer.key().hash(), bytes);
        let SignerRequest::Sign(mut sign) = sign_request(&signer.key(), message.clone()) else {
            panic!()
        };
        sign.authentication = Some(client.sign(&signed).to_string());
        sign.authorized_only = true;
        SignerRequest::Sign(sign)
    };

    let unauthorized_key = tezos::SecretKey::generate(Curve::Secp256k1).unwrap();
    for (node, request, status) in [
        (1, sign_request(&signer.key(), message.clone()), 401),
        (2, authenticated(&unauthorized_key, &message), 403),
        (3, authenticated(&client, &attestation(11, 1)), 403),
    ] {
        assert_eq!(
            world.send(NodeId(node), request).await.to_http().status(),
            status
        );
    }

    assert_eq!(signer.signed(), 0);

    let reply = world
        .send(NodeId(2), authenticated(&client, &message))
        .await;
    assert_eq!(reply.to_http().status(), 200);
}

#[tokio::test(start_paused = true)]
async fn every_node_refuses_a_disabled_key() {
    let (world, signer) = start_cluster(3, Curve::Ed25519).await;
    let key = signer.key().hash();
    world
        .command(OperatorCommand::Disable { key, generation: 1 })
        .await;

    for node in (1..=3).map(NodeId) {
        let reply = world.sign(node, &signer, attestation(10, 1)).await;
        assert_eq!(refusal(&reply), Refusal::Disabled);
        assert_eq!(reply.to_http().status(), 409);
    }
}

#[tokio::test(start_paused = true)]
async fn only_a_bls_key_gets_a_proof_of_possession() {
    let bls = TestSigner::deterministic(Curve::Bls12_381);
    let other = TestSigner::deterministic(Curve::Ed25519);
    let world = World::start(3, &[bls.shared(), other.shared()]).await;
    world.enroll(&bls.key(), SignatureMode::Auto).await;
    world.enroll(&other.key(), SignatureMode::Auto).await;
    let follower = world.follower().await;

    let prove = |key: &PublicKey, authorized_only| {
        SignerRequest::Prove(PossessionRequest {
            key: key.hash(),
            bls_pk: None,
            requester: Requester::Operator,
            authorized_only,
        })
    };

    let Reply::Proven { proof } = world.send(follower, prove(&bls.key(), false)).await else {
        panic!("no proof")
    };
    let possession = tezos::possession::ProofOfPossession::new(&bls.key(), None).unwrap();
    let message = possession.bytes();
    bls.key().verify_possession(message, &proof).unwrap();

    for (key, authorized_only, reason) in
        [(&other, false, "not_bls_key"), (&bls, true, "plain_http")]
    {
        let reply = world
            .send(follower, prove(&key.key(), authorized_only))
            .await;
        assert_eq!(
            (
                reply.to_http().status().as_u16(),
                reply.reason().map(Reason::name)
            ),
            (403, Some(reason))
        );
    }
}

#[tokio::test(start_paused = true)]
async fn a_follower_forwards_the_authentication_of_a_proof() {
    let bls = TestSigner::deterministic(Curve::Bls12_381);
    let client = tezos::SecretKey::generate(Curve::Ed25519).unwrap();
    let world = World::start(3, &[bls.shared()]).await;
    let mut enrollment = world::enrollment(&bls.key(), SignatureMode::Auto);
    enrollment.policy.authorized_keys = vec![client.public_key().clone()];
    world
        .command(OperatorCommand::Enroll(Box::new(enrollment)))
        .await;
    let follower = world.follower().await;

    let key = bls.key().hash();
    let signed = tezos::authentication::possession_authentication_message(&key, None);

    for (authentication, status) in [(None, 401), (Some(client.sign(&signed).to_string()), 200)] {
        let request = SignerRequest::Prove(PossessionRequest {
            key,
            bls_pk: None,
            requester: Requester::Client { authentication },
            authorized_only: true,
        });
        assert_eq!(
            world.send(follower, request).await.to_http().status(),
            status
        );
    }
}
