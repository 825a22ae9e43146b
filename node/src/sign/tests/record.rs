//! Tests that only the first recorded signature of a message is ever released, whatever fails (P2,
//! R14). Like most HSMs, the signer produces a different signature each time.

use rules::NodeId;
use tezos::SecretKey;
use tezos::authentication::authentication_message;

use super::*;

async fn start_hsm_cluster() -> (World, TestSigner) {
    let hsm = TestSigner::random();
    let world = World::start(3, &[hsm.shared()]).await;
    world.enroll(&hsm.key(), SignatureMode::Recorded).await;
    (world, hsm)
}

fn released(replies: &[Reply]) -> Vec<Signature> {
    replies
        .iter()
        .filter(|reply| matches!(reply, Reply::Signed { .. }))
        .map(signature)
        .collect()
}

#[tokio::test(start_paused = true)]
async fn the_random_test_signer_never_repeats_a_signature() {
    let (world, hsm) = start_hsm_cluster().await;
    let first = signature(&world.sign(NodeId(1), &hsm, attestation(10, 1)).await);
    let other = TestSigner::deterministic(Curve::P256);
    world.enroll(&other.key(), SignatureMode::Recorded).await;
    hsm.key().verify(&attestation(10, 1), &first).unwrap();
    let second = signature(&world.sign(NodeId(1), &hsm, attestation(11, 1)).await);
    assert_ne!(first.as_raw()[..32], second.as_raw()[..32], "k repeats");
    assert_eq!(hsm.signed(), 2);
}

#[tokio::test(start_paused = true)]
async fn concurrent_identical_requests_receive_the_same_signature_p2() {
    let (world, hsm) = start_hsm_cluster().await;
    for level in 10..20 {
        let pending = (0..24).map(|n| world.sign(NodeId(n % 3 + 1), &hsm, attestation(level, 1)));
        let replies = join_all(pending).await;
        let signatures = released(&replies);
        assert_eq!(signatures.len(), 24, "{replies:?}");
        assert!(signatures.iter().all(|other| *other == signatures[0]));

        hsm.key()
            .verify(&attestation(level, 1), &signatures[0])
            .unwrap();
    }
    assert!(
        hsm.signed() > 10,
        "no race ever happened, so nothing was tested"
    );
}

#[tokio::test(start_paused = true)]
async fn a_retry_receives_the_recorded_signature_after_a_failover_p3() {
    let (world, hsm) = start_hsm_cluster().await;
    let first = signature(&world.sign(NodeId(1), &hsm, attestation(10, 1)).await);
    hsm.hang().await;
    let leader = world.leader().await;
    world.cut(leader);

    for node in (1..=3).map(NodeId).filter(|node| *node != leader) {
        let reply = world.sign(node, &hsm, attestation(10, 1)).await;
        assert_eq!(
            reply,
            Reply::Signed {
                signature: first.clone(),
                replayed: true
            }
        );
    }

    assert_eq!(hsm.signed(), 1);
}

#[tokio::test(start_paused = true)]
async fn watermarks_and_signatures_survive_a_cluster_wide_power_cut() {
    let (mut world, hsm) = start_hsm_cluster().await;
    let request = |payload| sign_request(&hsm.key(), attestation(10, payload));

    let first = signature(&world.send(NodeId(1), request(1)).await);
    world.cut_power(&[hsm.shared()]).await;
    let conflict = refusal(&world.send(NodeId(1), request(2)).await);
    std::assert_matches!(conflict, Refusal::Conflict { .. });

    let repeated = Reply::Signed {
        signature: first,
        replayed: true,
    };
    assert_eq!(world.send(NodeId(1), request(1)).await, repeated);
}

#[tokio::test(start_paused = true)]
async fn a_lost_signature_is_replaced_by_the_first_recorded_one_r14() {
    let (world, hsm) = start_hsm_cluster().await;
    hsm.set_failing(true);

    let reply = world.sign(NodeId(1), &hsm, attestation(10, 1)).await;
    assert_eq!(reply.reason().map(Reason::name), Some("cannot_sign"));
    assert_eq!(hsm.signed(), 1, "signed, then lost");

    hsm.set_failing(false);
    let conflict = world.sign(NodeId(2), &hsm, attestation(10, 2)).await;
    std::assert_matches!(
        refusal(&conflict),
        Refusal::Conflict { .. },
        "the level and round must stay reserved"
    );

    let winner = signature(&world.sign(NodeId(2), &hsm, attestation(10, 1)).await);
    assert_eq!(
        signature(&world.sign(NodeId(3), &hsm, attestation(10, 1)).await),
        winner
    );
}

#[tokio::test(start_paused = true)]
async fn a_replaced_leader_releases_no_other_signature_r13() {
    let (world, hsm) = start_hsm_cluster().await;
    let leader = world.leader().await;

    hsm.hang().await;
    // The signer hangs after the grant. The leader is cut off, and only then signs.
    let request = sign_request(&hsm.key(), attestation(10, 1));
    let pending = world.send(leader, request.clone());
    let cut = async {
        tokio::time::sleep(Duration::from_millis(100)).await;
        world.cut(leader);
        hsm.resume();
    };
    let (unknown, ()) = tokio::join!(pending, cut);
    std::assert_matches!(unknown, Reply::Failed(_));
    assert_eq!(hsm.signed(), 1);

    let other = (1..=3).map(NodeId).find(|node| *node != leader).unwrap();
    let conflict = sign_request(&hsm.key(), attestation(10, 2));
    let conflict = refusal(&world.send(other, conflict).await);
    std::assert_matches!(conflict, Refusal::Conflict { .. });

    let winner = signature(&world.send(other, request.clone()).await);
    world.reconnect(leader);

    for node in (1..=3).map(NodeId) {
        assert_eq!(signature(&world.send(node, request.clone()).await), winner);
    }
    assert_eq!(hsm.signed(), 2);
}

#[tokio::test(start_paused = true)]
async fn an_overtaken_grant_releases_nothing() {
    let (world, hsm) = start_hsm_cluster().await;
    let leader = world.leader().await;

    hsm.hang().await;
    let earlier = world.sign(leader, &hsm, attestation(10, 1));
    let later = async {
        tokio::time::sleep(Duration::from_millis(100)).await;
        let later = world.sign(leader, &hsm, attestation(11, 1));
        let resume = async {
            tokio::time::sleep(Duration::from_millis(100)).await;
            hsm.resume();
        };
        tokio::join!(later, resume).0
    };
    let (earlier, later) = tokio::join!(earlier, later);
    std::assert_matches!(refusal(&earlier), Refusal::Overtaken { .. }, "{earlier:?}");
    assert_eq!(earlier.to_http().status(), 409);
    assert_signed(&later);
}

/// Cuts off the leader at different steps of a request, and loses signatures. In the end, every
/// node must return the same signature, and nobody may have seen another one.
#[tokio::test(start_paused = true)]
async fn no_fault_releases_a_second_signature_p2() {
    let (world, hsm) = start_hsm_cluster().await;
    for round in 0..24_u64 {
        let level = 10 + u32::try_from(round).unwrap();
        let request = || sign_request(&hsm.key(), attestation(level, 1));
        let leader = world.leader().await;
        let fault = async {
            // Covers all steps, from before the new watermark to after the recorded signature.
            tokio::time::sleep(Duration::from_millis(round % 12)).await;
            if round % 2 == 0 {
                hsm.set_failing(true);
            }
            world.cut(leader);
        };
        let pending = (1..=3).map(|node| world.send(NodeId(node), request()));
        let (mut replies, ()) = tokio::join!(join_all(pending), fault);
        hsm.set_failing(false);
        world.reconnect(leader);

        for node in (1..=3).map(NodeId) {
            replies.push(world.send(node, request()).await);
        }
        let signatures = released(&replies);
        assert!(signatures.len() >= 3, "round {round}: {replies:?}");
        assert!(
            signatures.iter().all(|other| *other == signatures[0]),
            "round {round}"
        );
    }
}

/// Lets a request to a single-node cluster time out while its signature is being committed, and
/// leaves the disk stalled.
async fn leave_commit_overdue(world: &World, hsm: &TestSigner, request: SignerRequest) {
    let node = &world.nodes[&NodeId(1)];
    hsm.hang().await;

    // A short deadline ends the request before the node considers its disk hung.
    let forwarded = ForwardContext {
        from: NodeId(9),
        remaining: Duration::from_millis(100),
    };
    let stall_after_grant = async {
        tokio::time::sleep(Duration::from_millis(50)).await;
        node.disk.hold_syncs(true);
        hsm.resume();
    };
    let (reply, ()) = tokio::join!(
        Arc::clone(&node.path).sign(request, Some(forwarded)),
        stall_after_grant
    );
    assert_eq!(reply, Reply::Failed(Failed::TimedOut));
    assert_eq!(hsm.signed(), 1);
}

async fn after_ms<T>(delay: u64, work: impl Future<Output = T>) -> T {
    tokio::time::sleep(Duration::from_millis(delay)).await;
    work.await
}

#[tokio::test(start_paused = true)]
async fn a_request_with_different_authentication_cannot_take_over_an_overdue_commit() {
    let hsm = TestSigner::random();
    let bakers = [Curve::Ed25519; 2].map(|curve| SecretKey::generate(curve).unwrap());
    let world = World::start(1, &[hsm.shared()]).await;
    let mut enrollment = world::enrollment(&hsm.key(), SignatureMode::Recorded);
    enrollment.policy.authorized_keys = bakers
        .iter()
        .map(|baker| baker.public_key().clone())
        .collect();
    world
        .command(OperatorCommand::Format {
            format: rules::command::REDUNDANT_BAKERS_FORMAT,
        })
        .await;
    world
        .command(OperatorCommand::Enroll(Box::new(enrollment)))
        .await;

    let [original, other] = bakers.map(|baker| {
        let SignerRequest::Sign(mut request) = sign_request(&hsm.key(), attestation(10, 1)) else {
            panic!()
        };
        request.authentication = Some(
            baker
                .sign(&authentication_message(&request.key, &request.bytes))
                .to_string(),
        );
        SignerRequest::Sign(request)
    });
    leave_commit_overdue(&world, &hsm, original.clone()).await;

    let node = &world.nodes[&NodeId(1)];
    let (other, retry, ()) = tokio::join!(
        world.send(NodeId(1), other),
        after_ms(10, world.send(NodeId(1), original)),
        after_ms(20, async { node.disk.hold_syncs(false) }),
    );
    std::assert_matches!(
        retry,
        Reply::Signed {
            replayed: false,
            ..
        },
        "the retry takes over: {retry:?}"
    );
    assert_eq!(
        other,
        Reply::Signed {
            signature: signature(&retry),
            replayed: true
        }
    );

    let recorded_bakers = node.path.replica().state().keys[&hsm.key().hash()]
        .bakers
        .len();
    assert_eq!(
        recorded_bakers, 2,
        "the log must show that both bakers may be locked"
    );
}

#[tokio::test(start_paused = true)]
async fn a_key_disabled_during_an_overdue_commit_releases_only_that_signature() {
    let hsm = TestSigner::random();
    let world = World::start(1, &[hsm.shared()]).await;
    world.enroll(&hsm.key(), SignatureMode::Recorded).await;
    let key = hsm.key().hash();
    let request = sign_request(&hsm.key(), attestation(10, 1));
    leave_commit_overdue(&world, &hsm, request.clone()).await;

    let node = &world.nodes[&NodeId(1)];
    let replica = node.path.replica();
    let outstanding = replica
        .lowest_outstanding_index()
        .expect("an overdue commit keeps its grant outstanding");
    let (disabled, retry, ()) = tokio::join!(
        replica.propose(
            OperatorCommand::Disable { key, generation: 1 },
            world::deadline_in_secs(5)
        ),
        after_ms(10, world.send(NodeId(1), request.clone())),
        after_ms(20, async { node.disk.hold_syncs(false) }),
    );

    // The signature precedes the command in the log, so it is one of the grants that the operator
    // waits for.
    assert!(outstanding < disabled.unwrap().entry.index);
    std::assert_matches!(
        retry,
        Reply::Signed {
            replayed: false,
            ..
        }
    );
    assert_eq!(replica.lowest_outstanding_index(), None);

    // A disabled key signs nothing new, but still replays its recorded signature.
    assert_eq!(
        refusal(&world.sign(NodeId(1), &hsm, attestation(11, 1)).await),
        Refusal::Disabled
    );
    assert_eq!(
        world.send(NodeId(1), request).await,
        Reply::Signed {
            signature: signature(&retry),
            replayed: true
        }
    );
    assert_eq!(hsm.signed(), 1);
}
