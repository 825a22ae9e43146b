//! R34: a node can return to the previous release even after a crash, and neither version trusts a
//! stale database.

use std::fs;
use std::path::{Path, PathBuf};

use raft_store::disk;
use test_kit::copy;
use tezos::{Curve, Kind};

use super::rolling::cluster_of;
use crate::support::builds::previous_release;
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

#[tokio::test]
#[ignore = "needs the previous release"]
async fn a_node_can_be_rolled_back_after_a_crash_r34() {
    let earlier = previous_release();
    let mut world = cluster_of(&earlier).await;
    restart(&mut world, 1, Path::new(quorate())).await;
    let key = world.key(Curve::Ed25519);
    let signed = world.next_level_round();
    let message = attestation(&key, signed, 0);
    world
        .sign_with_retry(&[1], &key, &message)
        .await
        .signature();
    world.kill(1);

    world.cluster.node(1).unwrap().program = earlier;
    world.start(1);
    world.ready().await;
    world
        .wait_for_watermark(1, &key, Kind::Attestation, signed)
        .await;
    let next = attestation(&key, world.next_level_round(), 0);
    world.sign_with_retry(&[1], &key, &next).await.signature();
}

#[tokio::test]
#[ignore = "needs the previous release"]
async fn each_version_detects_the_loss_of_the_other_versions_writes_r11() {
    let earlier = previous_release();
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

#[test]
#[ignore = "needs dpkg"]
fn the_package_warns_only_when_an_older_version_replaces_it() {
    test_kit::need("dpkg");
    let prerm = include_str!("../../deploy/debian/prerm");
    let script = format!("dpkg_query() {{ echo 1.9.0-1; }}\nalias dpkg-query=dpkg_query\n{prerm}");

    for (version, warns) in [("1.8.0-1", true), ("1.9.0-1", false), ("1.10.0-1", false)] {
        let output = test_kit::command("sh")
            .args(["-c", &script, "prerm", "upgrade", version])
            .output()
            .unwrap();
        assert!(output.status.success(), "{output:?}");

        let text = String::from_utf8(output.stdout).unwrap();
        assert_eq!(
            text.contains("reinstall 1.9.0-1"),
            warns,
            "{version}: {text}"
        );
    }
}
