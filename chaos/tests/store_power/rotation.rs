//! Cuts the power at each step of RocksDB's switch to a new write-ahead log, and of its
//! preallocation.

use std::fs;
use std::path::Path;

use lossyfs::{Options, Survival};
use openraft::storage::{RaftLogStorage as _, RaftLogStorageExt as _};
use raft_store::audit::Auditor;
use raft_store::data_dir::DataDir;
use test_kit::wait_for_blocking;

use crate::entries::{entry, indexes, large_entry, vote};
use crate::{Machine, SERIAL, StoreProcess, TIMEOUT, exit_with};

/// This many entries of 1 MiB fill a memory table, so the next write starts a new log.
const LARGE_ENTRIES: u64 = 4;
/// Enough for the new log to be preallocated.
const ALL_ENTRIES: u64 = 20;

/// The child creates this file just before the switch, and waits until the parent deletes it.
const PAUSED: &str = "paused";

fn count_logs(directory: &Path) -> usize {
    let paths = fs::read_dir(directory.join("db"))
        .unwrap()
        .map(|entry| entry.unwrap().path());
    paths
        .filter(|path| path.extension() == Some("log".as_ref()))
        .count()
}

/// Runs in the child process.
pub(crate) async fn rotate(directory: &Path) {
    let opened = DataDir::open(directory, None).unwrap_or_else(exit_with);
    let mut log = opened
        .open_store(&Auditor::default())
        .unwrap_or_else(exit_with);
    println!("opened");
    log.save_vote(&vote(1, 1)).await.unwrap();
    log.blocking_append((0..LARGE_ENTRIES).map(|index| large_entry(1, index, 1100 << 10)))
        .await
        .unwrap();
    println!("entry {}", LARGE_ENTRIES - 1);

    assert_eq!(count_logs(directory), 1);
    fs::File::create(directory.join(PAUSED)).unwrap();
    wait_for_blocking("the parent", TIMEOUT, || !directory.join(PAUSED).exists()).unwrap();

    for index in LARGE_ENTRIES..ALL_ENTRIES {
        log.blocking_append([entry(1, index)]).await.unwrap();
        println!("entry {index}");
    }
    assert_eq!(count_logs(directory), 2);
}

/// Pads the only log with durable zeros, which the large entries have used up.
fn extend_log(directory: &Path) {
    let mut paths = fs::read_dir(directory.join("db"))
        .unwrap()
        .map(|entry| entry.unwrap().path());
    let path = paths
        .find(|path| path.extension() == Some("log".as_ref()))
        .unwrap();
    let log = fs::File::options().write(true).open(path).unwrap();
    log.set_len(log.metadata().unwrap().len().next_multiple_of(1 << 20))
        .unwrap();
    log.sync_all().unwrap();
}

#[tokio::test]
#[ignore = "in test-all; needs FUSE"]
async fn power_cut_that_drops_writes_loses_nothing_acknowledged_r5() {
    cut_at_every_operation(Survival::Drop).await;
}

#[tokio::test]
#[ignore = "in test-rest; needs FUSE"]
async fn power_cut_that_keeps_random_writes_loses_nothing_acknowledged_r5() {
    cut_at_every_operation(Survival::Random).await;
}

#[tokio::test]
#[ignore = "in test-all; needs FUSE"]
async fn power_cut_that_tears_a_write_loses_nothing_acknowledged_r5() {
    cut_at_every_operation(Survival::Torn).await;
}

async fn cut_at_every_operation(survival: Survival) {
    let _serial = SERIAL.lock().await;
    // The first operation is the one that resumes the child.
    for operation in 2.. {
        let machine = Machine::start(Options::default());
        let path = machine.path();
        DataDir::create(&path).unwrap();
        let running = StoreProcess::start(&path, "rotate");
        wait_for_blocking("the first log to fill up", TIMEOUT, || {
            path.join(PAUSED).exists()
        })
        .unwrap();
        extend_log(&path);
        machine.control.cut_at_op(operation);
        // The guard's writes are operations too, so the power can already be off.
        fs::remove_file(path.join(PAUSED)).ok();

        let (status, acknowledged) = running.wait();
        let case = format!("operation {operation}, {survival}, {acknowledged:?}");
        if machine.control.power_cut().is_none() {
            assert!(status.success() && operation > 30, "{case}: {status}");
            break;
        }
        machine.control.reboot(survival, operation);

        let opened = DataDir::open(&path, None).unwrap_or_else(|error| panic!("{case}: {error}"));
        let mut log = opened
            .open_store(&Auditor::default())
            .unwrap_or_else(|error| panic!("{case}: {error}"));
        assert!(
            indexes(&mut log).await.pop() >= acknowledged.entry,
            "{case}"
        );
    }
}
