//! P1: at most one message is signed for each key, chain, kind, level and round.

use std::sync::Arc;

use tezos::{Curve, Kind, LevelRound, PublicKey};
use tokio::sync::Barrier;
use tokio::task::JoinSet;
use tokio::time::Instant;

use crate::support::checker::Checker;
use crate::support::world::{
    CURVES, Outcome, World, attestation, insist, level_round, more, post, rounds,
};

const TASKS: u64 = 100;

/// Enough for all tasks, so that no request is refused as overload.
const HIGH_CONCURRENCY: &str = "signer.limits.in_flight_per_key_max = 256";

/// R3. For each level and round, 100 tasks send different messages to all nodes simultaneously.
#[tokio::test]
async fn one_of_100_conflicting_messages_is_signed_r3() {
    let mut world = World::with(&[Curve::Ed25519], "deterministic", HIGH_CONCURRENCY).await;
    let key = world.key(Curve::Ed25519);
    for _ in 0..20 {
        let level_round = world.next_level_round();
        let barrier = Arc::new(Barrier::new(usize::try_from(TASKS).unwrap()));
        let mut tasks = JoinSet::new();
        for task in 0..TASKS {
            let client = world.client(&[task % 3 + 1]);
            let (checker, barrier, key) = (
                Arc::clone(&world.checker),
                Arc::clone(&barrier),
                key.clone(),
            );
            tasks.spawn(async move {
                let message = attestation(&key, level_round, task);
                barrier.wait().await;
                insist(&client, &checker, &key, &message).await
            });
        }
        let outcomes = tasks.join_all().await;
        let signed = outcomes
            .iter()
            .filter(|one| matches!(one, Outcome::Signed(_)))
            .count();
        let refused = outcomes
            .iter()
            .filter(|one| matches!(one, Outcome::Refused(409, _)))
            .count();
        assert_eq!((signed, refused), (1, 99), "at {level_round}: {outcomes:?}");
    }
    assert_eq!(world.checker.places(), 20);
}

/// R3. Each task signs for all levels, in a different order. Some are below the watermark.
#[tokio::test]
async fn simultaneous_conflicting_messages_get_one_signature_r3() {
    let world = World::with(&[Curve::Ed25519], "deterministic", HIGH_CONCURRENCY).await;
    let key = world.key(Curve::Ed25519);
    let mut tasks = JoinSet::new();
    for task in 0..TASKS {
        let client = world.client(&[task % 3 + 1]);
        let (checker, key) = (Arc::clone(&world.checker), key.clone());
        tasks.spawn(async move {
            for level in 1..=10 {
                // Each task starts at another level, so that all are requested simultaneously.
                let level = (level + u32::try_from(task).unwrap()) % 10 + 1;
                let message = attestation(&key, level_round(level, 0), task);
                let outcome = insist(&client, &checker, &key, &message).await;
                assert!(
                    matches!(outcome, Outcome::Signed(_) | Outcome::Refused(409, _)),
                    "{outcome:?}"
                );
            }
        });
    }
    tasks.join_all().await;
    // At least the highest level and round has a signature.
    assert!((1..=10).contains(&world.checker.places()));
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
    let mut world = World::with(&[Curve::P256], "recorded", "").await;
    let key = world.key(Curve::P256);
    kill_leader_at_every_step(&mut world, &key).await;
}

async fn kill_leader_at_every_step(world: &mut World, key: &PublicKey) {
    // The 12 steps together take one and a half times as long as a request.
    let leader = world.leader().await;
    let client = world.client(&[leader]);
    let start = Instant::now();
    for _ in 0..10 {
        let message = attestation(key, world.next_level_round(), 0);
        insist(&client, &world.checker, key, &message)
            .await
            .signature();
    }
    let step_length = start.elapsed() / 10 / 8;
    let mut responded = 0;
    for step in 0..12_u32 {
        let level_round = world.next_level_round();
        let (message, conflicting) = (
            attestation(key, level_round, 0),
            attestation(key, level_round, 1),
        );
        let leader = world.leader().await;
        let sent = crate::support::raw::send(world.port(leader), &post(key, &message)).await;
        // This does not wait for anything. Each round kills the leader one step later.
        std::thread::sleep(step_length * step);
        world.kill(leader);
        let early = sent.answer().await.map(|response| response.signature());

        let others: Vec<u64> = (1..=3).filter(|id| *id != leader).collect();
        let (first, second) = tokio::join!(
            world.insist(&others, key, &message),
            world.insist(&others, key, &conflicting),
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
    println!("the leader had answered before it died in {responded} of 12 deaths");
}

/// R1. Kills nodes ten times, once all of them, while bakers send conflicting blocks.
#[tokio::test]
async fn killed_leaders_under_load_never_sign_two_messages() {
    let mut world = World::of(&CURVES).await;
    let stop = Arc::new(std::sync::atomic::AtomicBool::new(false));
    let signed = Arc::new(std::sync::atomic::AtomicUsize::new(0));
    let mut bakers = JoinSet::new();
    for curve in CURVES {
        let clients = [world.client(&[1, 2, 3]), world.client(&[3, 2, 1])];
        let (key, checker) = (world.key(curve), Arc::clone(&world.checker));
        let (stop, signed) = (Arc::clone(&stop), Arc::clone(&signed));
        bakers.spawn(async move {
            for level_round in rounds(1) {
                if stop.load(std::sync::atomic::Ordering::Relaxed) {
                    break;
                }
                race_conflicting_blocks(&clients, &checker, &key, level_round).await;
                signed.fetch_add(1, std::sync::atomic::Ordering::Relaxed);
            }
        });
    }
    for iteration in 0..10_u64 {
        more(&signed, 7).await;
        let victims = if iteration == 5 {
            vec![1, 2, 3]
        } else {
            vec![iteration % 3 + 1]
        };
        victims.iter().for_each(|id| world.kill(*id));
        victims.iter().for_each(|id| world.start(*id));
        world.ready().await;
    }
    stop.store(true, std::sync::atomic::Ordering::Relaxed);
    bakers.join_all().await;
    assert_eq!(
        world.checker.places(),
        signed.load(std::sync::atomic::Ordering::Relaxed)
    );
}

async fn race_conflicting_blocks(
    clients: &[client::Client; 2],
    checker: &Checker,
    key: &PublicKey,
    level_round: LevelRound,
) {
    let messages = [0, 1].map(|variant| {
        cli::dev::message::consensus(
            key.curve(),
            Kind::Block,
            crate::support::world::CHAIN,
            level_round,
            variant,
        )
    });
    let [one, other] = clients;
    let [message, theirs] = &messages;
    let outcomes = tokio::join!(
        insist(one, checker, key, message),
        insist(other, checker, key, theirs)
    );
    let exactly_one = matches!(
        outcomes,
        (Outcome::Signed(_), Outcome::Refused(409, _))
            | (Outcome::Refused(409, _), Outcome::Signed(_))
    );
    assert!(exactly_one, "{} at {level_round}: {outcomes:?}", key.hash());
}
