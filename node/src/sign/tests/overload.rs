//! Tests the retries of a request that times out while it waits for its signature.

use tezos::authentication::authentication_message;
use tezos::{ChainId, Level, SecretKey};
use tokio::time::sleep;

use super::*;

/// Long enough for a request to reach the keystore.
const MOMENT: Duration = Duration::from_millis(200);

/// Sends a request for level 10 that times out, and leaves the signer hanging.
async fn time_out(world: &World, signer: &TestSigner) {
    signer.hang().await;
    let leader = world.leader().await;
    let reply = world.sign(leader, signer, attestation(10, 1)).await;
    assert_eq!(reply, Reply::Failed(Failed::TimedOut));
}

/// Retries that request through a follower, and lets the signer continue once it has arrived.
async fn retry_and_resume(world: &World, signer: &TestSigner) -> Reply {
    retry_on_and_resume(world, world.follower().await, signer).await
}

async fn retry_on_and_resume(world: &World, node: NodeId, signer: &TestSigner) -> Reply {
    let retry = world.sign(node, signer, attestation(10, 1));
    let resume = async {
        sleep(MOMENT).await;
        signer.resume();
    };
    tokio::join!(retry, resume).0
}

#[tokio::test(start_paused = true)]
async fn retries_add_no_signature_to_an_overloaded_leader() {
    for signer in [
        TestSigner::deterministic(Curve::Ed25519),
        TestSigner::random(),
    ] {
        let world = World::start(3, &[signer.shared()]).await;
        world.enroll(&signer.key(), SignatureMode::Auto).await;
        time_out(&world, &signer).await;

        let leader = world.leader().await;
        let first_retry = world.sign(leader, &signer, attestation(10, 1)).await;
        assert_eq!(first_retry, Reply::Failed(Failed::TimedOut));

        let reply = retry_and_resume(&world, &signer).await;
        let message = attestation(10, 1);
        signer.key().verify(&message, &signature(&reply)).unwrap();
        assert_eq!(signer.signed(), 1);
    }
}

#[tokio::test(start_paused = true)]
async fn simultaneous_retries_all_receive_the_signature() {
    let (world, signer) = start_cluster(3, Curve::Ed25519).await;
    time_out(&world, &signer).await;

    let (first, second) = tokio::join!(
        world.sign(NodeId(1), &signer, attestation(10, 1)),
        retry_and_resume(&world, &signer)
    );
    assert_eq!(signature(&first), signature(&second));
    assert_eq!(signer.signed(), 2, "only one of them starts over");
}

#[tokio::test(start_paused = true)]
async fn a_conflicting_request_cannot_take_over_an_attempt() {
    let (world, signer) = start_cluster(3, Curve::Ed25519).await;
    time_out(&world, &signer).await;

    let conflict = world.sign(NodeId(1), &signer, attestation(10, 2)).await;
    std::assert_matches!(refusal(&conflict), Refusal::Conflict { .. });
    assert_signed(&retry_and_resume(&world, &signer).await);
}

#[tokio::test(start_paused = true)]
async fn a_retry_starts_over_if_the_earlier_attempt_fails() {
    let (world, signer) = start_cluster(3, Curve::Ed25519).await;
    time_out(&world, &signer).await;
    signer.set_failing(true);

    let reply = retry_and_resume(&world, &signer).await;
    std::assert_matches!(reply, Reply::Failed(Failed::CannotSign { .. }));
    assert_eq!(signer.signed(), 2);
}

#[tokio::test(start_paused = true)]
async fn a_retry_is_refused_once_an_operator_has_stopped_the_message_r25() {
    for should_disable in [true, false] {
        let (world, signer) = start_cluster(3, Curve::Ed25519).await;
        time_out(&world, &signer).await;

        let key = signer.key().hash();
        let command = if should_disable {
            OperatorCommand::Disable { key, generation: 1 }
        } else {
            OperatorCommand::RaiseWatermark {
                key,
                generation: 1,
                chain: ChainId::MAINNET,
                kind: None,
                level: Level::new(10).unwrap(),
            }
        };
        world.command(command).await;

        let reply = retry_and_resume(&world, &signer).await;
        if should_disable {
            assert_eq!(refusal(&reply), Refusal::Disabled);
        } else {
            std::assert_matches!(refusal(&reply), Refusal::BelowWatermark { .. });
        }
    }
}

/// The other nodes could have disabled the key in the meantime.
#[tokio::test(start_paused = true)]
async fn an_isolated_leader_lets_no_retry_take_over_r25() {
    for mode in [SignatureMode::Auto, SignatureMode::Recorded] {
        let signer = TestSigner::deterministic(Curve::Ed25519);
        let world = World::start(3, &[signer.shared()]).await;
        world.enroll(&signer.key(), mode).await;
        time_out(&world, &signer).await;
        let leader = world.leader().await;
        world.cut(leader);

        let reply = retry_on_and_resume(&world, leader, &signer).await;
        std::assert_matches!(reply, Reply::Failed(_));
    }
}

#[tokio::test(start_paused = true)]
async fn a_retry_is_refused_once_a_redundant_baker_has_moved_on_r47() {
    let signer = TestSigner::deterministic(Curve::Ed25519);
    let [first, second] = [(); 2].map(|()| SecretKey::generate(Curve::Ed25519).unwrap());
    let world = World::start(1, &[signer.shared()]).await;
    let mut enrollment = world::enrollment(&signer.key(), SignatureMode::Auto);
    enrollment.policy.authorized_keys =
        vec![first.public_key().clone(), second.public_key().clone()];
    let enroll = OperatorCommand::Enroll(Box::new(enrollment));
    world.command(enroll).await;

    let request_vote = |baker: &SecretKey, kind, round| {
        let request = sign_request(&signer.key(), vote(kind, 10, round, 1));
        let SignerRequest::Sign(mut request) = request else {
            panic!()
        };
        let message = authentication_message(&request.key, &request.bytes);
        request.authentication = Some(baker.sign(&message).to_string());
        world.send(NodeId(1), SignerRequest::Sign(request))
    };

    signer.hang().await;
    request_vote(&first, Kind::Attestation, 0).await;
    request_vote(&first, Kind::Preattestation, 1).await;
    request_vote(&second, Kind::Preattestation, 1).await;

    let reply = request_vote(&first, Kind::Attestation, 0).await;
    std::assert_matches!(refusal(&reply), Refusal::OtherBaker { .. });
}
