//! Damages the write-ahead log and every file of the database in many ways. After each, a start
//! must find exactly the old state, or refuse and name a file. There is one exception: damage at
//! the end of the newest log, where everything is newer than the rollback guard, is read as a
//! shorter log. The test checks and prints these cases, and nothing that the guard covers is
//! missing.

use std::path::{Path, PathBuf};
use std::time::Duration;
use std::{env, fs};

use openraft::RaftLogReader as _;
use openraft::storage::{RaftLogStorage as _, RaftLogStorageExt as _};
use raft_store::audit::Auditor;
use raft_store::codec;
use raft_store::data_dir::{DataDir, DataDirError};
use raft_store::rollback_guard::RollbackGuard;

use crate::entries::{append, id, indexes, large_entry, meta, vote};
use test_kit::{copy, wait_for_blocking, wal};

/// The number of places in each file that are damaged, if not 3.
const PLACES: &str = "QUORATE_TEST_PLACES";
const ENTRIES: u64 = 200;
/// The last entry that the guard of the copy covers.
const GUARDED: u64 = 150;
/// The last entry in the snapshot, if there is one.
const APPLIED: u64 = 98;
/// The last purged entry, if there is one.
const PURGED: u64 = 40;

#[derive(Debug, PartialEq, Eq)]
enum Outcome {
    Exact,
    /// All entries up to the guard or later are there, in order. The rest is gone.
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

/// Returns the data directory of a killed node with 200 synced entries and a vote. With `two_logs`
/// some are so large that RocksDB starts a second write-ahead log half way. Otherwise the start of
/// the log is purged after a snapshot.
async fn image(temp: &Path, two_logs: bool) -> PathBuf {
    let path = temp.join("node");
    DataDir::create(&path).unwrap();
    let dir = DataDir::open(&path, None).unwrap();
    let mut log = dir.open_store(&Auditor::default()).unwrap();
    log.save_vote(&vote(1, 1)).await.unwrap();
    append(&mut log, 1, 0, APPLIED - 6).await;
    let size = if two_logs { 700 << 10 } else { 100 };
    let large = (APPLIED - 6..APPLIED + 2).map(|index| large_entry(1, index, size));
    log.blocking_append(large).await.unwrap();
    log.save_committed(Some(id(1, APPLIED))).await.unwrap();
    append(&mut log, 1, APPLIED + 2, GUARDED + 1).await;
    let synced = log.durable().written;
    append(&mut log, 1, GUARDED + 1, ENTRIES).await;
    if two_logs {
        wait_for_flush(&path);
    }
    if !two_logs {
        log.publish_snapshot(&meta(1, APPLIED), b"the rows")
            .unwrap();
        log.purge(id(1, PURGED)).await.unwrap();
    }
    log.save_vote(&vote(2, 3)).await.unwrap();
    append(&mut log, 2, ENTRIES, ENTRIES + 1).await;
    let (fingerprint, boot) = (dir.identity().fingerprint(), dir.boot().counter);
    drop(dir); // stops writing the rollback guard, so that it can be copied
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
        synced,
    };
    guard.write(&image.join("rollback-guard")).unwrap();
    image
}

/// Waits for a background thread of RocksDB, which sends no notice.
fn wait_for_flush(dir: &Path) {
    let db = dir.join("db");
    let check = || {
        let is_flushed =
            logs(dir).len() == 2 && !files(&db, |name| name.ends_with(".sst")).is_empty();
        is_flushed
            .then_some(())
            .ok_or_else(|| format!("{:?}", files(&db, |_| true)))
    };
    wait_for_blocking("RocksDB to flush", Duration::from_secs(5), check).unwrap();
}

/// Opens a data directory and compares its contents with what was acknowledged.
async fn outcome(path: &Path) -> Outcome {
    let opened =
        DataDir::open(path, None).and_then(|dir| Ok((dir.open_store(&Auditor::default())?, dir)));
    let (mut log, _dir) = match opened {
        Ok(opened) => opened,
        Err(error) => {
            assert!(matches!(error.exit_code(), 65 | 66 | 74), "{error}");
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

fn edit(path: &Path, change: impl FnOnce(&mut Vec<u8>)) {
    let mut bytes = fs::read(path).unwrap();
    change(&mut bytes);
    fs::write(path, bytes).unwrap();
}

fn flip(path: &Path, at: usize) {
    edit(path, |bytes| bytes[at] ^= 0x04);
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
    /// From some entry on, everything newer than the guard is missing.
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

fn harm(dir: &Path, log: WalFile, harm: Damage) {
    let logs = logs(dir);
    assert_eq!(logs.len(), 2, "two live logs");
    let path = match log {
        WalFile::Older => &logs[0],
        WalFile::Newest => &logs[1],
    };
    let length = usize::try_from(fs::metadata(path).unwrap().len()).unwrap();
    match harm {
        Damage::Nothing => {}
        Damage::Cut(bytes) => cut(path, bytes),
        Damage::CutToQuarter => cut(path, length * 3 / 4),
        Damage::FlipAt(at) => flip(path, at),
        Damage::FlipMiddle => flip(path, length / 2),
        Damage::FlipEighth(eighths) => flip(path, length * eighths / 8),
        Damage::HoleAtEighth(eighths) => {
            let at = length * eighths / 8 / 512 * 512;
            edit(path, |content| content[at..at + 512].fill(0));
        }
        Damage::FlipBeforeEnd(bytes) => flip(path, length - bytes),
        Damage::ZeroLast(bytes) => edit(path, |content| content[length - bytes..].fill(0)),
        Damage::Append(byte, bytes) => edit(path, |content| content.resize(length + bytes, byte)),
        Damage::Empty => edit(path, Vec::clear),
        Damage::Delete => fs::remove_file(path).unwrap(),
    }
}

/// Entries that no node knows to be committed were acknowledged too. The results are the same if
/// the guard has only the number of a synced write, as long as one record of the log is left.
#[tokio::test]
async fn the_damage_matrix_holds_for_uncommitted_entries_r8() {
    let temp = tempfile::tempdir().unwrap();
    let image = image(temp.path(), true).await;
    let guard: RollbackGuard =
        codec::decode(&fs::read(image.join("rollback-guard")).unwrap()).unwrap();
    let (vote, reached) = (None, None);
    let guard = RollbackGuard {
        vote,
        committed: reached,
        ..guard
    };
    guard.write(&image.join("rollback-guard")).unwrap();

    let cases = MATRIX
        .into_iter()
        .filter(|(_, what, _)| !matches!(what, Damage::Empty | Damage::Delete));
    check_matrix(&image, cases).await;
}

#[tokio::test]
async fn damage_gives_the_exact_state_or_a_refusal_r8() {
    let temp = tempfile::tempdir().unwrap();
    let image = image(temp.path(), true).await;
    check_matrix(&image, MATRIX).await;
}

/// Checks each case with and without preallocation, which makes lost writes read as zeros instead of shortening the log.
async fn check_matrix(image: &Path, cases: impl IntoIterator<Item = (WalFile, Damage, Expect)>) {
    for (number, (log, what, expect)) in cases.into_iter().enumerate() {
        for zeros in [0, 1 << 20] {
            let dir = image.with_file_name(format!("case {number} with {zeros} zeros"));
            copy(image, &dir);
            harm(&dir, log, what);
            for path in logs(&dir) {
                edit(&path, |bytes| bytes.extend_from_slice(&vec![0; zeros]));
            }

            let outcome = outcome(&dir).await;
            println!("{log:?} {what:?} with {zeros} zeros: {outcome:?}");
            match (expect, &outcome) {
                (Expect::Exact, Outcome::Exact) => {}
                (Expect::Cut, Outcome::Cut(count)) => println!(
                    "  tolerated: {} of {} synced entries are gone, all of them after entry {GUARDED} of the guard",
                    ENTRIES + 1 - count,
                    ENTRIES + 1,
                ),
                (Expect::Refused, Outcome::Refused(text)) => assert_names_path(text, &dir),
                other => panic!("{log:?} {what:?} with {zeros} zeros: {other:?}"),
            }
        }
    }
}

/// Flips a bit and cuts off the end at many places of every file, not only of the write-ahead log.
#[tokio::test]
async fn damage_to_any_file_gives_the_state_or_a_refusal_r8() {
    let temp = tempfile::tempdir().unwrap();
    let killed = image(temp.path(), false).await;
    drop(
        DataDir::open(&killed, None)
            .unwrap()
            .open_store(&Auditor::default())
            .unwrap(),
    ); // so that there are tables too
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
    let (mut cuts, mut exact, mut refused) = (0, 0, 0);
    let damaged = temp.path().join("damaged");
    let places = env::var(PLACES).map_or(3, |places| places.parse().unwrap());
    for name in relative {
        let length = usize::try_from(fs::metadata(killed.join(&name)).unwrap().len()).unwrap();
        for at in (0..length).step_by((length / places).max(1)) {
            for flipped in [true, false] {
                copy(&killed, &damaged);
                let file = damaged.join(&name);
                if flipped {
                    flip(&file, at)
                } else {
                    cut(&file, length - at)
                }
                match outcome(&damaged).await {
                    Outcome::Exact => exact += 1,
                    Outcome::Cut(count) => {
                        cuts += 1;
                        println!("{} at {at}: cut to {count} entries", name.display());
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
    let image = image(temp.path(), true).await;
    fs::remove_file(logs(&image).last().unwrap()).unwrap();
    for _attempt in 0..3 {
        let dir = DataDir::open(&image, None).unwrap();
        let error = dir.open_store(&Auditor::default()).unwrap_err();
        assert!(
            matches!(
                error,
                DataDirError::RolledBack { .. } | DataDirError::Store(_)
            ),
            "{error}"
        );
    }
}
