//! Tests that the simulated disk loses exactly the unsynced writes in a power cut.

use openraft::RaftLogReader as _;
use openraft::storage::RaftLogStorage as _;
use raft_store::database::Log;
use raft_store::memory::MemoryDisk;

use crate::entries::{append, id, indexes, start_append, vote};

async fn read(log: &mut Log) -> Vec<u64> {
    let found = log.try_get_log_entries(0..).await.unwrap();
    found.iter().map(|entry| entry.log_id.index).collect()
}

#[tokio::test]
async fn a_power_cut_drops_unsynced_writes() {
    let disk = MemoryDisk::new();
    let mut log = disk.open_store().unwrap();
    log.save_vote(&vote(1, 1)).await.unwrap();
    drop(start_append(&mut log, 0).await);

    disk.hold_syncs(true);
    let waiting = start_append(&mut log, 1).await;
    assert_eq!(
        read(&mut log).await,
        [0, 1],
        "an entry should be readable before it is durable"
    );

    disk.power_cut(0);
    disk.hold_syncs(false);
    waiting.await.unwrap_err();

    let mut log = disk.open_store().unwrap();
    assert_eq!(read(&mut log).await, [0]);
    assert_eq!(log.read_vote().await.unwrap(), Some(vote(1, 1)));
}

#[tokio::test]
async fn startup_syncs_writes_left_by_a_crash() {
    let disk = MemoryDisk::new();
    let mut log = disk.open_store().unwrap();
    disk.hold_syncs(true);
    let waiting = start_append(&mut log, 0).await;
    disk.crash();
    waiting.await.unwrap_err();

    let mut log = disk.open_store().unwrap();
    assert_eq!(read(&mut log).await, [0]);
    assert_eq!(
        disk.unsynced(),
        0,
        "opening the store should sync everything that it reads"
    );

    disk.power_cut(0);
    let mut log = disk.open_store().unwrap();
    assert_eq!(read(&mut log).await, [0]);
}

#[tokio::test]
async fn a_partial_power_cut_leaves_a_prefix() {
    for survivors in 0..=3 {
        let disk = MemoryDisk::new();
        let mut log = disk.open_store().unwrap();
        disk.hold_syncs(true);
        for index in 0..3 {
            drop(start_append(&mut log, index).await);
        }

        disk.power_cut(survivors);
        let mut log = disk.open_store().unwrap();
        assert_eq!(read(&mut log).await.len(), survivors);
    }
}

#[tokio::test]
async fn a_crashed_process_cannot_write() {
    let disk = MemoryDisk::new();
    let mut crashed = disk.open_store().unwrap();
    disk.crash();

    let mut log = disk.open_store().unwrap();
    crashed.save_vote(&vote(9, 9)).await.unwrap_err();
    assert_eq!(log.read_vote().await.unwrap(), None);
}

#[tokio::test]
async fn both_stores_refuse_to_truncate_committed_entries() {
    let test_dir = crate::entries::TestDir::new();
    let mut on_disk = test_dir.open().unwrap();
    append(&mut on_disk, 1, 0, 3).await;
    on_disk.save_committed(Some(id(1, 2))).await.unwrap();
    on_disk.truncate_after(Some(id(1, 1))).await.unwrap_err();
    assert_eq!(indexes(&mut on_disk).await.len(), 3);

    let mut in_memory = MemoryDisk::new().open_store().unwrap();
    for index in 0..3 {
        drop(start_append(&mut in_memory, index).await);
    }
    in_memory.save_committed(Some(id(1, 2))).await.unwrap();
    in_memory.truncate_after(Some(id(1, 1))).await.unwrap_err();
    assert_eq!(read(&mut in_memory).await.len(), 3);
}

#[tokio::test]
async fn cached_entries_match_the_stored_entries() {
    let disk = MemoryDisk::new();
    let mut log = disk.open_store().unwrap();
    append(&mut log, 1, 0, 6).await;
    log.truncate_after(Some(id(1, 2))).await.unwrap();
    assert_eq!(indexes(&mut log).await, [0, 1, 2]);

    append(&mut log, 2, 3, 5).await;
    log.purge(id(1, 0)).await.unwrap();
    let running = log.try_get_log_entries(0..).await.unwrap();
    let last = log.try_get_log_entries(4..9).await.unwrap();

    drop(log);
    let mut log = disk.open_store().unwrap();
    let stored = log.try_get_log_entries(0..).await.unwrap();
    assert_eq!(running, stored);
    assert_eq!(running.len(), 4, "{running:?}");
    assert_eq!(last, stored[3..]);
}
