//! Tests recovering the keys of a cluster that has permanently lost its quorum (R39).

use std::path::Path;

use node::admin::WatermarkExport;
use test_kit::wait_for;
use tezos::{Curve, PublicKey};

use crate::support::new_node::NewNode;
use crate::support::world::{PATIENCE, World, attestation, level_round, sign_with_retry};

fn only_file(dir: &Path) -> String {
    let mut files = std::fs::read_dir(dir).unwrap();
    let file = files.next().unwrap().unwrap();
    assert!(files.next().is_none());
    file.path().display().to_string()
}

#[tokio::test]
async fn a_lost_cluster_is_recovered_above_everything_it_signed_r39() {
    let mut world = World::of(&[Curve::Ed25519]).await;
    let key = world.key(Curve::Ed25519);
    let message = |level| attestation(&key, level_round(level, 0), 0);
    world.try_sign(&[1], &key, &message(10)).await.signature();

    let backup = world.dir().join("backup");
    let disk = world.dir().join("disk");
    let out = backup.display().to_string();
    for _ in 0..2 {
        let export = ["watermarks", "export", "--out", &out, "--keep", "1"];
        world.quorate(2, &export).await;
    }
    let status = world.quorate(3, &["cluster", "status"]).await;
    assert!(status.contains("last backup: "), "{status}");

    // This level is on the old disks, but not in the backup.
    world.try_sign(&[1], &key, &message(20)).await.signature();
    for id in 1..=3 {
        world.kill(id);
    }

    let keys = world.node(1).data_dir().join("keys");
    let new = NewNode::start(11, world.dir(), &keys, &[]).await;
    new.run_with_retry(&["cluster", "bootstrap", "--single", &new.member])
        .await;

    let data = world.node(1).data_dir().display().to_string();
    let out = disk.display().to_string();
    let export = ["watermarks", "export", "--data-dir", &data, "--out", &out];
    new.run_with_retry(&export).await;

    let backup = only_file(&backup);
    let disk = only_file(&disk);
    let recover = [
        "cluster",
        "recover",
        "--yes",
        "--first-level",
        "NetXdQprcVkpaWU=1",
        "--watermarks",
        &backup,
        &disk,
    ];

    world.start(2);
    let is_running = || async {
        let status = world.cluster.status(2).await;
        status.map(drop).map_err(|error| error.to_string())
    };
    wait_for("node 2 to start", PATIENCE, is_running)
        .await
        .unwrap();
    let running = new.process.run(&recover).await.unwrap_err().to_string();
    assert!(
        running.contains("node 2 of the old cluster is still running"),
        "{running}"
    );
    world.kill(2);

    assert_empty_export_is_refused(&new, &recover, &disk).await;

    assert_low_first_level_is_refused(&new, &recover, &key).await;

    let output = new.run_with_retry(&recover).await;
    println!("{output}");
    assert!(
        output.contains("signs on any chain from level 121"),
        "{output}"
    );

    let again = new.run_with_retry(&recover).await;
    assert!(again.contains("is already enrolled"), "{again}");

    let client = new.client();
    let below = sign_with_retry(&client, &world.checker, &key, &message(120)).await;
    assert!(format!("{below:?}").contains("at level 121"), "{below:?}");
    sign_with_retry(&client, &world.checker, &key, &message(121))
        .await
        .signature();
}

#[tokio::test]
async fn a_cluster_with_most_of_its_disks_is_not_recovered_r39() {
    let mut world = World::of(&[Curve::Ed25519]).await;
    let keys = world.node(1).data_dir().join("keys");
    let new = NewNode::start(11, world.dir(), &keys, &[]).await;
    new.run_with_retry(&["cluster", "bootstrap", "--single", &new.member])
        .await;

    let mut recover = vec!["cluster", "recover", "--yes", "--watermarks"];
    let mut files = Vec::new();
    for id in 1..=3 {
        world.kill(id);
    }
    for id in 1..=2 {
        let out = world.dir().join(format!("disk{id}"));
        let data = world.node(id).data_dir().display().to_string();
        let to = out.display().to_string();
        new.run_with_retry(&["watermarks", "export", "--data-dir", &data, "--out", &to])
            .await;
        files.push(only_file(&out));
    }

    recover.extend(files.iter().map(String::as_str));
    let refused = new.process.run(&recover).await.unwrap_err().to_string();
    assert!(
        refused.contains("2 of 3 old disks are available"),
        "{refused}"
    );
}

/// A key that is already enrolled with too low a first level could double sign. Disables the key
/// afterward, so that the recovery can proceed.
async fn assert_low_first_level_is_refused(new: &NewNode, recover: &[&str], key: &PublicKey) {
    let public = key.to_string();
    let hash = key.hash().to_string();
    new.run_with_retry(&["key", "enroll", &public, "--yes", "--any-chain-from", "0"])
        .await;

    let refused = new.process.run(recover).await.unwrap_err().to_string();
    assert!(refused.contains("could double sign"), "{refused}");
    let status = new.run_with_retry(&["cluster", "status"]).await;
    assert!(
        !status.contains("lost cluster"),
        "the refused recovery was committed: {status}"
    );

    new.run_with_retry(&["key", "disable", &hash, "--yes"])
        .await;
}

/// Versions up to 0.4.0 produce an export without keys from a newer version's disk.
async fn assert_empty_export_is_refused(new: &NewNode, recover: &[&str], disk: &str) {
    let original = std::fs::read(disk).unwrap();
    let mut empty: WatermarkExport = serde_json::from_slice(&original).unwrap();
    empty.keys.clear();
    std::fs::write(disk, serde_json::to_vec(&empty).unwrap()).unwrap();

    let refused = new.process.run(recover).await.unwrap_err().to_string();
    assert!(refused.contains("export its disk again"), "{refused}");

    std::fs::write(disk, original).unwrap();
}
