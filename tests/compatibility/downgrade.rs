//! R34: a node can return to 0.7.0 after a clean shutdown, and no version trusts a stale rollback
//! guard.

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};

use raft_store::disk;
use test_kit::copy;
use tezos::{Curve, Kind};

use super::rolling::cluster_of;
use crate::support::builds::release_build;
use crate::support::load::SigningLoad;
use crate::support::ops_port::wait_for_page;
use crate::support::restart::{restart, shut_down};
use crate::support::world::{PATIENCE, World, attestation, quorate};

/// Starts a node that must exit with code 65, and returns what it logged.
async fn refusal(world: &mut World, id: u64, program: &Path) -> String {
    let node = world.cluster.node(id).unwrap();
    fs::remove_file(node.log()).unwrap();
    node.program = program.to_owned();
    node.start().unwrap();

    let status = node.wait_for_exit(PATIENCE).await.unwrap();
    let log = fs::read_to_string(node.log()).unwrap();
    assert_eq!(status.code(), Some(65), "{log}");
    log
}

fn stored_files(data_dir: &Path) -> BTreeMap<PathBuf, Vec<u8>> {
    let entries = fs::read_dir(data_dir)
        .unwrap()
        .chain(fs::read_dir(data_dir.join("db")).unwrap());
    let files = entries
        .map(|entry| entry.unwrap().path())
        .filter(|path| path.is_file());
    files
        .map(|path| (path.clone(), fs::read(path).unwrap()))
        .collect()
}

#[tokio::test]
#[ignore = "in test-all; needs older releases"]
async fn rolling_downgrade_to_0_7_0_and_second_upgrade_lose_no_request_r34() {
    let earlier = release_build("0.7.0");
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

#[tokio::test]
#[ignore = "in test-all; needs older releases"]
async fn downgrade_after_a_crash_is_refused_without_changing_any_file_r34() {
    let earlier = release_build("0.7.0");
    let mut world = cluster_of(&earlier).await;
    restart(&mut world, 2, Path::new(quorate())).await;
    restart(&mut world, 1, Path::new(quorate())).await;
    world.kill(1);

    let data_dir = world.node(1).data_dir();
    let before = stored_files(&data_dir);
    let log = refusal(&mut world, 1, &earlier).await;
    assert!(log.contains("rollback-guard: format 2 is unknown"), "{log}");
    assert!(
        stored_files(&data_dir) == before,
        "the refusal changed the data directory"
    );

    // The runbook's fix: start the newer version, and stop it cleanly.
    world.cluster.node(1).unwrap().program = quorate().into();
    world.start(1);
    world.ready().await;
    restart(&mut world, 1, &earlier).await;
}

#[tokio::test]
#[ignore = "in test-all; needs older releases"]
async fn each_version_detects_the_loss_of_the_other_versions_writes_r11() {
    let earlier = release_build("0.7.0");
    let current = PathBuf::from(quorate());
    for (reader, writer) in [(&earlier, &current), (&current, &earlier)] {
        let mut world = cluster_of(&earlier).await;
        restart(&mut world, 1, reader).await;
        shut_down(&mut world, 1).await;
        let database = world.node(1).data_dir().join("db");
        let backup = world.dir().join("old-db");
        copy(&database, &backup);

        world.cluster.node(1).unwrap().program.clone_from(writer);
        world.start(1);
        world.ready().await;
        let key = world.key(Curve::Ed25519);
        let level_round = world.next_level_round();
        world
            .sign_with_retry(&[1], &key, &attestation(&key, level_round, 0))
            .await
            .signature();
        world
            .wait_for_watermark(1, &key, Kind::Attestation, level_round)
            .await;
        shut_down(&mut world, 1).await;

        disk::remove(&database).unwrap();
        copy(&backup, &database);
        let log = refusal(&mut world, 1, reader).await;
        assert!(log.contains("the guard has"), "{log}");
    }
}

#[tokio::test]
#[ignore = "in test-all; needs older releases"]
async fn a_late_downgrade_is_refused_and_reinstalling_repairs_the_node() {
    let mut world = World::in_mode(&[Curve::Ed25519], "auto").await;
    wait_for_page(&world, 3, "/nodes", r#""active_log_format":4"#).await;
    shut_down(&mut world, 3).await;

    let log = refusal(&mut world, 3, &release_build("0.7.0")).await;
    assert!(log.contains("this version reads up to"), "{log}");

    world.cluster.node(3).unwrap().program = quorate().into();
    world.start(3);
    world.ready().await;
}

#[test]
#[ignore = "needs dpkg"]
fn the_package_warns_only_when_an_older_version_replaces_it() {
    test_kit::need("dpkg");
    let prerm = include_str!("../../deploy/debian/prerm");
    let script = format!("dpkg_query() {{ echo 0.8.0-1; }}\nalias dpkg-query=dpkg_query\n{prerm}");

    for (version, warns) in [("0.7.0-1", true), ("0.8.0-1", false), ("0.10.0-1", false)] {
        let output = test_kit::command("sh")
            .args(["-c", &script, "prerm", "upgrade", version])
            .output()
            .unwrap();
        assert!(output.status.success(), "{output:?}");

        let text = String::from_utf8(output.stdout).unwrap();
        assert_eq!(
            text.contains("reinstall 0.8.0-1"),
            warns,
            "{version}: {text}"
        );
    }
}
