//! R50: damage is reported while a node is still running, and the advice for a stopped node fits
//! the present state of its files.

use std::fs;
use std::path::{Path, PathBuf};
use std::time::Duration;

use rustix::fs::{CWD, Mode, mkfifoat};
use serde_json::Value;
use test_kit::wait_for;
use tezos::Curve;
use tokio::time::sleep;

use crate::support::damage::flip;
use crate::support::load::SigningLoad;
use crate::support::ops_port::{wait_for_metric, wait_for_page};
use crate::support::piped::check_json;
use crate::support::restart::shut_down;
use crate::support::world::{PATIENCE, World};

const CURVES: &[Curve] = &[Curve::Ed25519];
const CANNOT_RESTART: &str = "quorate_problem{code=\"cannot_restart\"}";

/// Runs `quorate check`, and returns its finding with this code.
pub(super) async fn finding(world: &World, id: u64, code: &str) -> Option<Value> {
    let json = check_json(world, id).await.unwrap();
    println!("{json}");
    let findings = json["reports"][0]["findings"].as_array().unwrap();
    findings
        .iter()
        .find(|finding| finding["code"] == code)
        .cloned()
}

/// Starts a node that must fail, and returns its exit code.
pub(super) async fn failed_start(world: &mut World, id: u64) -> Option<i32> {
    world.start(id);
    let node = world.cluster.node(id).unwrap();
    node.wait_for_exit(PATIENCE).await.unwrap().code()
}

fn find_file(dir: &Path, part_of_name: &str) -> PathBuf {
    let mut entries = fs::read_dir(dir).unwrap().map(Result::unwrap);
    let entry = entries.find(|entry| entry.file_name().to_string_lossy().contains(part_of_name));
    entry.unwrap().path()
}

#[tokio::test]
async fn check_finds_damage_on_a_running_node_and_signing_continues_r50() {
    let world = World::of(CURVES).await;
    let victim = world.leader().await;
    let observer = world.followers().await[0];
    let data = world.node(victim).data_dir();

    for file in [data.join("identity"), find_file(&data.join("db"), ".log")] {
        flip(&file);
        let found = finding(&world, victim, "cannot_restart").await.unwrap();
        assert!(
            found
                .to_string()
                .contains(&format!("quorate invite n{victim}"))
        );
        wait_for_metric(&world, observer, &format!("{CANNOT_RESTART} 1")).await;
        wait_for_metric(&world, observer, "quorate_nodes_may_fail 0").await;
        assert_eq!(finding(&world, observer, "no_spare").await, None);

        let has_stepped_down = || async { world.leader().await != victim };
        wait_for("another leader", PATIENCE, has_stepped_down)
            .await
            .unwrap();
        flip(&file);
    }

    let load = SigningLoad::start(&world, CURVES);
    for _ in 0..5 {
        assert_eq!(finding(&world, victim, "cannot_restart").await, None);
    }
    wait_for_metric(&world, observer, "quorate_nodes_may_fail 1").await;

    fs::remove_dir_all(data.join("db")).unwrap();
    assert!(finding(&world, victim, "cannot_restart").await.is_some());
    load.wait_for_progress().await;
    load.stop().await;
}

#[tokio::test]
#[ignore = "in test-rest"]
async fn the_daily_check_finds_damaged_and_missing_key_files_r50() {
    // A day now takes about 17 seconds.
    let world = World::with(CURVES, "times.witness_interval_ms = 1").await;
    let files = [2, 3].map(|id| find_file(&world.node(id).data_dir().join("keys"), ".key"));
    let moved = world.dir().join("moved");
    flip(&files[0]);
    fs::rename(&files[1], &moved).unwrap();

    let are_both_reported = || async {
        let problems = world.cluster.status(1).await.unwrap().problems();
        problems
            .iter()
            .filter(|problem| problem.fix.contains("quorate key import"))
            .count()
            == 2
    };
    wait_for("the daily checks", PATIENCE * 2, are_both_reported)
        .await
        .unwrap();
    wait_for_metric(&world, 1, "quorate_nodes_may_fail 1").await;

    flip(&files[0]);
    fs::rename(&moved, &files[1]).unwrap();
    wait_for_metric(&world, 1, &format!("{CANNOT_RESTART} 0")).await;
}

#[tokio::test]
#[ignore = "in test-rest"]
async fn the_daily_check_reports_an_invalid_configuration_and_a_hanging_read_r50() {
    let world = World::with(CURVES, "times.witness_interval_ms = 1").await;
    fs::write(world.node(2).config(), "no_such_setting = 1").unwrap();
    let pipe = world.dir().join("pipe");
    mkfifoat(CWD, &pipe, Mode::RWXU).unwrap();
    fs::rename(&pipe, world.node(3).data_dir().join("identity")).unwrap();

    let are_both_reported = || async {
        let problems = world.cluster.status(1).await.unwrap().problems();
        [("n2", "quorate config check"), ("n3", "has not finished")]
            .iter()
            .all(|(node, fix)| {
                problems
                    .iter()
                    .any(|problem| problem.diagnosis.contains(node) && problem.fix.contains(fix))
            })
    };
    wait_for("the daily checks", PATIENCE * 2, are_both_reported)
        .await
        .unwrap();
}

#[tokio::test]
async fn a_guard_that_an_idle_node_is_about_to_rewrite_is_not_reported_as_damage_r50() {
    let world = World::of(CURVES).await;
    let guard = world.node(1).data_dir().join("rollback-guard");

    // Wait for a lull, so that only the next empty entry causes a write.
    let is_quiet = || async {
        let before = fs::read(&guard).unwrap();
        sleep(Duration::from_millis(1_200)).await;
        fs::read(&guard).unwrap() == before
    };
    wait_for("a lull", PATIENCE, is_quiet).await.unwrap();

    flip(&guard);
    assert_eq!(finding(&world, 1, "cannot_restart").await, None);
}

#[tokio::test]
async fn a_hung_or_failing_mirror_is_reported_and_stops_nothing_r50() {
    let mut world = World::with(CURVES, "rollback_guard_file = \"mirror\"").await;

    // A node reads its mirror before each update, which never ends if it is a named pipe.
    let pipe = world.dir().join("pipe");
    mkfifoat(CWD, &pipe, Mode::RWXU).unwrap();
    fs::rename(pipe, world.node(1).dir.join("mirror")).unwrap();
    let obstacle = world.node(2).dir.join("mirror.new");
    fs::create_dir(&obstacle).unwrap();
    fs::remove_file(world.node(2).dir.join("mirror")).unwrap();

    wait_for_page(&world, 3, "/", "mirror are hanging").await;
    wait_for_page(&world, 3, "/", "mirror.new").await;
    assert!(finding(&world, 1, "stale_guard").await.is_some());
    world.ready().await;

    let guard = world.node(1).data_dir().join("rollback-guard");
    let before = fs::read(&guard).unwrap();
    let has_advanced = || async { fs::read(&guard).unwrap() != before };
    wait_for("the main guard", PATIENCE, has_advanced)
        .await
        .unwrap();

    shut_down(&mut world, 1).await;
    fs::remove_dir(obstacle).unwrap();
    wait_for_metric(&world, 3, "quorate_problem{code=\"stale_guard\"} 0").await;
}

#[tokio::test]
async fn check_advises_replacing_a_stopped_node_only_while_it_is_damaged_r50() {
    let mut world = World::of(CURVES).await;
    shut_down(&mut world, 1).await;
    let data = world.node(1).data_dir();
    let moved = world.dir().join("moved");

    for (path, exit_code, diagnosis) in [
        (data.clone(), 66, "no_node"),
        (data.join("identity"), 66, "node_damaged"),
        (data.join("boot"), 65, "node_damaged"),
    ] {
        fs::rename(&path, &moved).unwrap();
        assert_eq!(failed_start(&mut world, 1).await, Some(exit_code));
        let found = finding(&world, 1, diagnosis).await.unwrap();
        assert_ne!(found["commands"][0], "quorate setup");

        fs::rename(&moved, &path).unwrap();
        assert!(finding(&world, 1, "node_stopped").await.is_some());
    }

    let key = find_file(&data.join("keys"), ".key");
    flip(&key);
    assert_eq!(failed_start(&mut world, 1).await, Some(65));
    flip(&key);
    assert!(finding(&world, 1, "node_stopped").await.is_some());

    fs::write(data.join("keys/._copied.key"), "added by macOS").unwrap();
    world.start(1);
    world.ready().await;
}
