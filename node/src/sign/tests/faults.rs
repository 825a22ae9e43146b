//! Tests requests during leader failures and partitions. These faults can make a request fail by
//! its deadline, but must never cause a refusal.

use rules::NodeId;

use super::*;
use crate::cluster::tests::simulation::Hops;
use crate::config::Times;
use crate::peers::FORWARDED_MAX;

fn is_retryable_failure(reply: &Reply) -> bool {
    matches!(reply, Reply::Failed(_)) && reply.to_http().status() == 502
}

#[tokio::test(start_paused = true)]
async fn a_forwarded_request_is_not_forwarded_again_r21() {
    let (world, signer) = start_cluster(3, Curve::Ed25519).await;
    let follower = world.follower().await;
    let path = Arc::clone(&world.nodes[&follower].path);
    let request = sign_request(&signer.key(), attestation(10, 1));
    let forwarded = ForwardContext {
        from: NodeId(9),
        remaining: Duration::from_secs(1),
    };

    let reply = path.sign(request, Some(forwarded)).await;
    std::assert_matches!(reply, Reply::Failed(Failed::NotLeader { .. }));
    assert_eq!(world.forwarded(), 0);
    assert_eq!(signer.signed(), 0);
}

#[tokio::test(start_paused = true)]
async fn a_request_during_an_election_is_signed_p6() {
    let (world, signer) = start_cluster(3, Curve::Ed25519).await;
    for level in 10..15 {
        let leader = world.leader().await;
        let follower = world.follower().await;
        world.cut(leader);
        let reply = world.sign(follower, &signer, attestation(level, 1)).await;
        assert_signed(&reply);
        assert_ne!(world.leader().await, leader);

        world.reconnect(leader);
    }
}

#[tokio::test(start_paused = true)]
async fn an_unanswered_request_is_retried_with_the_next_leader_r21() {
    let (world, signer) = start_cluster(3, Curve::Ed25519).await;
    let leader = world.leader().await;
    let follower = world.follower().await;

    world.set_forwarding(Hops::Silent);
    let request = world.sign(follower, &signer, attestation(10, 1));
    let fault = async {
        // Once the request has been lost, isolate the leader and let forwarding work again.
        while world.forwarded() == 0 {
            tokio::task::yield_now().await;
        }
        world.set_forwarding(Hops::Whole);
        world.cut(leader);
    };
    let (reply, ()) = tokio::join!(request, fault);
    assert_signed(&reply);
    assert!(world.forwarded() >= 1);
}

#[tokio::test(start_paused = true)]
async fn a_lost_reply_is_a_failure_and_the_level_stays_reserved_r15() {
    let (world, signer) = start_cluster(3, Curve::Ed25519).await;
    let follower = world.follower().await;

    world.set_forwarding(Hops::ReplyLost);
    let started = Instant::now();
    let lost = world.sign(follower, &signer, attestation(10, 1)).await;
    assert!(is_retryable_failure(&lost), "{lost:?}");
    assert!(started.elapsed() <= Times::default().deadline + Duration::from_millis(100));

    world.set_forwarding(Hops::Whole);
    let other = world.sign(follower, &signer, attestation(10, 2)).await;
    std::assert_matches!(refusal(&other), Refusal::Conflict { .. });
    assert_signed(&world.sign(follower, &signer, attestation(10, 1)).await);
}

#[tokio::test(start_paused = true)]
async fn requests_fail_by_their_deadline_without_a_quorum_p4() {
    let (world, signer) = start_cluster(3, Curve::Ed25519).await;
    assert_signed(&world.sign(NodeId(1), &signer, attestation(10, 1)).await);

    for node in (1..=3).map(NodeId) {
        world.cut(node);
    }
    let unknown_key = TestSigner::deterministic(Curve::Ed25519).key();

    for node in (1..=3).map(NodeId) {
        for request in [
            sign_request(&signer.key(), attestation(11, 1)),
            sign_request(&signer.key(), attestation(10, 2)),
            sign_request(&signer.key(), attestation(9, 1)),
            sign_request(&unknown_key, attestation(9, 1)),
        ] {
            let started = Instant::now();
            let reply = world.send(node, request).await;
            assert!(is_retryable_failure(&reply), "{reply:?}");
            assert!(started.elapsed() <= Times::default().deadline + Duration::from_millis(100));
        }
    }
    assert_eq!(signer.signed(), 1);

    for node in (1..=3).map(NodeId) {
        world.reconnect(node);
    }
    assert_signed(&world.sign(NodeId(1), &signer, attestation(12, 1)).await);
}

#[tokio::test(start_paused = true)]
async fn requests_fail_immediately_after_one_full_leader_wait() {
    let (world, signer) = start_cluster(3, Curve::Ed25519).await;
    let follower = world.follower().await;
    let request = || sign_request(&signer.key(), attestation(10, 1));
    let leader_wait = Times::default().leader_wait;

    for _outage in 0..2 {
        for node in (1..=3).map(NodeId) {
            world.cut(node);
        }
        let started = Instant::now();
        let delayed = world.send(follower, request()).await;
        assert_eq!(
            delayed.reason().map(Reason::name),
            Some("no_leader"),
            "{delayed:?}"
        );
        assert!(started.elapsed() >= leader_wait && started.elapsed() < Times::default().deadline);

        let started = Instant::now();
        let immediate = world.send(follower, request()).await;
        assert_eq!(immediate, Reply::Failed(Failed::NoLeader { waited_ms: 0 }));
        assert!(
            started.elapsed() < Duration::from_millis(5),
            "{:?}",
            started.elapsed()
        );

        for node in (1..=3).map(NodeId) {
            world.reconnect(node);
        }
        world.leader().await;
        assert_signed(&world.send(follower, request()).await);
    }
}

#[tokio::test(start_paused = true)]
async fn a_node_that_lags_decides_nothing_r20() {
    let (world, signer) = start_cluster(3, Curve::Ed25519).await;
    let lagging = world.follower().await;

    world.cut(lagging);
    let other = (1..=3).map(NodeId).find(|node| *node != lagging).unwrap();
    assert_signed(&world.sign(other, &signer, attestation(20, 1)).await);

    let reply = world.sign(lagging, &signer, attestation(10, 1)).await;
    assert!(is_retryable_failure(&reply), "{reply:?}");

    world.reconnect(lagging);
    let reply = world.sign(lagging, &signer, attestation(10, 1)).await;
    std::assert_matches!(refusal(&reply), Refusal::BelowWatermark { .. }, "{reply:?}");
}

#[tokio::test(start_paused = true)]
async fn an_isolated_leader_does_not_refuse_from_stale_state_r13() {
    let (world, signer) = start_cluster(3, Curve::Ed25519).await;
    let deposed = world.leader().await;

    world.cut(deposed);
    let late = TestSigner::deterministic(Curve::Ed25519);
    world.enroll(&late.key(), SignatureMode::Auto).await;
    let reply = world.sign(deposed, &late, attestation(10, 1)).await;
    assert!(
        is_retryable_failure(&reply),
        "a key enrolled by the new leader must not be refused as unknown: {reply:?}"
    );
    assert_eq!(signer.signed(), 0);
}

#[tokio::test(start_paused = true)]
async fn nothing_is_signed_before_a_quorum_has_fsynced_it_r5() {
    let (world, signer) = start_cluster(3, Curve::Ed25519).await;
    let leader = world.leader().await;

    for (node, other) in &world.nodes {
        if *node != leader {
            other.disk.hold_syncs(true);
        }
    }

    let reply = world.sign(leader, &signer, attestation(10, 1)).await;
    assert!(is_retryable_failure(&reply), "{reply:?}");
    assert_eq!(signer.signed(), 0);

    for node in world.nodes.values() {
        node.disk.hold_syncs(false);
    }
    assert_signed(&world.sign(leader, &signer, attestation(10, 1)).await);
}

#[tokio::test(start_paused = true)]
async fn a_follower_limits_concurrent_forwarded_requests_r43() {
    let signer = TestSigner::deterministic(Curve::Ed25519);
    let limits = Limits {
        in_flight_per_key_max: 100,
        ..Limits::default()
    };
    let world = World::start_with(3, &limits, |_node| vec![signer.shared()]).await;
    world.enroll(&signer.key(), SignatureMode::Auto).await;
    let follower = world.follower().await;

    signer.hang().await;
    let requests = (0..100).map(|_| world.sign(follower, &signer, attestation(10, 1)));
    let mut replies = std::pin::pin!(join_all(requests));
    let soon = Duration::from_millis(500);
    tokio::time::timeout(soon, &mut replies).await.unwrap_err();
    assert_eq!(world.forwarded(), FORWARDED_MAX);

    signer.resume();
    for reply in replies.await {
        assert_signed(&reply);
    }
}
