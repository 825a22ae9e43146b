//! R34: the cluster keeps signing during a rolling upgrade from the previous release, and during
//! the rollback to it.

use std::path::Path;

use cli::dev::config::Plan;
use test_kit::wait_for;
use tezos::{Curve, Kind};

use super::rolling::cluster_of;
use crate::support::baker::Baker;
use crate::support::builds::previous_release;
use crate::support::load::SigningLoad;
use crate::support::restart::restart;
use crate::support::world::{PATIENCE, World, plan, quorate};

#[tokio::test]
#[ignore = "needs the previous release"]
async fn a_rolling_upgrade_loses_no_request_r34() {
    for leader_first in [true, false] {
        upgrade(&previous_release(), leader_first).await;
    }
}

#[tokio::test]
#[ignore = "needs the previous release"]
async fn a_second_baker_added_on_the_previous_release_respects_the_first_ones_lock_r36() {
    let mut world = World::in_mode(&[Curve::Ed25519], "recorded").await;
    let [first, second] = Baker::unauthorized_pair(&world, Curve::Ed25519);
    Baker::authorize(&world, &[&first]).await;
    restart(&mut world, 1, &previous_release()).await;
    first.sign(Kind::Attestation, (1, 0), 0).await.signature();

    Baker::authorize(&world, &[&first, &second]).await;
    let refusal = second
        .sign(Kind::Preattestation, (1, 1), 1)
        .await
        .conflict();
    assert!(refusal.contains("waits for baker"), "{refusal}");
}

#[tokio::test]
#[ignore = "needs the previous release"]
async fn an_upgrade_can_be_rolled_back_and_repeated_under_load_r34() {
    let earlier = previous_release();
    let mut world = cluster_of(&earlier).await;
    let load = SigningLoad::start(&world, &[Curve::Ed25519]);

    for program in [Path::new(quorate()), &earlier, Path::new(quorate())] {
        for id in 1..=3 {
            restart(&mut world, id, program).await;
            load.wait_for_progress().await;
        }
    }

    load.stop().await;
}

async fn upgrade(earlier: &Path, leader_first: bool) {
    let curves = [Curve::Ed25519, Curve::P256];
    let plan = Plan {
        program: earlier.to_owned(),
        ..plan(&curves)
    };
    let mut world = World::create(plan, |_node| {}).await;
    let load = SigningLoad::start(&world, &curves);

    // This build has the same version number as the last release until the next one is prepared.
    let earlier_version = world.quorate(1, &["--version"]).await;
    let versions_differ = !earlier_version.contains(env!("CARGO_PKG_VERSION"));

    let mut order = world.followers().await;
    let leader = world.leader().await;
    if leader_first {
        order.insert(0, leader);
    } else {
        order.push(leader);
    }

    for (upgraded, id) in (1..).zip(order) {
        load.wait_for_progress().await;

        // Installing the package replaces the CLI while the old node is still running.
        let (succeeded, output) = world.run_command(id, &["cluster", "status"]).await;
        assert!(succeeded, "{output}");
        restart(&mut world, id, Path::new(quorate())).await;

        // The manual tells operators to wait for this before upgrading the next node.
        let status = wait_for("fault tolerance to recover", PATIENCE, || async {
            let json = world.quorate(id, &["cluster", "status", "--json"]).await;
            let status: serde_json::Value = serde_json::from_str(&json).unwrap();
            if status["may_fail"] == 1 {
                Ok(status)
            } else {
                Err(json)
            }
        });
        let status = status.await.unwrap();

        let problems = status["problems"].as_array().unwrap();
        assert_eq!(
            problems
                .iter()
                .any(|problem| problem["code"] == status::Code::VersionsDiffer.name()),
            versions_differ && upgraded < 3,
            "{status}"
        );
    }

    load.wait_for_progress().await;
    load.stop().await;
}
