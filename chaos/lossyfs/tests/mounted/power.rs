//! Tests which changes survive a power cut in each mode.

use std::{
    collections::BTreeSet,
    fs::{self, File, OpenOptions},
    io::{self, Write as _},
    os::unix::fs::FileExt as _,
    time::Duration,
};

use crate::test_mount::TestMount;
use lossyfs::{CutTiming, FsyncOrdering, Options, SECTOR, Survival, Trigger};

/// Returns every combination of fsync order and survival mode, with four seeds each.
fn modes() -> Vec<(FsyncOrdering, Survival, u64)> {
    let mut modes = Vec::new();
    for order in [FsyncOrdering::Journal, FsyncOrdering::Strict] {
        for survival in Survival::ALL {
            modes.extend((0..4).map(|seed| (order, survival, seed)));
        }
    }
    modes
}

fn options(order: FsyncOrdering) -> Options {
    Options {
        order,
        ..Options::default()
    }
}

#[test]
#[ignore = "needs FUSE"]
fn fsynced_data_survives_in_every_mode() {
    for (order, survival, seed) in modes() {
        let disk = TestMount::start(options(order));
        let bytes: Vec<u8> = (0..9000_u32).flat_map(u32::to_le_bytes).collect();
        let file = disk.create_durable("kept", &bytes);
        disk.create("later").write_all(&[7; 5000]).unwrap();
        file.write_all_at(&[9; 700], 40_000).unwrap();

        disk.control.cut_power();
        assert!(file.write_at(&[1], 0).is_err(), "a write after the cut");
        assert!(fs::read(disk.path("kept")).is_err(), "a read after the cut");

        let report = disk.control.reboot(survival, seed);
        let read = disk.read("kept").expect("its name was fsynced too");
        assert_eq!(read[..bytes.len()], bytes, "{order:?} {survival} {seed}");
        assert_eq!(
            report.pending_ops,
            report.kept_ops + report.torn_ops + report.dropped_ops
        );

        match survival {
            Survival::Drop => {
                assert_eq!(read.len(), bytes.len());
                assert_eq!(disk.read("later"), None);
                assert_eq!(report.dropped_bytes, 5700);
            }
            Survival::Keep => {
                assert_eq!(read[40_000..], [9; 700]);
                assert_eq!(disk.read("later").unwrap(), [7; 5000]);
                assert_eq!(report.dropped_bytes, 0);
            }
            Survival::Prefix | Survival::Torn | Survival::Random | Survival::Journaled => {}
        }
    }
}

/// Writes 40 numbers to three files in turn. Returns the numbers that survived.
fn surviving_numbers(order: FsyncOrdering, survival: Survival, seed: u64) -> BTreeSet<u8> {
    let disk = TestMount::start(options(order));
    let files = ["a", "b", "c"].map(|name| disk.create_durable(name, &[]));
    for number in 0..40_u8 {
        let file = &files[usize::from(number) % 3];
        let offset = u64::from(number / 3) * 8;
        file.write_all_at(&[number + 1; 8], offset).unwrap();
    }

    disk.control.reboot(survival, seed);
    let mut survived = BTreeSet::new();
    for name in ["a", "b", "c"] {
        survived.extend(
            disk.read(name)
                .unwrap()
                .into_iter()
                .filter(|byte| *byte > 0),
        );
    }
    survived
}

#[test]
#[ignore = "needs FUSE"]
fn prefix_keeps_the_oldest_changes_of_all_files() {
    let mut lengths = BTreeSet::new();
    for seed in 0..12 {
        let survived = surviving_numbers(FsyncOrdering::Strict, Survival::Prefix, seed);
        let length = u8::try_from(survived.len()).unwrap();
        assert_eq!(survived, (1..=length).collect(), "seed {seed}");
        lengths.insert(length);
    }

    assert!(
        lengths.len() > 4,
        "the seed should vary the cutoff: {lengths:?}"
    );
}

#[test]
#[ignore = "needs FUSE"]
fn random_can_lose_a_change_but_keep_a_later_one() {
    let mut scattered = 0;
    for seed in 0..8 {
        let survived = surviving_numbers(FsyncOrdering::Strict, Survival::Random, seed);
        let length = u8::try_from(survived.len()).unwrap();
        scattered += usize::from(survived != (1..=length).collect());
    }

    assert!(scattered > 6, "only {scattered} of 8 runs had gaps");
}

/// Makes one unaligned write across many sectors, and returns whether each sector survived.
fn surviving_sectors(survival: Survival, seed: u64) -> Vec<bool> {
    let disk = TestMount::start(Options::strict());
    let file = disk.create_durable("file", &[1; 20 * 512]);

    // The kernel splits a write at source pages that aren't resident, which can happen with a
    // constant. `black_box` forces a freshly written buffer.
    file.write_all_at(&std::hint::black_box(vec![2; 9000]), 300)
        .unwrap();

    disk.control.reboot(survival, seed);
    let read = disk.read("file").unwrap();
    assert_eq!(read.len(), 20 * 512);
    assert!(
        read[..300]
            .iter()
            .chain(&read[9300..])
            .all(|byte| *byte == 1)
    );

    let sector = usize::try_from(SECTOR).unwrap();
    let survived = (0..9300_usize.div_ceil(sector)).map(|number| {
        let within = &read[(number * sector).max(300)..((number + 1) * sector).min(9300)];
        assert!(
            within.iter().all(|byte| *byte == within[0]),
            "sector {number} is torn: {survival} {seed}"
        );
        within[0] == 2
    });
    survived.collect()
}

#[test]
#[ignore = "needs FUSE"]
fn a_torn_write_keeps_its_first_sectors() {
    let mut points = BTreeSet::new();
    for seed in 0..12 {
        let survived = surviving_sectors(Survival::Torn, seed);
        let kept = survived.iter().filter(|kept| **kept).count();
        assert!(survived[..kept].iter().all(|kept| *kept), "seed {seed}");
        assert!(
            0 < kept && kept < survived.len(),
            "seed {seed} did not tear the write"
        );
        points.insert(kept);
    }

    assert!(
        points.len() > 4,
        "the seed should vary the cutoff: {points:?}"
    );
}

#[test]
#[ignore = "needs FUSE"]
fn a_random_loss_keeps_whole_sectors() {
    let mut holes = 0;
    for seed in 0..8 {
        let survived = surviving_sectors(Survival::Random, seed);
        holes += usize::from(survived.windows(2).any(|pair| pair == [false, true]));
    }

    assert!(holes > 6, "{holes} of 8 had a hole before a survivor");
}

#[test]
#[ignore = "needs FUSE"]
fn only_a_journal_keeps_a_new_file_without_a_directory_fsync() {
    for (order, kept) in [
        (FsyncOrdering::Strict, None),
        (FsyncOrdering::Journal, Some(vec![5; 10])),
    ] {
        let disk = TestMount::start(options(order));
        let mut file = disk.create("file");
        file.write_all(&[5; 10]).unwrap();
        file.sync_all().unwrap();

        disk.control.reboot(Survival::Drop, 0);
        assert_eq!(disk.read("file"), kept, "{order:?}");
    }
}

#[test]
#[ignore = "needs FUSE"]
fn strict_keeps_only_names_in_fsynced_directories() {
    let disk = TestMount::start(Options::strict());
    let sync = |name: &str| File::open(disk.path(name)).unwrap().sync_all().unwrap();
    for tree in ["lost", "kept"] {
        fs::create_dir_all(disk.path(tree).join("in")).unwrap();
        disk.create(&format!("{tree}/in/file")).sync_all().unwrap();
        sync(&format!("{tree}/in"));
    }
    sync("kept");
    disk.sync_root();

    disk.control.reboot(Survival::Drop, 0);
    assert_eq!(disk.read("kept/in/file"), Some(vec![]));
    assert!(disk.path("lost").exists(), "the root was fsynced");
    assert!(!disk.path("lost/in").exists(), "`lost` was not fsynced");
}

#[test]
#[ignore = "needs FUSE"]
fn a_moved_name_survives_an_fsync_of_either_directory() {
    for synced in ["from", "to"] {
        let disk = TestMount::start(Options::strict());
        for name in ["from", "to"] {
            fs::create_dir(disk.path(name)).unwrap();
        }
        disk.sync_root();

        let mut file = disk.create("from/file");
        file.write_all(b"moved").unwrap();
        file.sync_all().unwrap();
        fs::rename(disk.path("from/file"), disk.path("to/file")).unwrap();
        File::open(disk.path(synced)).unwrap().sync_all().unwrap();

        disk.control.reboot(Survival::Drop, 0);
        assert_eq!(disk.read("to/file").as_deref(), Some(&b"moved"[..]));
        assert_eq!(disk.read("from/file"), None);
    }
}

/// Replaces a file, with or without the fsync that is necessary before the rename.
fn replace(disk: &TestMount, bytes: &[u8], sync_before_rename: bool) -> io::Result<()> {
    let mut new = File::create(disk.path("file.new"))?;
    new.write_all(bytes)?;
    if sync_before_rename {
        new.sync_all()?;
    }

    fs::rename(disk.path("file.new"), disk.path("file"))?;
    File::open(disk.root())?.sync_all()
}

#[test]
#[ignore = "needs FUSE"]
fn a_safe_replacement_survives_a_power_cut_at_any_operation() {
    for (order, survival, seed) in modes() {
        for operation in 1.. {
            let disk = TestMount::start(options(order));
            let old = vec![1; 3000];
            let new = vec![2; 5000];
            disk.create_durable("file", &old);

            disk.control.cut_at_op(operation);
            let replaced = replace(&disk, &new, true);
            let done = disk.control.power_cut().is_none();
            assert_eq!(
                replaced.is_ok(),
                done,
                "only an interrupted replacement should fail"
            );

            disk.control.reboot(survival, seed);
            let read = disk.read("file").expect("the file should always exist");
            let is_old = read == old;
            let is_new = read == new;
            assert!(
                if done { is_new } else { is_old || is_new },
                "{order:?} {survival} seed {seed} operation {operation}: {} bytes",
                read.len()
            );

            if done {
                assert!(operation > 4, "each step should have been interrupted once");
                break;
            }
        }
    }
}

#[test]
#[ignore = "needs FUSE"]
fn an_unsafe_replacement_loses_both_versions() {
    let disk = TestMount::start(Options::default());
    disk.create_durable("file", &[1; 3000]);
    replace(&disk, &[2; 5000], false).unwrap();

    disk.control.reboot(Survival::Drop, 0);
    assert_eq!(
        disk.read("file").unwrap(),
        b"",
        "the name was committed, the bytes were not"
    );
}

#[test]
#[ignore = "needs FUSE"]
fn an_fsync_fails_if_the_power_is_cut_before_or_after_it() {
    for (when, kept) in [(CutTiming::Before, &b""[..]), (CutTiming::After, b"data")] {
        let disk = TestMount::start(Options::strict());
        let mut file = disk.create_durable("file", &[]);
        let before = disk.control.stats().fsyncs;

        disk.control.cut_at_fsync(2, when);
        file.sync_all().unwrap();
        file.write_all(b"data").unwrap();
        assert!(file.sync_all().is_err(), "the second fsync is cut");

        let cut = disk.control.wait_for_power_cut(Duration::ZERO).unwrap();
        let number = before + 2;
        assert_eq!(cut.trigger, Trigger::Fsync { number, when });
        assert_eq!(cut.fsyncs, number);

        disk.control.reboot(Survival::Drop, 0);
        assert_eq!(disk.read("file").unwrap(), kept, "{when:?}");
    }
}

/// Changes names and contents, with overlapping writes and a few fsyncs.
fn run_workload(disk: &TestMount) {
    for round in 0..60_u8 {
        let name = format!("file{}", round % 7);
        let mut file = OpenOptions::new()
            .create(true)
            .append(true)
            .open(disk.path(&name))
            .unwrap();
        file.write_all(&[round; 1300]).unwrap();

        match round % 5 {
            0 => file.sync_data().unwrap(),
            1 => fs::rename(disk.path(&name), disk.path(&format!("moved{round}"))).unwrap(),
            2 => file.set_len(900).unwrap(),
            3 if round % 2 == 0 => fs::remove_file(disk.path(&name)).unwrap(),
            _ => {}
        }
    }
}

fn read_all_files(disk: &TestMount) -> Vec<(String, Vec<u8>)> {
    let mut files = Vec::new();
    for entry in fs::read_dir(disk.root()).unwrap() {
        let entry = entry.unwrap();
        let name = entry.file_name().into_string().unwrap();
        files.push((name, fs::read(entry.path()).unwrap()));
    }

    files.sort();
    files
}

#[test]
#[ignore = "needs FUSE"]
fn the_seed_determines_the_surviving_bytes() {
    for (order, survival, seed) in modes() {
        let run = |seed| {
            let disk = TestMount::start(options(order));
            run_workload(&disk);
            let report = disk.control.reboot(survival, seed);
            (read_all_files(&disk), report)
        };

        let first = run(seed);
        assert_eq!(run(seed), first, "{order:?} {survival} {seed}");
        if matches!(
            survival,
            Survival::Torn | Survival::Random | Survival::Journaled
        ) {
            assert_ne!(run(seed + 100).0, first.0, "the seed should matter");
        }
    }
}

#[test]
#[ignore = "needs FUSE"]
fn keep_makes_every_pending_change_durable() {
    for order in [FsyncOrdering::Journal, FsyncOrdering::Strict] {
        let disk = TestMount::start(options(order));
        run_workload(&disk);
        let before_cut = read_all_files(&disk);

        disk.control.reboot(Survival::Keep, 0);
        assert_eq!(read_all_files(&disk), before_cut, "{order:?}");

        // Surviving changes are durable after the reboot.
        disk.control.reboot(Survival::Drop, 0);
        assert_eq!(
            read_all_files(&disk),
            before_cut,
            "{order:?}, a second time"
        );
    }
}

#[test]
#[ignore = "needs FUSE"]
fn open_files_fail_permanently_after_a_power_cut() {
    let disk = TestMount::start(Options::default());
    let file = disk.create_durable("file", b"old");
    let mut cached = [0; 3];
    file.read_exact_at(&mut cached, 0).unwrap();

    disk.control.cut_power();
    let errors = [
        file.read_at(&mut cached, 0).err(),
        file.write_at(b"x", 0).err(),
        file.sync_all().err(),
        file.set_len(0).err(),
        file.metadata().err(),
        File::open(disk.path("file")).err(),
        fs::create_dir(disk.path("directory")).err(),
        fs::remove_file(disk.path("file")).err(),
        fs::rename(disk.path("file"), disk.path("other")).err(),
        fs::read_dir(disk.root()).err(),
    ];
    for (number, error) in errors.into_iter().enumerate() {
        let error = error.unwrap_or_else(|| panic!("request {number} succeeded without power"));
        assert_eq!(error.raw_os_error(), Some(5), "request {number}: {error}");
    }
    assert!(disk.control.stats().dark >= 10);

    disk.control.reboot(Survival::Drop, 0);
    assert!(file.write_at(b"x", 0).is_err());
    assert!(file.read_at(&mut cached, 0).is_err());
    assert!(file.sync_all().is_err());
    assert_eq!(disk.read("file").unwrap(), b"old");

    disk.create_durable("after reboot", b"new");

    disk.control.reboot(Survival::Drop, 0);
    assert_eq!(disk.read("after reboot").unwrap(), b"new");
}

#[test]
#[ignore = "needs FUSE"]
fn writeback_persists_the_oldest_data_above_the_pending_limit() {
    let disk = TestMount::start(Options {
        pending_bytes_max: 1 << 20,
        ..Options::strict()
    });
    let mut file = disk.create_durable("file", &[]);
    for number in 0..80_u8 {
        file.write_all(&[number; 65_536]).unwrap();
        assert!(disk.control.stats().pending_bytes <= 1 << 20);
    }
    disk.control.reboot(Survival::Drop, 0);
    let read = disk.read("file").unwrap();
    assert!(read.len() >= 64 * 65_536, "at most 1 MiB should be lost");
    let stats = disk.control.stats();
    assert_eq!(
        stats.written_back_bytes + stats.dropped_bytes,
        80 * 65_536,
        "{stats:?}"
    );
}
