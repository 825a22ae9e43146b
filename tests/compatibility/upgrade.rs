//! R34: the cluster keeps signing during a rolling upgrade, and new log formats wait for every
//! voter.

use std::path::Path;
use std::sync::atomic::{AtomicU32, Ordering};

use cli::dev::config::Plan;
use test_kit::releases::rolling_upgrade_versions;
use test_kit::wait_for;
use tezos::{Curve, Kind};

use super::rolling::cluster_of;
use crate::support::baker::Baker;
use crate::support::builds::{newest_release_build, release_build};
use crate::support::load::SigningLoad;
use crate::support::ops_port::wait_for_page;
use crate::support::restart::{restart, shut_down};
use crate::support::world::{PATIENCE, World, attestation, level_round, plan, quorate};

#[tokio::test]
#[ignore = "needs the newest release"]
async fn a_rolling_upgrade_loses_no_request_r34() {
    upgrade_in_both_orders(&newest_release_build()).await;
}

#[tokio::test]
#[ignore = "in test-all; needs older releases"]
async fn a_rolling_upgrade_from_any_older_release_loses_no_request_r34() {
    let mut older = rolling_upgrade_versions();
    older.pop();
    let builds: Vec<_> = older.into_iter().map(release_build).collect();

    for earlier in builds {
        println!("{}", earlier.display());
        upgrade_in_both_orders(&earlier).await;
    }
}

#[tokio::test]
#[ignore = "in test-all; needs older releases"]
async fn one_voter_of_0_6_0_keeps_the_log_at_format_2_r36() {
    let earlier = release_build("0.6.0");
    let mut world = cluster_of(&earlier).await;
    // Restarting node 3 last makes an upgraded node the leader.
    for (id, program) in [
        (1, Path::new(quorate())),
        (2, Path::new(quorate())),
        (3, &earlier),
    ] {
        restart(&mut world, id, program).await;
    }

    let [first, second] = Baker::authorized_pair(&world, Curve::Ed25519).await;
    first.sign(Kind::Attestation, (1, 0), 0).await.signature();
    second
        .sign(Kind::Preattestation, (1, 1), 1)
        .await
        .signature();

    // An old node stops at an entry that it can't read, so this also proves that a downgrade works.
    restart(&mut world, 2, &earlier).await;
    for id in [2, 3] {
        world
            .wait_for_watermark(
                id,
                &world.key(Curve::Ed25519),
                Kind::Preattestation,
                level_round(1, 1),
            )
            .await;
        wait_for_page(&world, 1, "/nodes", r#""log_format":2"#).await;
        restart(&mut world, id, Path::new(quorate())).await;
    }

    wait_for_page(&world, 1, "/nodes", r#""active_log_format":3"#).await;
    first.sign(Kind::Attestation, (2, 0), 0).await.signature();
    let refusal = second
        .sign(Kind::Preattestation, (2, 1), 1)
        .await
        .conflict();
    assert!(refusal.contains("waits for baker"), "{refusal}");
}

#[tokio::test]
#[ignore = "in test-all; needs older releases"]
async fn a_second_baker_added_on_a_0_7_0_follower_respects_the_first_ones_lock_r36() {
    let mut world = World::in_mode(&[Curve::Ed25519], "recorded").await;
    let [first, second] = Baker::unauthorized_pair(&world, Curve::Ed25519);
    Baker::authorize(&world, &[&first]).await;
    restart(&mut world, 1, &release_build("0.7.0")).await;
    first.sign(Kind::Attestation, (1, 0), 0).await.signature();

    Baker::authorize(&world, &[&first, &second]).await;
    let refusal = second
        .sign(Kind::Preattestation, (1, 1), 1)
        .await
        .conflict();
    assert!(refusal.contains("waits for baker"), "{refusal}");
}

#[tokio::test]
#[ignore = "needs the newest release"]
async fn an_upgrade_from_the_newest_release_can_be_rolled_back_under_load_r34() {
    upgrade_and_roll_back(&newest_release_build(), 4).await;
}

/// Keeps testing a release once it is no longer the newest.
#[tokio::test]
#[ignore = "in test-all; needs older releases"]
async fn an_upgrade_from_0_10_0_or_later_can_be_rolled_back_under_load_r34() {
    let versions = rolling_upgrade_versions();
    let first = versions.iter().position(|version| *version == "0.10.0");

    for version in &versions[first.unwrap()..] {
        println!("{version}");
        upgrade_and_roll_back(&release_build(version), 4).await;
    }
}

#[tokio::test]
#[ignore = "in test-all; needs older releases"]
async fn an_upgrade_from_0_9_0_can_be_rolled_back_under_load_r34() {
    upgrade_and_roll_back(&release_build("0.9.0"), 4).await;
}

#[tokio::test]
#[ignore = "in test-all; needs older releases"]
async fn an_upgrade_from_0_8_0_can_be_rolled_back_under_load_r34() {
    upgrade_and_roll_back(&release_build("0.8.0"), 4).await;
}

#[tokio::test]
#[ignore = "in test-all; needs older releases"]
async fn an_upgrade_from_0_7_0_can_be_rolled_back_under_load_r34() {
    let world = upgrade_and_roll_back(&release_build("0.7.0"), 3).await;
    wait_for_page(&world, 1, "/nodes", r#""log_format":3"#).await;
}

#[tokio::test]
#[ignore = "in test-all; needs older releases"]
async fn an_upgrade_from_0_6_0_can_be_rolled_back_under_load_r34() {
    upgrade_and_roll_back(&release_build("0.6.0"), 2).await;
}

async fn upgrade_and_roll_back(earlier: &Path, format: u16) -> World {
    let mut world = cluster_of(earlier).await;
    let load = SigningLoad::start(&world, &[Curve::Ed25519]);

    for id in 1..=3 {
        restart(&mut world, id, Path::new(quorate())).await;
        load.wait_for_progress().await;
    }
    let active_format = format!(r#""active_log_format":{format}"#);
    let usable_format = format!(r#""log_format":{}"#, format.max(3));
    wait_for_page(&world, 1, "/nodes", &usable_format).await;
    wait_for_page(&world, 1, "/nodes", &active_format).await;

    for id in 1..=3 {
        restart(&mut world, id, earlier).await;
        load.wait_for_progress().await;
    }

    load.stop().await;
    world
}

#[tokio::test]
#[ignore = "in test-all; needs older releases"]
async fn the_status_explains_a_node_that_was_downgraded_too_late_r36() {
    let mut world = World::in_mode(&[Curve::Ed25519], "recorded").await;
    let hash = world.key(Curve::Ed25519).hash().to_string();
    world.quorate(3, &["key", "disable", &hash, "--yes"]).await;
    shut_down(&mut world, 3).await;
    world
        .quorate(1, &["key", "edit", &hash, "--signatures", "auto", "--yes"])
        .await;
    world.quorate(1, &["key", "enable", &hash, "--yes"]).await;

    world.cluster.node(3).unwrap().program = release_build("0.7.0");
    world.start(3);
    wait_for_page(&world, 1, "/", "may be unable to read the log").await;
    // Node 3 will never report on the key that was enabled in its absence.
    wait_for_page(&world, 1, "/", "Fault tolerance: 0 nodes").await;
}

#[tokio::test]
#[ignore = "in test-all; needs older releases"]
async fn the_auto_mode_waits_until_no_node_runs_0_7_0_r36() {
    let mut world = cluster_of(&release_build("0.7.0")).await;
    let key = world.key(Curve::Ed25519);
    let hash = key.hash().to_string();
    let edit = ["key", "edit", &hash, "--signatures", "auto", "--yes"];

    for id in [1, 2] {
        restart(&mut world, id, Path::new(quorate())).await;
    }
    let (succeeded, output) = world.run_command(1, &edit).await;
    assert!(!succeeded && output.contains("0.8.0 or later"), "{output}");

    restart(&mut world, 3, Path::new(quorate())).await;
    let (succeeded, output) = world.run_command(3, &edit).await;
    assert!(
        succeeded && output.contains("no node can be downgraded"),
        "{output}"
    );
    wait_for_page(&world, 1, "/nodes", r#""log_format":4"#).await;

    // Signatures are recorded until the leader has heard about every keystore.
    let level = AtomicU32::new(1);
    let unrecorded = wait_for("a signature without a record", PATIENCE, || async {
        let at = level_round(level.fetch_add(1, Ordering::Relaxed), 0);
        world
            .sign_with_retry(&[1], &key, &attestation(&key, at, 0))
            .await
            .signature();

        let list = world
            .quorate(world.leader().await, &["key", "list", "--json"])
            .await;
        let json: serde_json::Value = serde_json::from_str(&list).unwrap();
        let enrolled = &json["keys"][0]["enrolled"];
        assert_eq!(enrolled["signatures"], "recorded");
        assert_eq!(enrolled["auto_signatures"], true);
        match enrolled["watermarks"][0].get("signature_remembered") {
            Some(serde_json::Value::Bool(true)) => Ok(()),
            _ => Err(list),
        }
    });
    unrecorded.await.unwrap();
}

async fn upgrade_in_both_orders(earlier: &Path) {
    for leader_first in [true, false] {
        upgrade(earlier, leader_first).await;
    }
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

    // Since 0.8.0, a key with default settings has already activated a later format.
    let roster = wait_for_page(&world, 1, "/nodes", "active_log_format").await;
    let roster: serde_json::Value = serde_json::from_str(&roster).unwrap();
    let active = roster["active_log_format"].as_u64().unwrap();
    let expected = active.max(rules::command::REDUNDANT_BAKERS_FORMAT.into());
    let log_format = format!(r#""log_format":{expected}"#);
    wait_for_page(&world, 1, "/nodes", &log_format).await;
    load.wait_for_progress().await;
    load.stop().await;
}
