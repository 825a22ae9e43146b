//! A program that appends records, like a database, and counts the acknowledged ones.

use std::{
    fs::{File, OpenOptions},
    io::Write as _,
    thread::{self, JoinHandle},
    time::Duration,
};

use crate::test_mount::TestMount;
use lossyfs::{Options, Survival};

/// When the program fsyncs its records.
#[derive(Clone, Copy)]
enum Saves {
    Each,
    Never,
}

const RECORD: usize = 100;

/// Appends numbered records until the disk fails. Returns how many were acknowledged.
fn program(mut log: File, saves: Saves) -> JoinHandle<u32> {
    thread::spawn(move || {
        for number in 0..u32::MAX {
            let mut record = [0; RECORD];
            record[..4].copy_from_slice(&number.to_le_bytes());
            record[4..].fill(u8::try_from(number % 255).unwrap() + 1);
            let saved = log.write_all(&record).and_then(|()| match saves {
                Saves::Each => log.sync_data(),
                Saves::Never => Ok(()),
            });
            if saved.is_err() {
                return number;
            }
        }
        u32::MAX
    })
}

/// Returns how many complete records the log starts with.
fn recovered(log: &[u8]) -> u32 {
    let whole = log
        .chunks_exact(RECORD)
        .zip(0_u32..)
        .take_while(|(record, number)| {
            record[..4] == number.to_le_bytes()
                && record[4..]
                    .iter()
                    .all(|byte| *byte == u8::try_from(number % 255).unwrap() + 1)
        });
    u32::try_from(whole.count()).unwrap()
}

/// Cuts the power after `ops` operations. Returns how many records were acknowledged and recovered.
fn run(disk: &TestMount, saves: Saves, ops: u64, survival: Survival, seed: u64) -> (u32, u32) {
    let log = OpenOptions::new()
        .create(true)
        .append(true)
        .open(disk.path("log"))
        .unwrap();
    log.sync_all().unwrap();
    disk.sync_root();
    disk.control.cut_at_op(ops);
    let program = program(log, saves);
    disk.control.wait_cut(Duration::from_secs(60)).unwrap();
    let acknowledged = program.join().unwrap();
    disk.control.reboot(survival, seed);
    (acknowledged, recovered(&disk.read("log").unwrap()))
}

#[test]
#[ignore = "needs FUSE"]
fn a_log_with_fsyncs_loses_nothing_acknowledged() {
    for survival in Survival::ALL {
        for seed in 0..6 {
            let disk = TestMount::start(Options::strict());
            let ops = 150 + seed * 37;
            let (acknowledged, recovered) = run(&disk, Saves::Each, ops, survival, seed);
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
        let (acknowledged, recovered) = run(&disk, Saves::Never, 300, survival, seed);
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
    disk.control.lie(true);
    let (acknowledged, recovered) = run(&disk, Saves::Each, 200, Survival::Drop, 0);
    assert!(acknowledged > 90, "{acknowledged}");
    assert_eq!(recovered, 0);
    assert!(disk.control.stats().lies >= u64::from(acknowledged));
}
