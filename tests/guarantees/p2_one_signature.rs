//! P2: at most one signature is released for each message.

use std::sync::Arc;

use tezos::Kind;
use tokio::task::JoinSet;

use crate::support::world::{CHAIN, CURVES, World, attestation, sign_with_retry};

/// R14, R23. For each kind, 30 tasks send the same message to all nodes simultaneously. The checker
/// compares the signatures.
#[tokio::test]
async fn thirty_simultaneous_requests_get_one_signature_r14() {
    let mut world = World::in_mode(&CURVES, "recorded").await;

    for curve in CURVES {
        let key = world.key(curve);
        for kind in [Kind::Block, Kind::Preattestation, Kind::Attestation] {
            let level_round = world.next_level_round();
            let message = cli::dev::message::consensus(curve, kind, CHAIN, level_round, 0);

            let mut tasks = JoinSet::new();
            for task in 0..30_u64 {
                let client = world.client(&[task % 3 + 1]);
                let checker = Arc::clone(&world.checker);
                let key = key.clone();
                let message = message.clone();
                tasks.spawn(async move {
                    sign_with_retry(&client, &checker, &key, &message)
                        .await
                        .signature()
                });
            }

            let signatures = tasks.join_all().await;
            assert!(
                signatures
                    .windows(2)
                    .all(|pair| pair.first() == pair.last()),
                "{curve} {kind:?}"
            );
        }
    }

    assert_eq!(world.checker.signed_slots(), 12);
}

/// R14. Every node returns the released signature, even after the node that produced it has died
/// and after all nodes have restarted.
#[tokio::test]
async fn a_recorded_signature_survives_a_restart_of_all_nodes_r14() {
    let mut world = World::in_mode(&CURVES, "recorded").await;
    let level_round = world.next_level_round();
    let mut released = Vec::new();
    for curve in CURVES {
        let key = world.key(curve);
        let message = attestation(&key, level_round, 0);
        let signature = world
            .sign_with_retry(&[1, 2, 3], &key, &message)
            .await
            .signature();
        released.push((key, message, signature));
    }

    let leader = world.leader().await;
    world.kill(leader);
    let others: Vec<u64> = (1..=3).filter(|id| *id != leader).collect();
    for (key, message, signature) in &released {
        assert_eq!(
            world
                .sign_with_retry(&others, key, message)
                .await
                .signature(),
            *signature
        );
    }

    for id in 1..=3 {
        world.kill(id);
    }
    for id in 1..=3 {
        world.start(id);
    }
    world.ready().await;
    for (key, message, signature) in &released {
        for id in 1..=3 {
            assert_eq!(
                world.sign_with_retry(&[id], key, message).await.signature(),
                *signature
            );
        }
    }
}
