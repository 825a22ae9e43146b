//! Cuts the power under a minimal write-ahead log, and compares the records that it acknowledged
//! with those that survive.

use std::{
    fs::{File, OpenOptions},
    io::Write as _,
    thread::{self, JoinHandle},
    time::Duration,
};

use crate::test_mount::TestMount;
use lossyfs::{Options, Survival};

#[derive(Clone, Copy)]
enum SyncPolicy {
    EveryRecord,
    Never,
}

const RECORD_BYTES: usize = 100;

/// Appends numbered records until the disk fails. The thread returns how many it acknowledged.
fn spawn_writer(mut log: File, policy: SyncPolicy) -> JoinHandle<u32> {
    thread::spawn(move || {
        for number in 0..u32::MAX {
            let record = record(number);
            let result = log.write_all(&record).and_then(|()| match policy {
                SyncPolicy::EveryRecord => log.sync_data(),
                SyncPolicy::Never => Ok(()),
            });
            if result.is_err() {
                return number;
            }
        }
        u32::MAX
    })
}

/// Returns a record: its number, followed by nonzero filler that can't be confused with a hole.
fn record(number: u32) -> [u8; RECORD_BYTES] {
    let mut record = [u8::try_from(number % 255).unwrap() + 1; RECORD_BYTES];
    record[..4].copy_from_slice(&number.to_le_bytes());
    record
}

/// Returns how many intact records the log starts with.
fn count_intact(log: &[u8]) -> u32 {
    let (records, _) = log.as_chunks::<RECORD_BYTES>();
    let count = records
        .iter()
        .zip(0_u32..)
        .take_while(|(bytes, number)| **bytes == record(*number))
        .count();
    u32::try_from(count).unwrap()
}

/// Cuts the power after `ops` operations. Returns how many records were acknowledged and recovered.
fn write_until_cut(
    disk: &TestMount,
    policy: SyncPolicy,
    ops: u64,
    survival: Survival,
    seed: u64,
) -> (u32, u32) {
    let log = OpenOptions::new()
        .create(true)
        .append(true)
        .open(disk.path("log"))
        .unwrap();
    log.sync_all().unwrap();
    disk.sync_root();

    disk.control.cut_at_op(ops);
    let writer = spawn_writer(log, policy);
    disk.control
        .wait_for_power_cut(Duration::from_mins(1))
        .unwrap();
    let acknowledged = writer.join().unwrap();

    disk.control.reboot(survival, seed);
    (acknowledged, count_intact(&disk.read("log").unwrap()))
}

#[test]
#[ignore = "needs FUSE"]
fn a_log_with_fsyncs_loses_nothing_acknowledged() {
    for survival in Survival::ALL {
        for seed in 0..6 {
            let disk = TestMount::start(Options::strict());
            let ops = 150 + seed * 37;
            let (acknowledged, recovered) =
                write_until_cut(&disk, SyncPolicy::EveryRecord, ops, survival, seed);

            assert!(acknowledged >= 74);
            assert!(
                (acknowledged..=acknowledged + 1).contains(&recovered),
                "{survival} {seed}: {acknowledged} acknowledged, {recovered} recovered"
            );
        }
    }
}

#[test]
#[ignore = "needs FUSE"]
fn a_log_without_fsyncs_loses_acknowledged_records() {
    for (survival, seed) in [
        (Survival::Drop, 0),
        (Survival::Prefix, 1),
        (Survival::Random, 2),
    ] {
        let disk = TestMount::start(Options::default());
        let (acknowledged, recovered) =
            write_until_cut(&disk, SyncPolicy::Never, 300, survival, seed);

        // The kernel splits a record that crosses a page into two writes.
        assert!((280..300).contains(&acknowledged), "{acknowledged}");
        assert!(
            recovered < acknowledged,
            "{survival}: {recovered} recovered"
        );
        assert!(disk.control.stats().dropped_bytes > 0);
    }
}

#[test]
#[ignore = "needs FUSE"]
fn a_lying_disk_loses_fsynced_data() {
    let disk = TestMount::start(Options::default());
    disk.create_durable("log", &[]);
    disk.control.set_fsync_ignored(true);

    let (acknowledged, recovered) =
        write_until_cut(&disk, SyncPolicy::EveryRecord, 200, Survival::Drop, 0);
    assert!(acknowledged > 90, "{acknowledged}");
    assert_eq!(recovered, 0);
    assert!(disk.control.stats().lies >= u64::from(acknowledged));
}
