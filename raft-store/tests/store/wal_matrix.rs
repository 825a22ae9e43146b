//! Corrupts the write-ahead log (WAL) and the other files of a data directory in many ways.
//!
//! In each case, the node must either recover its exact state or refuse to start and name a file.
//! The only exception is damage to the part of the newest WAL file that was written after the
//! rollback guard's last update. That yields a shorter log, which must still contain everything
//! that the guard covers.

use std::path::{Path, PathBuf};
use std::time::Duration;
use std::{env, fs};

use openraft::RaftLogReader as _;
use openraft::storage::{RaftLogStorage as _, RaftLogStorageExt as _};
use raft_store::audit::Auditor;
use raft_store::codec;
use raft_store::data_dir::{DataDir, DataDirError};
use raft_store::rollback_guard::RollbackGuard;
use raft_store::state_machine::write_snapshot;
use rules::state::State;
use test_kit::{copy, wait_for_blocking, wal};

use crate::entries::{append, id, indexes, large_entry, meta, vote};

/// The environment variable that sets how many offsets to corrupt in each file. The default is 3.
const PLACES: &str = "QUORATE_TEST_PLACES";
const ENTRIES: u64 = 200;
/// The last entry that the image's rollback guard covers.
const GUARDED: u64 = 150;
/// The last entry in the snapshot, if there is one.
const APPLIED: u64 = 98;
/// The last purged entry, if there is one.
const PURGED: u64 = 40;

#[derive(Debug, PartialEq, Eq)]
enum Outcome {
    Exact,
    /// The log ends before this index, but still contains everything that the guard covers.
    Cut(u64),
    Refused(String),
}

fn files(dir: &Path, matches: impl Fn(&str) -> bool) -> Vec<PathBuf> {
    let mut found: Vec<PathBuf> = fs::read_dir(dir)
        .unwrap()
        .map(|entry| entry.unwrap().path())
        .filter(|path| matches(&path.file_name().unwrap().to_string_lossy()))
        .collect();
    found.sort();
    found
}

fn logs(dir: &Path) -> Vec<PathBuf> {
    files(&dir.join("db"), |name| name.ends_with(".log"))
}

#[derive(Clone, Copy)]
enum Layout {
    /// Some entries are so large that RocksDB starts a second WAL file halfway through.
    TwoWalFiles,
    /// A snapshot has replaced the start of the log.
    Purged,
}

/// Returns the data directory of a node that was killed after syncing about 200 entries.
async fn crash_image(temp: &Path, layout: Layout) -> PathBuf {
    let path = temp.join("node");
    DataDir::create(&path).unwrap();
    let dir = DataDir::open(&path, None).unwrap();
    let mut log = dir.open_store(&Auditor::default()).unwrap();

    log.save_vote(&vote(1, 1)).await.unwrap();
    append(&mut log, 1, 0, APPLIED - 6).await;
    let size = match layout {
        Layout::TwoWalFiles => 700 << 10,
        Layout::Purged => 100,
    };
    let large = (APPLIED - 6..APPLIED + 2).map(|index| large_entry(1, index, size));
    log.blocking_append(large).await.unwrap();
    log.save_committed(Some(id(1, APPLIED))).await.unwrap();

    append(&mut log, 1, APPLIED + 2, GUARDED + 1).await;
    let synced = log.durable().sequence;
    append(&mut log, 1, GUARDED + 1, ENTRIES).await;

    match layout {
        Layout::TwoWalFiles => wait_for_flush(&path),
        Layout::Purged => {
            let state = write_snapshot(Some(id(1, APPLIED)), &State::default()).unwrap();
            log.publish_snapshot(&meta(1, APPLIED), &state).unwrap();
            log.purge(id(1, PURGED)).await.unwrap();
        }
    }
    log.save_vote(&vote(2, 3)).await.unwrap();
    append(&mut log, 2, ENTRIES, ENTRIES + 1).await;

    let fingerprint = dir.fingerprint();
    let boot = dir.boot().counter;
    // Stop the guard's writer, so that the directory can be copied.
    drop(dir);
    let image = temp.join("image");
    copy(&path, &image);

    // Damage is placed relative to a log's length, and must hit records rather than unused space.
    for log in logs(&image) {
        fs::write(&log, wal::records(&log)).unwrap();
    }

    let guard = RollbackGuard {
        fingerprint,
        boot,
        vote: Some(vote(1, 1)),
        committed: Some(id(1, GUARDED)),
        mirrored: false,
        synced_sequence: synced,
    };
    guard.write(&image.join("rollback-guard")).unwrap();
    image
}

/// Polls until RocksDB's background thread has flushed a memtable.
fn wait_for_flush(dir: &Path) {
    let db = dir.join("db");
    let check = || {
        let is_flushed =
            logs(dir).len() == 2 && !files(&db, |name| name.ends_with(".sst")).is_empty();
        if is_flushed {
            Ok(())
        } else {
            Err(format!("{:?}", files(&db, |_| true)))
        }
    };
    wait_for_blocking("RocksDB to flush", Duration::from_secs(5), check).unwrap();
}

/// Opens a data directory and compares its contents with what was acknowledged. An inspection must
/// predict whether it opens, without changing it.
async fn outcome(path: &Path) -> Outcome {
    let before = contents(path);
    let predicted = DataDir::inspect(path, None);
    assert!(contents(path) == before, "the inspection changed a file");

    let opened =
        DataDir::open(path, None).and_then(|dir| Ok((dir.open_store(&Auditor::default())?, dir)));
    assert_eq!(
        predicted.as_ref().err().map(DataDirError::cause),
        opened.as_ref().err().map(DataDirError::cause),
        "{predicted:?}, but then {:?}",
        opened.as_ref().err()
    );

    let (mut log, _dir) = match opened {
        Ok(opened) => opened,
        Err(error) => {
            std::assert_matches!(error.exit_code(), 65 | 66 | 74, "{error}");
            return Outcome::Refused(error.to_string());
        }
    };

    let indexes = indexes(&mut log).await;
    let first = if log.snapshot().unwrap().is_some() {
        PURGED + 1
    } else {
        0
    };
    let count = first + u64::try_from(indexes.len()).unwrap();
    assert_eq!(indexes, (first..count).collect::<Vec<_>>(), "a prefix");
    for entry in log.try_get_log_entries(0..).await.unwrap() {
        let term = if entry.log_id.index < ENTRIES { 1 } else { 2 };
        assert_eq!(entry.log_id.leader_id.term, term);
    }

    let vote = log.read_vote().await.unwrap();
    if count == ENTRIES + 1 {
        assert_eq!(vote, Some(crate::entries::vote(2, 3)));
        return Outcome::Exact;
    }

    assert!(
        count > GUARDED,
        "{count} entries are left, the guard covers {GUARDED}"
    );
    assert!(
        vote >= Some(crate::entries::vote(1, 1)),
        "the guard covers a vote"
    );
    Outcome::Cut(count)
}

fn contents(dir: &Path) -> Vec<(Vec<u8>, PathBuf)> {
    let mut paths = files(dir, |name| !["db", "reserve"].contains(&name));
    paths.extend(files(&dir.join("db"), |_| true));
    paths
        .into_iter()
        .map(|path| (fs::read(&path).unwrap(), path))
        .collect()
}

fn edit(path: &Path, change: impl FnOnce(&mut Vec<u8>)) {
    let mut bytes = fs::read(path).unwrap();
    change(&mut bytes);
    fs::write(path, bytes).unwrap();
}

fn flip(path: &Path, offset: usize) {
    edit(path, |bytes| bytes[offset] ^= 0x04);
}

fn cut(path: &Path, bytes: usize) {
    edit(path, |content| {
        content.truncate(content.len().saturating_sub(bytes))
    });
}

fn assert_names_path(text: &str, path: &Path) {
    assert!(
        text.contains(path.to_str().unwrap()),
        "no file is named: {text}"
    );
}

/// Damage to one write-ahead log.
#[derive(Debug, Clone, Copy)]
enum Damage {
    Nothing,
    Cut(usize),
    CutToQuarter,
    FlipAt(usize),
    FlipMiddle,
    /// Flips a bit. The number is the position, in eighths of the file.
    FlipEighth(usize),
    /// Clears a sector. The number is the position, in eighths of the file.
    HoleAtEighth(usize),
    FlipBeforeEnd(usize),
    ZeroLast(usize),
    Append(u8, usize),
    Empty,
    Delete,
}

#[derive(Debug, Clone, Copy)]
enum WalFile {
    Older,
    Newest,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Expect {
    Exact,
    Refused,
    /// The log loses a suffix that is newer than the guard.
    Cut,
}

const MATRIX: [(WalFile, Damage, Expect); 19] = [
    (WalFile::Newest, Damage::Nothing, Expect::Exact),
    (WalFile::Newest, Damage::Cut(20), Expect::Cut),
    (WalFile::Newest, Damage::Cut(1000), Expect::Cut),
    (WalFile::Newest, Damage::CutToQuarter, Expect::Refused),
    (WalFile::Newest, Damage::FlipBeforeEnd(3), Expect::Cut),
    (WalFile::Newest, Damage::FlipEighth(7), Expect::Cut),
    (WalFile::Newest, Damage::FlipEighth(1), Expect::Refused),
    (WalFile::Newest, Damage::FlipAt(20), Expect::Refused),
    (WalFile::Newest, Damage::HoleAtEighth(7), Expect::Cut),
    (WalFile::Newest, Damage::HoleAtEighth(1), Expect::Refused),
    (WalFile::Newest, Damage::HoleAtEighth(0), Expect::Refused),
    (WalFile::Newest, Damage::ZeroLast(512), Expect::Cut),
    (WalFile::Newest, Damage::Append(0, 4096), Expect::Exact),
    (WalFile::Newest, Damage::Append(0xa5, 300), Expect::Exact),
    (WalFile::Newest, Damage::Empty, Expect::Refused),
    (WalFile::Newest, Damage::Delete, Expect::Refused),
    (WalFile::Older, Damage::Cut(100), Expect::Refused),
    (WalFile::Older, Damage::FlipMiddle, Expect::Refused),
    (WalFile::Older, Damage::Delete, Expect::Refused),
];

fn inflict(dir: &Path, log: WalFile, damage: Damage) {
    let logs = logs(dir);
    assert_eq!(logs.len(), 2, "two live logs");
    let path = match log {
        WalFile::Older => &logs[0],
        WalFile::Newest => &logs[1],
    };
    let length = usize::try_from(fs::metadata(path).unwrap().len()).unwrap();

    match damage {
        Damage::Nothing => {}
        Damage::Cut(bytes) => cut(path, bytes),
        Damage::CutToQuarter => cut(path, length * 3 / 4),
        Damage::FlipAt(offset) => flip(path, offset),
        Damage::FlipMiddle => flip(path, length / 2),
        Damage::FlipEighth(eighths) => flip(path, length * eighths / 8),
        Damage::HoleAtEighth(eighths) => {
            let offset = length * eighths / 8 / 512 * 512;
            edit(path, |content| content[offset..offset + 512].fill(0));
        }
        Damage::FlipBeforeEnd(bytes) => flip(path, length - bytes),
        Damage::ZeroLast(bytes) => edit(path, |content| content[length - bytes..].fill(0)),
        Damage::Append(byte, bytes) => edit(path, |content| content.resize(length + bytes, byte)),
        Damage::Empty => edit(path, Vec::clear),
        Damage::Delete => fs::remove_file(path).unwrap(),
    }
}

/// Entries that aren't known to be committed have been acknowledged too, so they must not be lost.
/// The guard's sequence number alone protects them, as long as one record of the WAL file remains.
#[tokio::test]
#[ignore = "in test-rest"]
async fn the_damage_matrix_holds_for_uncommitted_entries_r8() {
    let temp = tempfile::tempdir().unwrap();
    let image = crash_image(temp.path(), Layout::TwoWalFiles).await;
    let guard: RollbackGuard =
        codec::decode(&fs::read(image.join("rollback-guard")).unwrap()).unwrap();
    let guard = RollbackGuard {
        vote: None,
        committed: None,
        ..guard
    };
    guard.write(&image.join("rollback-guard")).unwrap();

    let cases = MATRIX
        .into_iter()
        .filter(|(_, damage, _)| !matches!(damage, Damage::Empty | Damage::Delete));
    check_matrix(&image, cases).await;
}

#[tokio::test]
#[ignore = "in test-rest"]
async fn damage_gives_the_exact_state_or_a_refusal_r8() {
    let temp = tempfile::tempdir().unwrap();
    let image = crash_image(temp.path(), Layout::TwoWalFiles).await;
    check_matrix(&image, MATRIX).await;
}

/// Checks each case with and without preallocation, which makes lost writes read as zeros instead
/// of shortening the log.
async fn check_matrix(image: &Path, cases: impl IntoIterator<Item = (WalFile, Damage, Expect)>) {
    for (number, (log, damage, expect)) in cases.into_iter().enumerate() {
        for zeros in [0, 1 << 20] {
            let dir = image.with_file_name(format!("case {number} with {zeros} zeros"));
            copy(image, &dir);
            inflict(&dir, log, damage);
            for path in logs(&dir) {
                edit(&path, |bytes| bytes.extend_from_slice(&vec![0; zeros]));
            }

            let outcome = outcome(&dir).await;
            println!("{log:?} {damage:?} with {zeros} zeros: {outcome:?}");
            match (expect, &outcome) {
                (Expect::Exact, Outcome::Exact) => {}
                (Expect::Cut, Outcome::Cut(count)) => println!(
                    "  tolerated: lost {} of {} synced entries, all after guarded entry {GUARDED}",
                    ENTRIES + 1 - count,
                    ENTRIES + 1,
                ),
                (Expect::Refused, Outcome::Refused(text)) => assert_names_path(text, &dir),
                other => panic!("{log:?} {damage:?} with {zeros} zeros: {other:?}"),
            }
        }
    }
}

/// Flips a bit in every file, and truncates every file, at several offsets each.
#[tokio::test]
#[ignore = "in test-rest"]
async fn damage_to_any_file_gives_the_state_or_a_refusal_r8() {
    let temp = tempfile::tempdir().unwrap();
    let killed = crash_image(temp.path(), Layout::Purged).await;
    // Opening the store flushes the WAL, which gives us table files to corrupt as well.
    drop(
        DataDir::open(&killed, None)
            .unwrap()
            .open_store(&Auditor::default())
            .unwrap(),
    );

    let names = files(&killed, |name| name != "db")
        .into_iter()
        .chain(files(&killed.join("db"), |_| true));
    let relative: Vec<PathBuf> = names
        .map(|path| path.strip_prefix(&killed).unwrap().to_owned())
        .collect();
    assert!(
        relative
            .iter()
            .any(|name| name.extension().is_some_and(|end| end == "sst"))
    );

    let mut cuts = 0;
    let mut exact = 0;
    let mut refused = 0;
    let damaged = temp.path().join("damaged");
    let places = env::var(PLACES).map_or(3, |places| places.parse().unwrap());
    for name in relative {
        let length = usize::try_from(fs::metadata(killed.join(&name)).unwrap().len()).unwrap();
        for offset in (0..length).step_by((length / places).max(1)) {
            for flipped in [true, false] {
                copy(&killed, &damaged);
                let file = damaged.join(&name);
                if flipped {
                    flip(&file, offset)
                } else {
                    cut(&file, length - offset)
                }

                match outcome(&damaged).await {
                    Outcome::Exact => exact += 1,
                    Outcome::Cut(count) => {
                        cuts += 1;
                        println!("{} at {offset}: cut to {count} entries", name.display());
                    }
                    Outcome::Refused(text) => {
                        refused += 1;
                        assert_names_path(&text, &damaged);
                    }
                }
                fs::remove_dir_all(&damaged).unwrap();
            }
        }
    }

    println!("{exact} exact, {refused} refused, {cuts} cut above the guard");
    assert!(exact > 0 && refused > 0);
}

#[tokio::test]
async fn a_refused_database_stays_refused() {
    let temp = tempfile::tempdir().unwrap();
    let image = crash_image(temp.path(), Layout::TwoWalFiles).await;
    fs::remove_file(logs(&image).last().unwrap()).unwrap();

    for _attempt in 0..3 {
        let dir = DataDir::open(&image, None).unwrap();
        let error = dir.open_store(&Auditor::default()).unwrap_err();
        std::assert_matches!(
            error,
            DataDirError::RolledBack { .. } | DataDirError::Store(_)
        );
    }
}

/// Such a log isn't torn, so RocksDB replays and deletes it before the guard refuses the first
/// start. The second start must still see the loss.
#[tokio::test]
async fn a_log_that_lost_whole_records_stays_refused_r8() {
    let temp = tempfile::tempdir().unwrap();
    let image = crash_image(temp.path(), Layout::TwoWalFiles).await;
    let newest = logs(&image).pop().unwrap();

    // A record has a 7-byte header that includes its length, and starts with its sequence number.
    let bytes = fs::read(&newest).unwrap();
    let length = usize::from(u16::from_le_bytes([bytes[4], bytes[5]]));
    let (first_record, lost) = bytes.split_at(7 + length);
    let first_lost_write = u64::from_le_bytes(lost[7..15].try_into().unwrap());
    fs::write(&newest, first_record).unwrap();

    let guard_path = image.join("rollback-guard");
    let guard = RollbackGuard {
        committed: None,
        synced_sequence: Some(first_lost_write),
        ..codec::decode(&fs::read(&guard_path).unwrap()).unwrap()
    };
    guard.write(&guard_path).unwrap();

    for attempt in 1..=2 {
        let dir = DataDir::open(&image, None).unwrap();
        let error = dir.open_store(&Auditor::default()).err();
        std::assert_matches!(
            error,
            Some(DataDirError::RolledBack { .. }),
            "attempt {attempt}: {error:?}"
        );
    }
}
