//! Each fault has an effect and is counted.

use std::{
    fs::{self, File},
    io::{ErrorKind, Write as _},
    os::unix::fs::FileExt as _,
    thread,
    time::{Duration, Instant},
};

use crate::test_mount::TestMount;
use lossyfs::{AfterEio, Options, Slow, Survival};

#[test]
#[ignore = "needs FUSE"]
fn a_failed_fsync_loses_data_and_the_next_one_succeeds() {
    for (after, seen) in [
        (AfterEio::Cached, &b"oldnew"[..]),
        (AfterEio::Evicted, b"old"),
    ] {
        let disk = TestMount::start(Options::default());
        let mut file = disk.create_durable("file", b"old");
        disk.control.after_eio(after);
        disk.control.eio_at_fsync(1);
        file.write_all(b"new").unwrap();
        let error = file.sync_data().unwrap_err();
        assert_eq!(error.raw_os_error(), Some(5));
        file.sync_data()
            .expect("as on Linux: reported once, clean since then");
        assert_eq!(disk.read("file").unwrap(), seen, "{after:?}");
        file.write_all_at(b"later", 6).unwrap();
        file.sync_data().unwrap();
        let stats = disk.control.stats();
        assert_eq!((stats.eios, stats.eio_dropped_bytes), (1, 3));
        disk.control.reboot(Survival::Keep, 0);
        assert_eq!(disk.read("file").unwrap(), b"old\0\0\0later", "{after:?}");
    }
}

#[test]
#[ignore = "needs FUSE"]
fn several_fsyncs_can_fail() {
    let disk = TestMount::start(Options::default());
    let mut file = disk.create_durable("file", &[]);
    disk.control.eio_at_fsyncs(2, 3);
    let outcomes = [(); 6].map(|()| {
        file.write_all(b"x").unwrap();
        file.sync_all().is_ok()
    });
    assert_eq!(outcomes, [true, false, false, false, true, true]);
    disk.control.eio_at_fsyncs(1, u64::MAX);
    assert!(file.sync_all().is_err());
    let directory = File::open(disk.root()).unwrap();
    assert!(directory.sync_all().is_err(), "directories too");
    disk.control.heal();
    file.sync_all().unwrap();
    assert_eq!(disk.control.stats().eios, 5);
}

#[test]
#[ignore = "needs FUSE"]
fn a_full_disk_refuses_writes_until_there_is_space() {
    let disk = TestMount::start(Options::default());
    let mut file = disk.create_durable("file", &[1; 100]);
    let ballast = disk.create_durable("ballast", &[1; 8192]);
    drop(ballast);
    disk.control.enospc_after(3 * 4096);
    let stat = rustix::fs::statvfs(disk.root()).unwrap();
    assert_eq!(stat.f_bavail, 3, "statfs tells the truth");
    let written = file.write(&[2; 100_000]).unwrap();
    assert_eq!(
        written,
        4 * 4096 - 100,
        "the rest of its page and three more"
    );
    let error = file.write(&[2; 10]).unwrap_err();
    assert_eq!(error.kind(), ErrorKind::StorageFull);
    assert!(disk.control.stats().enospcs > 0);
    assert_eq!(disk.control.stats().free_bytes, 0);
    file.write_all_at(&[3; 50], 0)
        .expect("what has a page may change");
    fs::remove_file(disk.path("ballast")).unwrap();
    file.write_all(&[2; 8192])
        .expect("two pages are free again");
    assert!(file.write(&[2; 4096]).is_err());
    disk.control.space();
    file.write_all(&[2; 100_000]).unwrap();
    file.sync_all().unwrap();
    assert_eq!(file.metadata().unwrap().len(), 4 * 4096 + 8192 + 100_000);
}

#[test]
#[ignore = "needs FUSE"]
fn reserved_space_counts_toward_the_size_of_the_disk() {
    let disk = TestMount::start(Options {
        capacity_bytes: 64 * 4096,
        ..Options::default()
    });
    let file = disk.create("file");
    let all = rustix::fs::FallocateFlags::KEEP_SIZE;
    rustix::fs::fallocate(&file, all, 0, 60 * 4096).unwrap();
    assert_eq!(disk.control.stats().free_bytes, 4 * 4096);
    let error = rustix::fs::fallocate(&file, all, 0, 65 * 4096).unwrap_err();
    assert_eq!(error, rustix::io::Errno::NOSPC);
    let mut other = disk.create("other");
    assert_eq!(other.write(&[0; 30_000]).unwrap(), 4 * 4096);
    file.write_all_at(&[7; 4096], 59 * 4096)
        .expect("it was reserved");
}

#[test]
#[ignore = "needs FUSE"]
fn a_slow_fsync_stores_data_at_its_end() {
    let disk = TestMount::start(Options::default());
    let mut file = disk.create_durable("file", &[]);
    disk.control.slow(Slow::Fixed(Duration::from_millis(80)));
    file.write_all(b"slow").unwrap();
    let begun = Instant::now();
    file.sync_all().unwrap();
    assert!(begun.elapsed() >= Duration::from_millis(80));
    let stats = disk.control.stats();
    assert_eq!((stats.slowed, stats.slowed_us), (1, 80_000));

    for reboots_at_once in [false, true] {
        never(&disk, reboots_at_once);
    }
}

/// Cuts the power during an fsync that takes an hour.
fn never(disk: &TestMount, reboots_at_once: bool) {
    let before = disk.control.stats().slowed;
    disk.control.slow(Slow::Fixed(Duration::from_secs(3600)));
    let mut file = File::options()
        .append(true)
        .open(disk.path("file"))
        .unwrap();
    file.write_all(b"never").unwrap();
    let waiting = thread::spawn(move || file.sync_all());
    let limit = Duration::from_secs(20);
    disk.control
        .wait("the slow fsync", limit, |stats| stats.slowed > before)
        .unwrap();
    // Other requests do not wait for the slow fsync.
    assert_eq!(disk.read("file").unwrap(), b"slownever");
    if !reboots_at_once {
        disk.control.cut();
    }
    disk.control.reboot(Survival::Drop, 0);
    let answer = waiting.join().unwrap();
    assert!(answer.is_err(), "a cut answers at once what is under way");
    assert_eq!(disk.read("file").unwrap(), b"slow");
}

#[test]
#[ignore = "needs FUSE"]
fn a_seed_gives_the_same_delays() {
    let delays = |seed| {
        let disk = TestMount::start(Options {
            seed,
            ..Options::default()
        });
        let file = disk.create_durable("file", &[]);
        disk.control.slow(Slow::Stalls {
            usual: Duration::from_micros(100),
            rare: Duration::from_millis(5),
            per_mille: 200,
        });
        let delays: Vec<u64> = (0..60)
            .map(|_| {
                let before = disk.control.stats().slowed_us;
                file.sync_all().unwrap();
                disk.control.stats().slowed_us - before
            })
            .collect();
        delays
    };
    let first = delays(1);
    let rare = first.iter().filter(|delay| **delay == 5000).count();
    assert!((3..30).contains(&rare), "{rare} of 60 with one in five");
    assert_eq!(
        first.iter().filter(|delay| **delay == 100).count(),
        60 - rare
    );
    assert_eq!(delays(1), first);
    assert_ne!(delays(2), first);
}

#[test]
#[ignore = "needs FUSE"]
fn a_lying_disk_loses_data_until_it_stops_lying() {
    let disk = TestMount::start(Options::default());
    let mut file = disk.create_durable("file", b"true");
    disk.control.lie(true);
    file.write_all(b"lie").unwrap();
    file.sync_all().expect("it says that all is well");
    assert_eq!(disk.control.stats().lies, 1);
    disk.control.reboot(Survival::Drop, 0);
    assert_eq!(disk.read("file").unwrap(), b"true");

    let mut file = File::options()
        .append(true)
        .open(disk.path("file"))
        .unwrap();
    file.write_all(b"lie").unwrap();
    file.sync_all().unwrap();
    assert_eq!(
        disk.control.stats().lies,
        2,
        "a disk does not get honest by a reboot"
    );
    disk.control.lie(false);
    file.sync_all().unwrap();
    disk.control.reboot(Survival::Drop, 0);
    assert_eq!(
        disk.read("file").unwrap(),
        b"truelie",
        "its cache was written"
    );
}
