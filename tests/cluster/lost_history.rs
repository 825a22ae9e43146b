//! R51: a rollback of several nodes is limited by the chain head, and reported by an intact node.

use std::fs;

use cli::dev::message::consensus;
use rustix::process::Signal;
use status::Code;
use test_kit::copy;
use test_kit::octez_node::Fault;
use tezos::{Curve, Kind};

use super::damage::{failed_start, finding};
use crate::support::bakery::Bakery;
use crate::support::builds::previous_release;
use crate::support::ops_port::wait_for_metric;
use crate::support::restart::{restart, shut_down};
use crate::support::world::{CHAIN, Outcome, World, attestation, level_round};

#[tokio::test]
async fn an_intact_node_reports_that_its_peers_lost_history_r51() {
    let mut world = World::of(&[Curve::Ed25519]).await;
    let key = world.key(Curve::Ed25519);
    let pair = [1, 2];
    let backups = pair.map(|id| {
        (
            world.node(id).data_dir(),
            world.dir().join(format!("copy{id}")),
        )
    });

    for id in pair {
        world.node(id).signal(Signal::STOP).unwrap();
    }
    for (data, backup) in &backups {
        copy(data, backup);
    }
    for id in pair {
        world.node(id).signal(Signal::CONT).unwrap();
    }

    // The restored pair can repeat a term, and writes an entry at each election. Lose more entries
    // than that, or node 3's last one could have the same term and index as one of theirs, which
    // only the comparison of states would notice.
    let forgotten = level_round(77, 9);
    for round in 0..=forgotten.round.get() {
        let message = attestation(&key, level_round(77, round), 0);
        world
            .sign_with_retry(&[3], &key, &message)
            .await
            .signature();
    }
    world
        .wait_for_watermark(3, &key, Kind::Attestation, forgotten)
        .await;
    let lost_term = world.cluster.status(3).await.unwrap().term;
    for id in pair {
        world.kill(id);
    }
    shut_down(&mut world, 3).await;

    // The pair continues alone, until its term and log are past anything that node 3 has seen.
    for (data, backup) in &backups {
        fs::remove_dir_all(data).unwrap();
        copy(backup, data);
    }
    loop {
        for id in pair {
            world.start(id);
        }
        world.cluster.wait_until_nodes_ready(&pair).await.unwrap();
        if world.cluster.status(1).await.unwrap().term > lost_term {
            break;
        }
        for id in pair {
            world.kill(id);
        }
    }
    for round in 0..30 {
        let message = attestation(&key, level_round(50, round), 0);
        world
            .sign_with_retry(&pair, &key, &message)
            .await
            .signature();
    }

    assert_eq!(failed_start(&mut world, 3).await, Some(65));
    assert_survivors_keep_reporting(&mut world, pair).await;

    assert_eq!(failed_start(&mut world, 3).await, Some(65));
    let found = finding(&world, 3, "history_lost").await.unwrap();
    let advice: Vec<_> = found["commands"][0]
        .as_str()
        .unwrap()
        .split(' ')
        .skip(1)
        .collect();
    let export = world.quorate(3, &advice).await;
    assert!(export.contains("\"level\":77"), "{export}");
}

async fn assert_survivors_keep_reporting(world: &mut World, survivors: [u64; 2]) {
    let metric = "quorate_problem{code=\"history_lost\"} 1";
    for id in survivors {
        wait_for_metric(world, id, metric).await;
    }

    for id in survivors {
        shut_down(world, id).await;
    }
    for id in survivors {
        world.start(id);
    }
    world
        .cluster
        .wait_until_nodes_ready(&survivors)
        .await
        .unwrap();
    for id in survivors {
        let found = finding(world, id, "history_lost").await.unwrap();
        assert_eq!(found["cost"], "stake");
    }
}

async fn bakery_at_level_100() -> Bakery {
    let bakery = Bakery::start(Curve::Ed25519, 100, "").await;
    bakery.enroll(&["--chain", &format!("{CHAIN}=100")]).await;
    bakery.bake(100, Kind::ALL).await;
    bakery
}

async fn move_head(bakery: &Bakery, level: u32) {
    bakery.chain.facts().level = level;
    wait_for_head(bakery, level).await;
}

async fn wait_for_head(bakery: &Bakery, level: u32) {
    for id in 1..=3 {
        wait_for_metric(
            &bakery.world,
            id,
            &format!("quorate_chain_head_level {level}"),
        )
        .await;
    }
}

async fn request(bakery: &Bakery, id: u64, kind: Kind, level: u32) -> Outcome {
    let message = consensus(Curve::Ed25519, kind, CHAIN, level_round(level, 0), 0);
    bakery
        .world
        .sign_with_retry(&[id], &bakery.key, &message)
        .await
}

#[tokio::test]
async fn only_new_messages_far_below_a_known_head_are_refused_r51() {
    let bakery = bakery_at_level_100().await;
    let follower = bakery.world.followers().await[0];
    move_head(&bakery, 110).await;

    for &kind in Kind::ALL {
        request(&bakery, follower, kind, 100).await.signature();
        let refusal = request(&bakery, follower, kind, 107).await.conflict();
        assert!(refusal.contains("too far below the head"), "{refusal}");
    }
    bakery.wait_for_text("quorate setup --octez-node").await;

    // Once a baker is keeping up, old requests come from another one and cost nothing.
    request(&bakery, follower, Kind::Attestation, 108)
        .await
        .signature();
    request(&bakery, follower, Kind::Block, 105)
        .await
        .conflict();
    bakery
        .status(follower, |status| {
            let is_about_refusal = |code| matches!(code, Code::Refused | Code::NotSigned);
            !status
                .problems()
                .iter()
                .any(|problem| is_about_refusal(problem.code))
        })
        .await;

    // The local clock has no say in the lower bound.
    bakery.chain.facts().fault = Fault::Stuck;
    wait_for_head(&bakery, 0).await;
    request(&bakery, follower, Kind::Block, 105)
        .await
        .conflict();
    bakery.chain.facts().fault = Fault::None;
    wait_for_head(&bakery, 110).await;

    bakery.chain.facts().fault = Fault::Restarts;
    wait_for_head(&bakery, 0).await;
    // A poll that was under way can still have read the header.
    bakery.chain.wait_for_requests("header", 9).await;
    request(&bakery, follower, Kind::Block, 105)
        .await
        .signature();
}

#[tokio::test]
#[ignore = "needs the previous release"]
async fn a_follower_of_the_previous_release_relays_the_refusal_r51() {
    let mut bakery = bakery_at_level_100().await;
    let follower = bakery.world.followers().await[0];
    restart(&mut bakery.world, follower, &previous_release()).await;
    move_head(&bakery, 110).await;

    let refusal = request(&bakery, follower, Kind::Block, 105)
        .await
        .conflict();
    assert!(refusal.contains("this baker is behind"), "{refusal}");
}
