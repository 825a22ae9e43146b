//! P3: a retried request gets the same signature, or a refusal if a later message was signed.

use std::time::Duration;

use tezos::Curve;

use crate::support::raw;
use crate::support::world::{CURVES, Outcome, World, attestation, post};

/// R14. A load balancer can retry on any node, even after a failover or a restart.
#[tokio::test]
async fn a_repeated_request_gets_the_same_signature_on_any_node() {
    let mut world = World::of(&CURVES).await;

    for curve in CURVES {
        let key = world.key(curve);
        let level_round = world.next_level_round();
        let message = attestation(&key, level_round, 0);
        let signature = world
            .sign_with_retry(&[1], &key, &message)
            .await
            .signature();
        for id in 1..=3 {
            assert_eq!(
                world
                    .sign_with_retry(&[id], &key, &message)
                    .await
                    .signature(),
                signature
            );
        }

        let leader = world.leader().await;
        world.kill(leader);
        let others: Vec<u64> = (1..=3).filter(|id| *id != leader).collect();
        assert_eq!(
            world
                .sign_with_retry(&others, &key, &message)
                .await
                .signature(),
            signature
        );

        world.start(leader);
        world.ready().await;
        assert_eq!(
            world
                .sign_with_retry(&[leader], &key, &message)
                .await
                .signature(),
            signature
        );
    }
}

#[tokio::test]
async fn an_earlier_message_is_refused_after_a_later_one() {
    let mut world = World::of(&[Curve::Ed25519]).await;
    let key = world.key(Curve::Ed25519);
    let earlier = world.next_level_round();
    let later = world.next_level_round();

    world
        .sign_with_retry(&[1], &key, &attestation(&key, earlier, 0))
        .await
        .signature();
    world
        .sign_with_retry(&[2], &key, &attestation(&key, later, 0))
        .await
        .signature();

    for id in 1..=3 {
        let error = world
            .sign_with_retry(&[id], &key, &attestation(&key, earlier, 0))
            .await
            .conflict();
        assert!(error.contains("below high watermark"), "{error}");
    }
}

/// R25. The command is committed before it returns, so every node refuses, even after a restart.
#[tokio::test]
async fn a_disabled_key_signs_nothing_new_after_a_restart_r25() {
    let mut world = World::in_mode(&[Curve::Ed25519, Curve::P256], "recorded").await;
    let key = world.key(Curve::Ed25519);
    let other = world.key(Curve::P256);
    let level_round = world.next_level_round();
    let message = attestation(&key, level_round, 0);
    let signature = world
        .sign_with_retry(&[1], &key, &message)
        .await
        .signature();

    let next = world.next_level_round();
    world
        .quorate(1, &["key", "disable", &key.hash().to_string(), "--yes"])
        .await;

    for phase in ["before", "after"] {
        for id in 1..=3 {
            let error = world
                .sign_with_retry(&[id], &key, &attestation(&key, next, 0))
                .await
                .conflict();
            assert!(error.contains("disabled"), "{phase} the restart: {error}");

            // This signature was released before, so it may be released again.
            assert_eq!(
                world
                    .sign_with_retry(&[id], &key, &message)
                    .await
                    .signature(),
                signature
            );
            world
                .sign_with_retry(&[id], &other, &attestation(&other, next, 0))
                .await
                .signature();
        }

        for id in 1..=3 {
            world.kill(id);
        }
        for id in 1..=3 {
            world.start(id);
        }
        world.ready().await;
    }

    world
        .quorate(2, &["key", "enable", &key.hash().to_string(), "--yes"])
        .await;
    world
        .sign_with_retry(&[3], &key, &attestation(&key, next, 0))
        .await
        .signature();
}

/// R23. The baker disconnects a little later each time. If the node has read the request by then,
/// it signs the message and refuses a conflicting one. Otherwise, it may never process the request.
#[tokio::test]
async fn a_request_continues_after_the_baker_disconnects_r23() {
    let mut world = World::of(&[Curve::Ed25519]).await;
    let key = world.key(Curve::Ed25519);

    let mut started = 0;
    for step in 0..9_u64 {
        let id = step % 3 + 1;
        let level_round = world.next_level_round();
        let message = attestation(&key, level_round, 0);
        let conflicting = attestation(&key, level_round, 1);

        let sent = raw::send(world.port(id), &post(&key, &message)).await;

        // This sleep isn't synchronization. It moves the disconnect to a later point in the
        // request.
        std::thread::sleep(Duration::from_millis(step * step));
        drop(sent);

        match world.sign_with_retry(&[id], &key, &conflicting).await {
            Outcome::Refused(409, _) => {
                started += 1;
                world
                    .sign_with_retry(&[id], &key, &message)
                    .await
                    .signature();
            }
            Outcome::Signed(_) => {
                world
                    .sign_with_retry(&[id], &key, &message)
                    .await
                    .conflict();
            }
            other => panic!("at step {step}: {other:?}"),
        }
    }

    println!("{started} of 9 requests had started when the baker disconnected");
    assert!(
        started > 0,
        "no request started, although the last had 64 ms"
    );
}
