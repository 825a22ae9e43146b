//! Tests what an open store does to its files, and what an inspection makes of them meanwhile.

use std::collections::BTreeMap;
use std::fs;
use std::path::Path;
use std::time::Duration;

use openraft::storage::{RaftLogStorage as _, RaftLogStorageExt as _};
use raft_store::audit::Auditor;
use raft_store::cause::Cause;
use raft_store::data_dir::DataDir;
use raft_store::database::Log;
use test_kit::{copy, wait_for};

use crate::entries::{append, id, large_entry, vote};

async fn create(path: &Path) -> (DataDir, Log) {
    DataDir::create(path).unwrap();
    let dir = DataDir::open(path, None).unwrap();
    let mut log = dir.open_store(&Auditor::default()).unwrap();
    log.save_vote(&vote(1, 1)).await.unwrap();
    (dir, log)
}

#[tokio::test]
async fn the_live_manifest_is_replaced_instead_of_growing_r8() {
    let temp = tempfile::tempdir().unwrap();
    let (_dir, mut log) = create(temp.path()).await;
    let db = temp.path().join("db");

    let mut lengths = BTreeMap::new();
    for index in 0..30 {
        let name = fs::read_to_string(db.join("CURRENT")).unwrap();
        if let Ok(manifest) = fs::metadata(db.join(name.trim())) {
            assert_eq!(
                *lengths.entry(name).or_insert(manifest.len()),
                manifest.len()
            );
        }
        log.blocking_append([large_entry(1, index, 1 << 20)])
            .await
            .unwrap();
    }
    assert!(lengths.len() > 3, "{lengths:?}");
}

#[tokio::test]
async fn the_commit_position_survives_a_crash_without_a_database_write_r8() {
    let temp = tempfile::tempdir().unwrap();
    let path = temp.path().join("node");
    let (dir, mut log) = create(&path).await;
    append(&mut log, 1, 0, 5).await;
    let last_write = log.durable().sequence;
    log.save_committed(Some(id(1, 3))).await.unwrap();

    let is_restored = || async {
        let scratch = tempfile::tempdir().unwrap();
        let image = scratch.path().join("image");
        copy(&path, &image);
        let crashed = DataDir::open(&image, None).unwrap();
        let log = crashed.open_store(&Auditor::default()).unwrap();
        log.durable().committed == Some(id(1, 3))
    };
    wait_for("the guard", Duration::from_secs(30), is_restored)
        .await
        .unwrap();

    dir.close();
    assert_eq!(log.durable().sequence, last_write);
}

#[tokio::test]
#[ignore = "in test-rest"]
async fn flushes_and_compactions_are_not_mistaken_for_damage() {
    let temp = tempfile::tempdir().unwrap();
    let (dir, mut log) = create(temp.path()).await;

    let inspections =
        std::thread::spawn(move || (0..30).map(|_| dir.inspect_disk()).collect::<Vec<_>>());
    for index in 0..200 {
        log.blocking_append([large_entry(1, index, 100 << 10)])
            .await
            .unwrap();
    }

    for error in inspections
        .join()
        .unwrap()
        .into_iter()
        .filter_map(Result::err)
    {
        assert_eq!(error.cause(), Cause::Other, "{error}");
    }
}

#[tokio::test]
async fn a_corrupt_format_byte_is_damage_rather_than_a_newer_format() {
    let temp = tempfile::tempdir().unwrap();
    let running = create(temp.path()).await;
    let slots = fs::read(temp.path().join("rollback-guard")).unwrap();
    drop(running);

    let files = ["identity", "boot", "peers", "rollback-guard"]
        .map(|name| (name, fs::read(temp.path().join(name)).unwrap()));
    for (name, intact) in files.into_iter().chain([("rollback-guard", slots)]) {
        let file = temp.path().join(name);
        for byte in (0..=16).filter(|byte| *byte != intact[0]) {
            fs::write(&file, [&[byte], &intact[1..]].concat()).unwrap();
            let error = DataDir::open(temp.path(), None).unwrap_err();
            assert_eq!(error.cause(), Cause::DataDamaged, "{error}");
        }
        fs::write(&file, intact).unwrap();
    }
}
