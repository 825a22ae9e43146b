//! Tests data directories on the simulated disk, including the faults that the simulator injects.

use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use openraft::storage::RaftLogStorage as _;
use raft_store::audit::Auditor;
use raft_store::data_dir::{DataDir, DataDirError};
use raft_store::database::Log;
use raft_store::identity::{ClusterState, NodeKey};
use raft_store::memory::{Driver, MemoryDisk, Synced};
use raft_store::rollback_guard;
use rules::NodeId;
use tokio::time::sleep;

use crate::entries::{id, start_append, vote};

/// Records the disk's callbacks, and leaves it to the test to perform syncs.
#[derive(Debug, Default)]
struct RecordingDriver {
    sync_requests: AtomicUsize,
    durable: Mutex<Vec<Synced>>,
    stopped: Mutex<Option<String>>,
}

impl Driver for RecordingDriver {
    fn sync_requested(&self) {
        self.sync_requests.fetch_add(1, Ordering::Relaxed);
    }

    fn durable(&self, synced: &[Synced]) {
        self.durable.lock().unwrap().extend(synced.iter().cloned());
    }

    fn stopped(&self, reason: &str) {
        *self.stopped.lock().unwrap() = Some(reason.to_owned());
    }
}

fn key() -> NodeKey {
    NodeKey::from_seed(&[7; 32]).unwrap()
}

fn disk_with_node() -> MemoryDisk {
    let disk = MemoryDisk::new();
    disk.create_node(key(), ClusterState::None).unwrap();
    disk
}

fn open(disk: &MemoryDisk) -> (DataDir, Log) {
    let dir = disk.open_node([1; 16]).unwrap();
    let log = dir.open_store(&Auditor::default()).unwrap();
    (dir, log)
}

#[tokio::test]
async fn a_node_must_be_created_before_it_is_opened() {
    let disk = MemoryDisk::new();
    let empty = disk.open_node([1; 16]).unwrap_err();
    std::assert_matches!(empty, DataDirError::Empty { .. });

    let disk = disk_with_node();
    let exists = disk.create_node(key(), ClusterState::None).unwrap_err();
    std::assert_matches!(exists, DataDirError::Exists { .. });

    disk.wipe();
    let empty = disk.open_node([1; 16]).unwrap_err();
    std::assert_matches!(empty, DataDirError::Empty { .. });
}

#[tokio::test]
async fn a_disk_is_used_by_one_process() {
    let disk = disk_with_node();
    let (first, _log) = open(&disk);
    assert_eq!(first.boot().counter, 1);
    let locked = disk.open_node([2; 16]).unwrap_err();
    std::assert_matches!(locked, DataDirError::Locked { .. });

    drop(first);
    let (second, _log) = open(&disk);
    assert_eq!(second.boot().counter, 2);

    disk.crash();
    let (third, _log) = open(&disk);
    assert_eq!(third.boot().counter, 3);

    drop(second);
    let locked = disk.open_node([2; 16]).unwrap_err();
    std::assert_matches!(
        locked,
        DataDirError::Locked { .. },
        "dropping a crashed process's handle must not release its successor's lock"
    );
}

#[tokio::test]
async fn a_sync_covers_earlier_writes_and_notifies_in_order() {
    let disk = disk_with_node();
    let driver = Arc::new(RecordingDriver::default());
    disk.set_driver(Arc::<RecordingDriver>::clone(&driver));
    let (_dir, mut log) = open(&disk);

    let saving = tokio::spawn({
        let mut log = log.clone();
        async move { log.save_vote(&vote(1, 1)).await }
    });
    tokio::task::yield_now().await;
    let first = start_append(&mut log, 0).await;
    let begun = disk.begin_sync();
    let mut second = start_append(&mut log, 1).await;
    assert_eq!(driver.sync_requests.load(Ordering::Relaxed), 3);

    assert!(disk.finish_sync(begun));
    saving.await.unwrap().unwrap();
    first.await.unwrap().unwrap();
    second.try_recv().unwrap_err();
    assert_eq!(
        (log.durable().last, log.durable().vote),
        (Some(id(1, 0)), Some(vote(1, 1)))
    );
    assert_eq!(disk.durable_log(), [id(1, 0)]);
    assert_eq!(driver.durable.lock().unwrap().len(), 2);

    let late = disk.begin_sync();
    disk.crash();
    assert!(!disk.finish_sync(late), "a crash should cancel the sync");
    assert_eq!(disk.unsynced(), 1);
}

#[tokio::test]
async fn a_failed_sync_stops_the_process() {
    let disk = disk_with_node();
    let driver = Arc::new(RecordingDriver::default());
    disk.set_driver(Arc::<RecordingDriver>::clone(&driver));
    let (_dir, mut log) = open(&disk);
    let waiting = start_append(&mut log, 0).await;

    let begun = disk.begin_sync();
    assert!(disk.fail_sync(begun));
    waiting.await.unwrap_err();

    let stopped = driver.stopped.lock().unwrap().clone().unwrap();
    assert!(stopped.contains("os error 5"), "{stopped}");
    let error = log.save_vote(&vote(1, 1)).await.unwrap_err();
    assert_eq!(error.to_string(), stopped);

    let (_dir, log) = open(&disk);
    assert_eq!(log.durable().last, None);
}

#[tokio::test(start_paused = true)]
async fn a_log_older_than_its_guard_is_refused() {
    let disk = disk_with_node();
    let (dir, mut log) = open(&disk);
    log.save_vote(&vote(1, 1)).await.unwrap();
    let before = disk.image();

    drop(start_append(&mut log, 0).await);
    log.save_committed(Some(id(1, 0))).await.unwrap();
    sleep(rollback_guard::INTERVAL * 2).await;
    disk.crash();
    drop(dir);
    let newer = disk.image();
    assert_ne!(before, newer);

    // A fully restored disk is self-consistent, so only the node's peers can detect it.
    let older = MemoryDisk::new();
    older.set_image(before.clone());
    let (restored, log) = open(&older);
    assert_eq!((restored.boot().counter, log.durable().last), (2, None));

    // If only the database is restored, the rollback guard detects it.
    let disk = MemoryDisk::new();
    disk.set_image(before.with_files_of(&newer));
    let dir = disk.open_node([2; 16]).unwrap();
    let behind = dir.open_store(&Auditor::default()).unwrap_err();
    std::assert_matches!(behind, DataDirError::RolledBack { .. });
}

#[tokio::test(start_paused = true)]
async fn power_cut_tears_only_a_guard_write_that_is_in_progress_r8() {
    let during = Duration::from_millis(1);
    let after = rollback_guard::INTERVAL / 2;
    for (delay, survivors, port) in [
        (during, 0, 1),
        (during, 20, 1),
        (during, 4095, 1),
        (during, 4096, 2),
        (after, 20, 2),
    ] {
        let disk = disk_with_node();
        let (dir, _log) = open(&disk);
        sleep(delay).await;
        for address in ["paris:1", "paris:2"] {
            dir.peer_records()
                .set_address(NodeId(2), &address.parse().unwrap());
            sleep(rollback_guard::INTERVAL).await;
        }

        disk.power_cut(0);
        assert_eq!(disk.tear_overwrite(|_length| survivors), delay == during);
        let (restarted, _log) = open(&disk);
        assert_eq!(
            restarted.peer_records().address(NodeId(2)).unwrap().port(),
            port,
            "{survivors} bytes after {delay:?}"
        );
    }
}
