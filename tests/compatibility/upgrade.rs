//! R34: a new build is installed on one node after the other, while the cluster signs.

use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU32, AtomicUsize, Ordering};

use cli::dev::config::Plan;
use rustix::process::Signal;
use test_kit::wait_for;
use tezos::{Curve, Kind};

use super::builds::{release_build, rolling_upgrade_builds};
use crate::cluster::replace_nodes::bake;
use crate::keys::two_bakers::{Baker, shows};
use crate::support::world::{PATIENCE, World, attestation, level_round, more, plan, quorate};

#[tokio::test]
#[ignore = "needs earlier releases"]
async fn a_rolling_upgrade_loses_no_request_r34() {
    for earlier in &rolling_upgrade_builds() {
        for leader_first in [true, false] {
            upgrade(earlier, leader_first).await;
        }
    }
}

#[tokio::test]
#[ignore = "needs earlier releases"]
async fn one_voter_of_0_6_0_keeps_the_log_at_format_2_r36() {
    let earlier = release_build("31c1fa0");
    let mut world = World::create(
        Plan {
            program: earlier.clone(),
            ..plan(&[Curve::Ed25519])
        },
        |_node| {},
    )
    .await;
    // After the restart of node 3, a new node leads.
    for (id, program) in [
        (1, Path::new(quorate())),
        (2, Path::new(quorate())),
        (3, &earlier),
    ] {
        restart(&mut world, id, program).await;
    }
    let [a, b] = Baker::two(&world, Curve::Ed25519).await;
    a.ask(Kind::Attestation, (1, 0), 0).await.signature();
    b.ask(Kind::Preattestation, (1, 1), 1).await.signature();
    // An earlier node stops at an entry that it cannot read. So this also shows that a node can still go back.
    restart(&mut world, 2, &earlier).await;
    for id in [2, 3] {
        world
            .marked(
                id,
                &world.key(Curve::Ed25519),
                Kind::Preattestation,
                level_round(1, 1),
            )
            .await;
        shows(&world, 1, "/nodes", r#""log_format":2"#).await;
        restart(&mut world, id, Path::new(quorate())).await;
    }
    shows(&world, 1, "/nodes", r#""active_log_format":3"#).await;
    a.ask(Kind::Attestation, (2, 0), 0).await.signature();
    assert!(
        b.ask(Kind::Preattestation, (2, 1), 1)
            .await
            .conflict()
            .contains("waits for baker")
    );
}

#[tokio::test]
#[ignore = "needs earlier releases"]
async fn a_second_baker_added_on_a_0_7_0_follower_respects_the_first_ones_lock_r36() {
    let mut world = World::of(&[Curve::Ed25519]).await;
    let [first, second] = Baker::unauthorized_pair(&world, Curve::Ed25519);
    Baker::authorize(&world, &[&first]).await;
    restart(&mut world, 1, &release_build("9c812f83")).await;
    first.ask(Kind::Attestation, (1, 0), 0).await.signature();

    Baker::authorize(&world, &[&first, &second]).await;
    assert!(
        second
            .ask(Kind::Preattestation, (1, 1), 1)
            .await
            .conflict()
            .contains("waits for baker")
    );
}

#[tokio::test]
#[ignore = "needs earlier releases"]
async fn an_upgrade_from_0_7_0_can_be_rolled_back_under_load_r34() {
    let world = upgrade_and_roll_back(&release_build("9c812f83"), 3).await;
    shows(&world, 1, "/nodes", r#""log_format":3"#).await;
}

#[tokio::test]
#[ignore = "needs earlier releases"]
async fn an_upgrade_from_0_6_0_can_be_rolled_back_under_load_r34() {
    upgrade_and_roll_back(&release_build("31c1fa0"), 2).await;
}

async fn upgrade_and_roll_back(earlier: &Path, format: u16) -> World {
    let mut world = World::create(
        Plan {
            program: earlier.to_owned(),
            ..plan(&[Curve::Ed25519])
        },
        |_node| {},
    )
    .await;
    let signed = Arc::<AtomicUsize>::default();
    let stop = Arc::<AtomicBool>::default();
    let seen = (Arc::clone(&world.checker), world.key(Curve::Ed25519));
    let baker = tokio::spawn(bake(
        world.client(&[1, 2, 3]),
        seen,
        Arc::clone(&signed),
        Arc::clone(&stop),
    ));

    for program in [Path::new(quorate()), earlier] {
        for id in 1..=3 {
            restart(&mut world, id, program).await;
            more(&signed, 20).await;
        }
        if program != earlier {
            shows(&world, 1, "/nodes", r#""log_format":3"#).await;
            shows(
                &world,
                1,
                "/nodes",
                &format!(r#""active_log_format":{format}"#),
            )
            .await;
        }
    }
    stop.store(true, Ordering::Relaxed);
    baker.await.unwrap();
    world
}

#[tokio::test]
#[ignore = "needs earlier releases"]
async fn the_status_explains_a_node_that_was_downgraded_too_late_r36() {
    let mut world = World::of(&[Curve::Ed25519]).await;
    let hash = world.key(Curve::Ed25519).hash().to_string();
    shut_down(&mut world, 3).await;
    world
        .quorate(1, &["key", "edit", &hash, "--signatures", "auto", "--yes"])
        .await;

    world.cluster.node(3).unwrap().program = release_build("9c812f83");
    world.start(3);
    shows(&world, 1, "/", "may be unable to read the log").await;
}

#[tokio::test]
#[ignore = "needs earlier releases"]
async fn the_auto_mode_waits_until_no_node_runs_0_7_0_r36() {
    let plan = Plan {
        program: release_build("9c812f83"),
        ..plan(&[Curve::Ed25519])
    };
    let mut world = World::create(plan, |_node| {}).await;
    let key = world.key(Curve::Ed25519);
    let hash = key.hash().to_string();
    let edit = ["key", "edit", &hash, "--signatures", "auto", "--yes"];
    for id in [1, 2] {
        restart(&mut world, id, Path::new(quorate())).await;
    }
    let (succeeded, output) = world.said(1, &edit).await;
    assert!(
        !succeeded && output.contains("newer than 0.7.0"),
        "{output}"
    );

    restart(&mut world, 3, Path::new(quorate())).await;
    let (succeeded, output) = world.said(3, &edit).await;
    assert!(
        succeeded && output.contains("no node can be downgraded"),
        "{output}"
    );
    shows(&world, 1, "/nodes", r#""log_format":4"#).await;

    // Signatures are recorded until the leader has heard about every keystore.
    let level = AtomicU32::new(1);
    let unrecorded = wait_for("a signature without a record", PATIENCE, || async {
        let at = level_round(level.fetch_add(1, Ordering::Relaxed), 0);
        world
            .insist(&[1], &key, &attestation(&key, at, 0))
            .await
            .signature();
        let list = world
            .quorate(world.leader().await, &["key", "list", "--json"])
            .await;
        let json: serde_json::Value = serde_json::from_str(&list).unwrap();
        let enrolled = &json["keys"][0]["enrolled"];
        assert_eq!(enrolled["signatures"], "recorded");
        assert_eq!(enrolled["auto_signatures"], true);
        match enrolled["watermarks"][0].get("signature") {
            Some(serde_json::Value::Null) => Ok(()),
            _ => Err(list),
        }
    });
    unrecorded.await.unwrap();
}

async fn upgrade(earlier: &Path, leader_first: bool) {
    let curves = [Curve::Ed25519, Curve::P256];
    let plan = Plan {
        program: earlier.to_owned(),
        ..plan(&curves)
    };
    let mut world = World::create(plan, |_node| {}).await;
    let (signed, stop) = <(Arc<AtomicUsize>, Arc<AtomicBool>)>::default();
    let bakers = curves.map(|curve| {
        let seen = (Arc::clone(&world.checker), world.key(curve));
        let client = world.client(&[1, 2, 3]);
        tokio::spawn(bake(client, seen, Arc::clone(&signed), Arc::clone(&stop)))
    });

    // The version changes only with the next release.
    let differs = !world
        .quorate(1, &["--version"])
        .await
        .contains(env!("CARGO_PKG_VERSION"));
    let mut order = world.followers().await;
    let leader = world.leader().await;
    order.insert(if leader_first { 0 } else { order.len() }, leader);
    for (count, id) in (1..).zip(order) {
        more(&signed, 20).await;
        // The package replaces the command before the node restarts.
        let (is_done, status) = world.said(id, &["cluster", "status"]).await;
        assert!(is_done, "{status}");
        restart(&mut world, id, Path::new(quorate())).await;
        // As the manual says.
        let status = wait_for("fault tolerance to recover", PATIENCE, || async {
            let json = world.quorate(id, &["cluster", "status", "--json"]).await;
            let status: serde_json::Value = serde_json::from_str(&json).unwrap();
            (status["may_fail"] == 1).then_some(status).ok_or(json)
        });
        let status = status.await.unwrap();
        let problems = status["problems"].as_array().unwrap();
        assert_eq!(
            problems
                .iter()
                .any(|problem| problem["code"] == status::Code::VersionsDiffer.name()),
            differs && count < 3,
            "{status}"
        );
    }
    shows(
        &world,
        1,
        "/nodes",
        &format!(r#""log_format":{}"#, rules::command::BAKERS_FORMAT),
    )
    .await;
    more(&signed, 20).await;
    stop.store(true, Ordering::Relaxed);
    for baker in bakers {
        baker.await.unwrap();
    }
}

pub(super) async fn shut_down(world: &mut World, id: u64) {
    let node = world.cluster.node(id).unwrap();
    node.signal(Signal::TERM).unwrap();
    assert!(node.wait_ended(PATIENCE).await.unwrap().success());
}

pub(super) async fn restart(world: &mut World, id: u64, program: &Path) {
    shut_down(world, id).await;
    let node = world.cluster.node(id).unwrap();
    node.program = program.to_owned();
    node.start().unwrap();
    world.ready().await;
}
