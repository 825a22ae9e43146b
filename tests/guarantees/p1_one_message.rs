//! P1: at most one message is signed for each key, chain, kind, level and round.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};

use cli::dev::message::consensus;
use tezos::{Curve, Kind, LevelRound, PublicKey};
use tokio::sync::Barrier;
use tokio::task::JoinSet;
use tokio::time::Instant;

use crate::support::checker::Checker;
use crate::support::raw;
use crate::support::world::{
    CHAIN, CURVES, Outcome, World, attestation, level_round, post, rounds, sign_with_retry,
    wait_for_signatures,
};

const TASKS: u64 = 100;

/// Enough for all tasks, so that no request is refused as overload.
const HIGH_CONCURRENCY: &str = "signer.limits.in_flight_per_key_max = 256";

/// R3. For each level and round, 100 tasks send different messages to all nodes simultaneously.
#[tokio::test]
async fn one_of_100_conflicting_messages_is_signed_r3() {
    let mut world = World::with(&[Curve::Ed25519], HIGH_CONCURRENCY).await;
    let key = world.key(Curve::Ed25519);

    for _ in 0..20 {
        let level_round = world.next_level_round();
        let barrier = Arc::new(Barrier::new(usize::try_from(TASKS).unwrap()));
        let mut tasks = JoinSet::new();
        for task in 0..TASKS {
            let client = world.client(&[task % 3 + 1]);
            let checker = Arc::clone(&world.checker);
            let barrier = Arc::clone(&barrier);
            let key = key.clone();
            tasks.spawn(async move {
                let message = attestation(&key, level_round, task);
                barrier.wait().await;
                sign_with_retry(&client, &checker, &key, &message).await
            });
        }

        let outcomes = tasks.join_all().await;
        let signed = outcomes
            .iter()
            .filter(|outcome| matches!(outcome, Outcome::Signed(_)))
            .count();
        let refused = outcomes
            .iter()
            .filter(|outcome| matches!(outcome, Outcome::Refused(409, _)))
            .count();
        assert_eq!((signed, refused), (1, 99), "at {level_round}: {outcomes:?}");
    }

    assert_eq!(world.checker.signed_slots(), 20);
}

/// R3. Each task signs for all levels, in a different order. Some are below the watermark.
#[tokio::test]
async fn simultaneous_conflicting_messages_get_one_signature_r3() {
    let world = World::with(&[Curve::Ed25519], HIGH_CONCURRENCY).await;
    let key = world.key(Curve::Ed25519);

    let mut tasks = JoinSet::new();
    for task in 0..TASKS {
        let client = world.client(&[task % 3 + 1]);
        let checker = Arc::clone(&world.checker);
        let key = key.clone();
        tasks.spawn(async move {
            for level in 1..=10 {
                // Tasks start at different levels, so that all levels are requested at once.
                let level = (level + u32::try_from(task).unwrap()) % 10 + 1;
                let message = attestation(&key, level_round(level, 0), task);
                let outcome = sign_with_retry(&client, &checker, &key, &message).await;
                std::assert_matches!(outcome, Outcome::Signed(_) | Outcome::Refused(409, _));
            }
        });
    }
    tasks.join_all().await;

    // At least the highest level and round has a signature.
    assert!((1..=10).contains(&world.checker.signed_slots()));
}

/// R1, R5. Kills the leader a little later after each request, so that it dies at every step. Then
/// requests a signature for a conflicting message.
#[tokio::test]
async fn one_message_is_signed_wherever_the_leader_dies() {
    let mut world = World::of(&[Curve::Ed25519]).await;
    let key = world.key(Curve::Ed25519);
    kill_leader_at_every_step(&mut world, &key).await;
}

/// R14. The same with signatures that are recorded before they are released.
#[tokio::test]
async fn one_recorded_signature_is_released_wherever_the_leader_dies() {
    let mut world = World::in_mode(&[Curve::P256], "recorded").await;
    let key = world.key(Curve::P256);
    kill_leader_at_every_step(&mut world, &key).await;
}

async fn kill_leader_at_every_step(world: &mut World, key: &PublicKey) {
    // Measure a request, so that the 12 steps below span one and a half times its latency.
    let leader = world.leader().await;
    let client = world.client(&[leader]);
    let start = Instant::now();
    for _ in 0..10 {
        let message = attestation(key, world.next_level_round(), 0);
        sign_with_retry(&client, &world.checker, key, &message)
            .await
            .signature();
    }
    let step_length = start.elapsed() / 10 / 8;

    let mut responded = 0;
    for step in 0..12_u32 {
        let level_round = world.next_level_round();
        let message = attestation(key, level_round, 0);
        let conflicting = attestation(key, level_round, 1);

        let leader = world.leader().await;
        let sent = raw::send(world.port(leader), &post(key, &message)).await;

        // This sleep isn't synchronization. It moves the kill to a later point in the request.
        std::thread::sleep(step_length * step);
        world.kill(leader);
        let early = sent.response().await.map(|response| response.signature());

        let others: Vec<u64> = (1..=3).filter(|id| *id != leader).collect();
        let (first, second) = tokio::join!(
            world.sign_with_retry(&others, key, &message),
            world.sign_with_retry(&others, key, &conflicting),
        );
        match (first, second, early) {
            (Outcome::Signed(now), Outcome::Refused(409, _), early) => {
                responded += usize::from(early.is_some());
                assert!(
                    early.is_none_or(|early| early == now.to_string()),
                    "at step {step}"
                );
            }
            (Outcome::Refused(409, _), Outcome::Signed(_), None) => {}
            other => panic!("at step {step}: {other:?}"),
        }

        world.start(leader);
        world.ready().await;
    }
    println!("the leader responded before {responded} of 12 kills");
}

/// R1. Kills nodes ten times, once all of them, while bakers send conflicting blocks.
#[tokio::test]
async fn killed_leaders_under_load_never_sign_two_messages_r1() {
    let mut world = World::of(&CURVES).await;
    let stop = Arc::new(AtomicBool::new(false));
    let signed = Arc::new(AtomicUsize::new(0));

    let mut bakers = JoinSet::new();
    for curve in CURVES {
        let clients = [world.client(&[1, 2, 3]), world.client(&[3, 2, 1])];
        let key = world.key(curve);
        let checker = Arc::clone(&world.checker);
        let stop = Arc::clone(&stop);
        let signed = Arc::clone(&signed);
        bakers.spawn(async move {
            for level_round in rounds(1) {
                if stop.load(Ordering::Relaxed) {
                    break;
                }
                race_conflicting_blocks(&clients, &checker, &key, level_round).await;
                signed.fetch_add(1, Ordering::Relaxed);
            }
        });
    }

    for iteration in 0..10_u64 {
        wait_for_signatures(&signed, 7).await;
        let victims = if iteration == 5 {
            vec![1, 2, 3]
        } else {
            vec![iteration % 3 + 1]
        };
        for id in &victims {
            world.kill(*id);
        }
        for id in &victims {
            world.start(*id);
        }
        world.ready().await;
    }

    stop.store(true, Ordering::Relaxed);
    bakers.join_all().await;
    assert_eq!(world.checker.signed_slots(), signed.load(Ordering::Relaxed));
}

async fn race_conflicting_blocks(
    clients: &[client::Client; 2],
    checker: &Checker,
    key: &PublicKey,
    level_round: LevelRound,
) {
    let blocks =
        [0, 1].map(|variant| consensus(key.curve(), Kind::Block, CHAIN, level_round, variant));

    let outcomes = tokio::join!(
        sign_with_retry(&clients[0], checker, key, &blocks[0]),
        sign_with_retry(&clients[1], checker, key, &blocks[1])
    );

    let exactly_one = matches!(
        outcomes,
        (Outcome::Signed(_), Outcome::Refused(409, _))
            | (Outcome::Refused(409, _), Outcome::Signed(_))
    );
    assert!(exactly_one, "{} at {level_round}: {outcomes:?}", key.hash());
}
