//! Tests that each disk fault has the intended effect and appears in the statistics.

use std::{
    fs::{self, File},
    io::{ErrorKind, Write as _},
    os::unix::fs::FileExt as _,
    thread,
    time::{Duration, Instant},
};

use crate::test_mount::TestMount;
use lossyfs::{AfterEio, FsyncDelay, Options, Survival};

#[test]
#[ignore = "needs FUSE"]
fn a_failed_fsync_loses_data_and_the_next_one_succeeds() {
    for (after, expected) in [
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
            .expect("the error should be reported only once, as on Linux");
        assert_eq!(disk.read("file").unwrap(), expected, "{after:?}");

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
    assert!(
        directory.sync_all().is_err(),
        "directory fsyncs should fail too"
    );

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
    assert_eq!(stat.f_bavail, 3, "statfs should report the limit");

    let written = file.write(&[2; 100_000]).unwrap();
    assert_eq!(
        written,
        4 * 4096 - 100,
        "the write should fill the current page and three more"
    );

    let error = file.write(&[2; 10]).unwrap_err();
    assert_eq!(error.kind(), ErrorKind::StorageFull);
    assert!(disk.control.stats().enospcs > 0);
    assert_eq!(disk.control.stats().free_bytes, 0);
    file.write_all_at(&[3; 50], 0)
        .expect("overwriting an allocated page should need no space");

    fs::remove_file(disk.path("ballast")).unwrap();
    file.write_all(&[2; 8192])
        .expect("two pages are free again");
    assert!(file.write(&[2; 4096]).is_err());

    disk.control.clear_space_limit();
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
    let keep_size = rustix::fs::FallocateFlags::KEEP_SIZE;
    rustix::fs::fallocate(&file, keep_size, 0, 60 * 4096).unwrap();
    assert_eq!(disk.control.stats().free_bytes, 4 * 4096);

    let error = rustix::fs::fallocate(&file, keep_size, 0, 65 * 4096).unwrap_err();
    assert_eq!(error, rustix::io::Errno::NOSPC);

    let mut other = disk.create("other");
    assert_eq!(other.write(&[0; 30_000]).unwrap(), 4 * 4096);
    file.write_all_at(&[7; 4096], 59 * 4096)
        .expect("reserved space should remain writable");
}

#[test]
#[ignore = "needs FUSE"]
fn a_slow_fsync_persists_data_only_when_it_completes() {
    let disk = TestMount::start(Options::default());
    let mut file = disk.create_durable("file", &[]);
    disk.control
        .set_fsync_delay(FsyncDelay::Fixed(Duration::from_millis(80)));
    file.write_all(b"slow").unwrap();

    let started = Instant::now();
    file.sync_all().unwrap();
    assert!(started.elapsed() >= Duration::from_millis(80));
    let stats = disk.control.stats();
    assert_eq!((stats.slowed, stats.slowed_us), (1, 80_000));

    for skip_explicit_cut in [false, true] {
        interrupt_slow_fsync(&disk, skip_explicit_cut);
    }
}

/// Cuts the power during an fsync that takes an hour.
fn interrupt_slow_fsync(disk: &TestMount, skip_explicit_cut: bool) {
    let before = disk.control.stats().slowed;
    disk.control
        .set_fsync_delay(FsyncDelay::Fixed(Duration::from_hours(1)));
    let mut file = File::options()
        .append(true)
        .open(disk.path("file"))
        .unwrap();
    file.write_all(b"never").unwrap();

    let sync_thread = thread::spawn(move || file.sync_all());
    let limit = Duration::from_secs(20);
    disk.control
        .wait("the slow fsync", limit, |stats| stats.slowed > before)
        .unwrap();

    // Other requests do not wait for the slow fsync.
    assert_eq!(disk.read("file").unwrap(), b"slownever");

    if !skip_explicit_cut {
        disk.control.cut_power();
    }
    disk.control.reboot(Survival::Drop, 0);

    let result = sync_thread.join().unwrap();
    assert!(
        result.is_err(),
        "a power cut should fail an fsync in progress"
    );
    assert_eq!(disk.read("file").unwrap(), b"slow");
}

#[test]
#[ignore = "needs FUSE"]
fn the_seed_determines_the_delays() {
    let delays = |seed| {
        let disk = TestMount::start(Options {
            seed,
            ..Options::default()
        });
        let file = disk.create_durable("file", &[]);
        disk.control.set_fsync_delay(FsyncDelay::Stalls {
            usual: Duration::from_micros(100),
            rare: Duration::from_millis(5),
            per_mille: 200,
        });

        let mut delays = Vec::new();
        for _ in 0..60 {
            let before = disk.control.stats().slowed_us;
            file.sync_all().unwrap();
            delays.push(disk.control.stats().slowed_us - before);
        }
        delays
    };

    let first = delays(1);
    let rare = first.iter().filter(|delay| **delay == 5000).count();
    assert!(
        (3..30).contains(&rare),
        "{rare} of 60 fsyncs stalled, expected about 12"
    );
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
    disk.control.set_fsync_ignored(true);
    file.write_all(b"lie").unwrap();
    file.sync_all().expect("a lying disk should report success");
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
        "the disk should keep lying after a reboot"
    );

    disk.control.set_fsync_ignored(false);
    file.sync_all().unwrap();
    disk.control.reboot(Survival::Drop, 0);
    assert_eq!(
        disk.read("file").unwrap(),
        b"truelie",
        "an honest fsync should persist the earlier write"
    );
}
