//! Tests that the data directory stays small, however long the node signs.

use std::{fs, path::Path};

use openraft::storage::{RaftLogStorage as _, RaftLogStorageExt as _};

use crate::entries::{TestDir, entry, id, meta, vote};

const ADVANCES: u64 = 1_000_000;
/// Entries in one append, as on a busy node with group commit.
const GROUP: u64 = 1_000;
/// Entries between snapshots.
const SNAPSHOT_EVERY: u64 = 10_000;
const LIMIT: u64 = 48 << 20;

fn size(path: &Path) -> u64 {
    fs::read_dir(path)
        .unwrap()
        .filter_map(Result::ok)
        .map(|entry| match entry.metadata() {
            Ok(metadata) if metadata.is_dir() => size(&entry.path()),
            Ok(metadata) => metadata.len(),
            // RocksDB has deleted the file since we listed the directory.
            Err(_) => 0,
        })
        .sum()
}

#[tokio::test]
#[ignore = "in test-rest"]
async fn disk_usage_stays_bounded_over_a_million_entries() {
    let test_dir = TestDir::new();
    let mut log = test_dir.open().unwrap();
    log.save_vote(&vote(1, 1)).await.unwrap();

    let mut largest = 0;
    for start in (0..ADVANCES).step_by(usize::try_from(GROUP).unwrap()) {
        let last = start + GROUP - 1;
        log.blocking_append((start..=last).map(|index| entry(1, index)))
            .await
            .unwrap();
        log.save_committed(Some(id(1, last))).await.unwrap();
        if (last + 1).is_multiple_of(SNAPSHOT_EVERY) {
            log.publish_snapshot(&meta(1, last), &[7; 1000]).unwrap();
            log.purge(id(1, last - 1_000)).await.unwrap();
            largest = largest.max(size(test_dir.db().parent().unwrap()));
        }
    }

    println!("{ADVANCES} advances: at most {} MiB on disk", largest >> 20);
    assert!(largest < LIMIT, "{largest} bytes");

    drop(log);
    let mut log = test_dir.open().unwrap();
    let found = crate::entries::indexes(&mut log).await;
    assert_eq!(found, (ADVANCES - 1_000..ADVANCES).collect::<Vec<_>>());
}
