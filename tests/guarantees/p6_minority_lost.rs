//! P6: any one node may fail, and a planned restart loses no request.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::time::Duration;

use rustix::process::Signal;
use test_kit::wait_for;
use tezos::Curve;
use tokio::time::Instant;

use crate::support::raw;
use crate::support::world::{
    Outcome, PATIENCE, World, attestation, post, rounds, try_sign, wait_for_signatures,
};

/// The limit for the median failover time. Failover should take about a second, and the rest is a
/// margin for busy machines.
const FAILOVER_TIME_MAX: Duration = Duration::from_secs(5);

#[tokio::test]
async fn a_request_is_signed_after_the_leader_is_killed() {
    let mut world = World::of(&[Curve::Ed25519]).await;
    let key = world.key(Curve::Ed25519);

    let mut gaps = Vec::new();
    for _ in 0..3 {
        let level_round = world.next_level_round();
        let leader = world.leader().await;
        let others: Vec<u64> = (1..=3).filter(|id| *id != leader).collect();

        world.kill(leader);
        let killed = Instant::now();
        world
            .sign_with_retry(&others, &key, &attestation(&key, level_round, 0))
            .await
            .signature();
        gaps.push(killed.elapsed());

        world.start(leader);
        world.ready().await;
    }

    println!("from kill -9 of the leader to the next signature: {gaps:?}");
    gaps.sort();
    assert!(gaps[1] < FAILOVER_TIME_MAX, "{gaps:?}");
}

/// R30. The dead leader could sign with more keys than the new one, which still considers it alive.
#[tokio::test]
async fn a_new_leader_keeps_signing_after_a_better_one_died_r30() {
    // A peer counts as alive for two hellos. That must be longer than an election.
    let alive = Duration::from_secs(2);
    let settings = "times.hello_interval_ms = 1000";
    let curves = [Curve::Ed25519, Curve::P256];
    let mut world = World::with(&curves, settings).await;
    let keys = curves.map(|curve| world.key(curve));

    // Node 1 has both keys, node 2 has one, and node 3 has none.
    for (id, removed) in [(2, &keys[1..]), (3, &keys[..])] {
        let directory = world.dir().join(format!("node{id}/data/keys"));
        world.kill(id);
        for key in removed {
            std::fs::remove_file(directory.join(format!("{}.key", key.hash()))).unwrap();
        }
        world.start(id);
        world.ready().await;
    }

    let leads = || async {
        match world.leader().await {
            1 => Ok(()),
            other => Err(format!("node {other} leads")),
        }
    };
    wait_for("node 1 to lead", PATIENCE, leads).await.unwrap();

    world.kill(1);
    let killed = Instant::now();
    for level_round in rounds(1).take_while(|_| killed.elapsed() < alive) {
        let message = attestation(&keys[0], level_round, 0);
        let signed = world.sign_with_retry(&[2, 3], &keys[0], &message).await;
        signed.signature();
    }
}

#[tokio::test]
async fn a_killed_follower_delays_no_request() {
    let mut world = World::of(&[Curve::Ed25519]).await;
    let key = world.key(Curve::Ed25519);

    for index in 0..2 {
        let follower = world.followers().await[index];
        let leader = world.leader().await;
        let other = 6 - leader - follower;
        world.kill(follower);

        for _ in 0..20 {
            // Don't retry, because every request must succeed on its first attempt.
            let message = attestation(&key, world.next_level_round(), 0);
            world.try_sign(&[leader], &key, &message).await.signature();
            world.try_sign(&[other], &key, &message).await.signature();
        }

        world.start(follower);
        world.ready().await;
    }
}

/// R13. The leader is paused while it processes a request, a little later each time. A new leader
/// decides that level and round, and a later one. Then the old leader resumes, with that request
/// and another one in its socket.
#[tokio::test]
async fn a_resumed_leader_signs_nothing_decided_meanwhile_r13() {
    let mut world = World::of(&[Curve::Ed25519]).await;
    let key = world.key(Curve::Ed25519);

    for step in 0..6_u64 {
        let level_round = world.next_level_round();
        let message = attestation(&key, level_round, 0);
        let conflicting = attestation(&key, level_round, 1);
        let leader = world.leader().await;
        let others: Vec<u64> = (1..=3).filter(|id| *id != leader).collect();

        let in_flight = raw::send(world.port(leader), &post(&key, &message)).await;
        std::thread::sleep(Duration::from_micros(step * 500));
        world.node(leader).signal(Signal::STOP).unwrap();
        let queued = raw::send(world.port(leader), &post(&key, &conflicting)).await;

        let outcome = world.sign_with_retry(&others, &key, &conflicting).await;
        let next = world.next_level_round();
        world
            .sign_with_retry(&others, &key, &attestation(&key, next, 0))
            .await
            .signature();
        world.node(leader).signal(Signal::CONT).unwrap();

        let late = in_flight.response().await;
        let later = queued.response().await;
        for (message, response) in [(&message, late), (&conflicting, later)] {
            match response {
                Some(response) if response.status == 200 => {
                    let text = response.signature();
                    let signature = tezos::Signature::parse(key.curve(), &text).unwrap();
                    world.checker.record(key.hash(), message, &signature);
                }
                Some(response) => std::assert_matches!(response.status, 409 | 502, "{response:?}"),
                None => {}
            }
        }
        std::assert_matches!(
            outcome,
            Outcome::Signed(_) | Outcome::Refused(409, _),
            "at step {step}: {outcome:?}"
        );

        world.ready().await;
        world
            .sign_with_retry(&[leader], &key, &conflicting)
            .await
            .conflict();
    }
}

#[tokio::test]
async fn all_nodes_keep_their_watermarks_after_a_kill() {
    let mut world = World::of(&[Curve::Ed25519, Curve::Bls12_381]).await;
    let keys = [world.key(Curve::Ed25519), world.key(Curve::Bls12_381)];

    for _ in 0..3 {
        let decided = world.next_level_round();
        for key in &keys {
            world
                .sign_with_retry(&[1, 2, 3], key, &attestation(key, decided, 0))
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

        for key in &keys {
            for id in 1..=3 {
                world
                    .sign_with_retry(&[id], key, &attestation(key, decided, 1))
                    .await
                    .conflict();
                world
                    .sign_with_retry(&[id], key, &attestation(key, decided, 0))
                    .await
                    .signature();
            }
        }
    }
}

/// R33. Restarts one node after the other while a baker sends requests. The client uses another
/// node only after a broken connection or a 502.
#[tokio::test]
async fn rolling_restart_loses_no_request_r33() {
    let mut world = World::of(&[Curve::Ed25519]).await;
    let key = world.key(Curve::Ed25519);
    let stop = Arc::new(AtomicBool::new(false));
    let signed = Arc::new(AtomicUsize::new(0));

    let baker = tokio::spawn({
        let client = world.client(&[1, 2, 3]);
        let checker = Arc::clone(&world.checker);
        let key = key.clone();
        let stop = Arc::clone(&stop);
        let signed = Arc::clone(&signed);
        async move {
            for level_round in rounds(1) {
                if stop.load(Ordering::Relaxed) {
                    break;
                }
                let message = attestation(&key, level_round, 0);
                try_sign(&client, &checker, &key, &message)
                    .await
                    .signature();
                signed.fetch_add(1, Ordering::Relaxed);
            }
        }
    });

    for id in 1..=3 {
        wait_for_signatures(&signed, 20).await;

        let node = world.cluster.node(id).unwrap();
        node.signal(Signal::TERM).unwrap();
        let exit_status = node.wait_for_exit(PATIENCE).await.unwrap();
        assert_eq!(
            exit_status.code(),
            Some(0),
            "node {id} did not exit cleanly"
        );

        wait_for_signatures(&signed, 20).await;
        world.start(id);
        world.ready().await;
    }

    stop.store(true, Ordering::Relaxed);
    baker.await.unwrap();
}
