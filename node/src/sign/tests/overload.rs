//! Tests the retries of a request that times out while it waits for its signature.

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
    let retry = world.sign(world.follower().await, signer, attestation(10, 1));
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
    assert!(matches!(refusal(&conflict), Refusal::Conflict { .. }));
    assert_signed(&retry_and_resume(&world, &signer).await);
}

#[tokio::test(start_paused = true)]
async fn a_retry_starts_over_if_the_earlier_attempt_fails() {
    let (world, signer) = start_cluster(3, Curve::Ed25519).await;
    time_out(&world, &signer).await;
    signer.set_failing(true);

    let reply = retry_and_resume(&world, &signer).await;
    assert!(
        matches!(reply, Reply::Failed(Failed::CannotSign { .. })),
        "{reply:?}"
    );
    assert_eq!(signer.signed(), 2);
}
