//! Cuts the power while a data directory is created or converted.

use std::fs;
use std::path::Path;

use lossyfs::{CutTiming, Options, Survival};
use raft_store::data_dir::DataDir;
use raft_store::disk;

use crate::archive::state;
use crate::{Machine, SERIAL, StoreProcess, reopen};
use test_kit::releases::{releases, unpack};

#[tokio::test]
#[ignore = "in test-rest; needs FUSE"]
async fn an_interrupted_init_is_refused_or_completed_r9() {
    let _serial = SERIAL.lock().await;

    for (when, survival) in [
        (CutTiming::Before, Survival::Drop),
        (CutTiming::After, Survival::Random),
        (CutTiming::Before, Survival::Keep),
    ] {
        for number in 1.. {
            let machine = Machine::start(Options::strict());
            machine.control.cut_at_fsync(number, when);

            let (status, acknowledged) = StoreProcess::start(&machine.path(), "create").wait();
            if machine.control.power_cut().is_none() {
                assert!(status.success() && acknowledged.created, "{status}");
                assert!(
                    number > 5,
                    "{number}: too few fsyncs for the identity, guard and store"
                );
                break;
            }
            assert!(
                !acknowledged.created,
                "{when:?} {number}: reported success after the power cut"
            );

            machine.control.reboot(survival, number);
            let recovered = reopen(&machine.path()).await;
            if recovered.is_err() {
                DataDir::create(&machine.path()).unwrap();
                reopen(&machine.path()).await.unwrap();
            }
        }
    }
}

/// Copies a directory durably.
fn copy(from: &Path, to: &Path) {
    disk::create_dir(to).unwrap();
    for entry in fs::read_dir(from).unwrap() {
        let entry = entry.unwrap();
        let source = entry.path();
        let target = to.join(entry.file_name());

        if source.is_dir() {
            copy(&source, &target);
        } else {
            fs::copy(&source, &target).unwrap();
            disk::sync_file(&target).unwrap();
        }
    }
}

#[tokio::test]
#[ignore = "in test-rest; needs FUSE"]
async fn a_power_cut_during_a_conversion_loses_nothing_r34() {
    let _serial = SERIAL.lock().await;
    let released = tempfile::tempdir_in(env!("CARGO_TARGET_TMPDIR")).unwrap();
    let releases = releases();
    let oldest = releases.iter().find(|release| release.ends_with("5d0fd31"));
    unpack(oldest.unwrap(), released.path());

    let old = released.path().join("node1/data");
    let converted = released.path().join("converted");
    copy(&old, &converted);
    let expected = state(&converted);

    for (when, survival) in [
        (CutTiming::Before, Survival::Drop),
        (CutTiming::After, Survival::Random),
        (CutTiming::Before, Survival::Keep),
    ] {
        for number in (1..).step_by(6) {
            let machine = Machine::start(Options::strict());
            copy(&old, &machine.path());
            machine.control.cut_at_fsync(number, when);

            let (status, _) = StoreProcess::start(&machine.path(), "open").wait();
            if machine.control.power_cut().is_none() {
                assert!(status.success() && number > 30, "{number}: {status}");
                break;
            }

            machine.control.reboot(survival, number);
            assert_eq!(
                state(&machine.path()),
                expected,
                "{when:?} {number} {survival}"
            );
        }
    }
}
