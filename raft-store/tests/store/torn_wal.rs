//! Tests write-ahead logs (WAL) that a power cut has torn. If the damage is newer than the rollback
//! guard, the node must start with everything that the guard covers. Otherwise, it must refuse.

mod preallocated;
mod two_logs;

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};

use openraft::RaftLogReader as _;
use openraft::storage::{RaftLogStorage as _, RaftLogStorageExt as _};
use raft_store::audit::Auditor;
use raft_store::cause::Cause;
use raft_store::data_dir::{DataDir, DataDirError};
use raft_store::database::Log;
use raft_store::rollback_guard::RollbackGuard;
use test_kit::{copy, wal};

use crate::entries::{append, indexes, large_entry, vote};

const SECTOR: usize = 512;
/// The size of a block in RocksDB's WAL format.
const BLOCK: usize = 32 << 10;
/// The number of entries that the guard covers.
const GUARDED: u64 = 60;

type Store = (DataDir, Log);

/// The data directory of a node that was killed.
struct KilledNode {
    temp: tempfile::TempDir,
    path: PathBuf,
    /// The offset in the newest WAL file up to which the guard covers the writes.
    guarded: usize,
    /// The sequence number of the last write that the guard covers.
    synced: u64,
}

impl KilledNode {
    /// Syncs `entries` entries without committing any. The guard covers only the first [`GUARDED`],
    /// because dropping the data directory stops its updates.
    async fn with_entries(entries: u64) -> Self {
        let temp = tempfile::tempdir().unwrap();
        let running = temp.path().join("running");
        DataDir::create(&running).unwrap();

        // Restart once, so that the database has table files as well as a WAL.
        let (dir, mut log) = open(&running).unwrap();
        log.save_vote(&vote(1, 1)).await.unwrap();
        append(&mut log, 1, 0, 10).await;
        drop((log, dir));

        let (dir, mut log) = open(&running).unwrap();
        log.save_vote(&vote(2, 1)).await.unwrap();
        append(&mut log, 1, 10, GUARDED).await;
        drop(dir);

        let synced = log.durable().sequence.unwrap();
        let guarded = wal::records(&newest_log(&running)).len();
        append(&mut log, 1, GUARDED, entries).await;

        let path = temp.path().join("node");
        copy(&running, &path);
        Self {
            temp,
            path,
            guarded,
            synced,
        }
    }

    fn length(&self) -> usize {
        wal::records(&newest_log(&self.path)).len()
    }

    /// Simulates a sector that never reached the disk, although later ones did.
    fn zero_sector(&self, offset: usize) {
        let log = newest_log(&self.path);
        let mut bytes = fs::read(&log).unwrap();
        assert!(
            offset + SECTOR < self.length(),
            "records must follow the hole"
        );
        bytes[offset..offset + SECTOR].fill(0);
        fs::write(log, bytes).unwrap();
    }

    /// Reads the guard and the database's files, except for RocksDB's diagnostic logs.
    fn bytes(&self) -> BTreeMap<PathBuf, Vec<u8>> {
        database_files(&self.path)
            .filter(|path| !path.file_name().unwrap().to_string_lossy().contains("LOG"))
            .chain([self.path.join("rollback-guard")])
            .map(|path| (path.clone(), fs::read(path).unwrap()))
            .collect()
    }
}

fn open(path: &Path) -> Result<Store, DataDirError> {
    let dir = DataDir::open(path, None)?;
    let log = dir.open_store(&Auditor::default())?;
    Ok((dir, log))
}

/// Appends an entry that is larger than `bytes`.
async fn append_large(log: &mut Log, bytes: usize) {
    let last = log.durable().last.unwrap();
    let entry = large_entry(last.leader_id.term, last.index + 1, bytes);
    log.blocking_append([entry]).await.unwrap();
}

fn database_files(data_dir: &Path) -> impl Iterator<Item = PathBuf> {
    fs::read_dir(data_dir.join("db"))
        .unwrap()
        .map(|entry| entry.unwrap().path())
}

fn newest_log(path: &Path) -> PathBuf {
    database_files(path)
        .filter(|path| path.extension().is_some_and(|extension| extension == "log"))
        .max()
        .unwrap()
}

/// Checks that repeated attempts to open the directory fail identically, with exit code 65 and an
/// error that names the WAL file, and that they don't modify the data.
fn assert_refused_and_unchanged(killed: &KilledNode, texts: &[&str]) {
    let before = killed.bytes();
    let name = newest_log(&killed.path);
    let name = name.to_str().unwrap();

    let mut errors = Vec::new();
    for _attempt in 0..3 {
        let error = open(&killed.path).map(drop).unwrap_err();
        assert_eq!(error.exit_code(), 65, "{error}");
        assert_eq!(error.cause(), Cause::DataDamaged);
        let text = error.to_string();
        for part in texts.iter().chain([&name]) {
            assert!(text.contains(part), "{part:?} is not in {text:?}");
        }
        errors.push(text);
        assert!(
            killed.bytes() == before,
            "a refused data directory was changed"
        );
        assert!(!killed.path.join("db.checked").exists());
    }

    errors.dedup();
    assert_eq!(errors.len(), 1, "{errors:?}");
}

#[tokio::test]
async fn a_hole_after_the_guard_is_cut_off_r8() {
    let killed = KilledNode::with_entries(120).await;
    let guarded = killed.guarded;
    let length = killed.length();
    assert!(length > guarded + 4 * SECTOR, "{guarded} of {length}");

    for offset in (guarded..length - SECTOR).step_by(101) {
        let other = KilledNode {
            path: killed.temp.path().join(format!("hole at {offset}")),
            temp: tempfile::tempdir().unwrap(),
            guarded,
            synced: killed.synced,
        };
        copy(&killed.path, &other.path);
        other.zero_sector(offset);

        let (dir, mut log) = open(&other.path).unwrap();
        let torn = log.torn_tail().unwrap().clone();
        assert_eq!(torn.path.parent().unwrap(), other.path.join("db"));
        let readable = usize::try_from(torn.readable_bytes).unwrap();
        assert!((guarded..=offset).contains(&readable), "{torn:?}");
        assert_eq!(
            torn.readable_bytes + torn.dropped_bytes,
            fs::metadata(newest_log(&killed.path)).unwrap().len()
        );
        assert!(torn.sequence >= killed.synced, "{torn:?}");

        let left = indexes(&mut log).await;
        let count = u64::try_from(left.len()).unwrap();
        assert_eq!(left, (0..count).collect::<Vec<_>>(), "a prefix");
        assert!(
            (GUARDED..120).contains(&count),
            "{count} entries are left, the guard covers {GUARDED}"
        );
        assert_eq!(log.read_vote().await.unwrap(), Some(vote(2, 1)));

        // The node continues from there, and finds no damage later.
        append(&mut log, 1, count, count + 30).await;
        drop((dir, log));
        let (_dir, mut log) = open(&other.path).unwrap();
        assert_eq!(log.torn_tail(), None);
        assert_eq!(indexes(&mut log).await, (0..count + 30).collect::<Vec<_>>());
    }
}

#[tokio::test]
async fn a_hole_before_the_guard_is_refused_r8() {
    let killed = KilledNode::with_entries(120).await;
    let intact = fs::read(newest_log(&killed.path)).unwrap();
    for offset in [0, 1, 700, killed.guarded - SECTOR, killed.guarded - 1] {
        killed.zero_sector(offset);
        // The first record is 19 bytes long.
        let texts: &[&str] = if offset < 19 {
            &["unreadable from its first record"]
        } else {
            &["unreadable from byte", "the guard has"]
        };
        assert_refused_and_unchanged(&killed, texts);
        fs::write(newest_log(&killed.path), &intact).unwrap();
    }

    // No entry was committed, so only the guard's sequence number can have revealed the losses.
    let (_dir, mut log) = open(&killed.path).unwrap();
    assert_eq!(log.durable().committed, None);
    assert_eq!(indexes(&mut log).await.len(), 120);
}

#[tokio::test]
async fn a_log_cut_before_the_guard_is_refused_r8() {
    let killed = KilledNode::with_entries(GUARDED + 1).await;
    let log = newest_log(&killed.path);
    let bytes = fs::read(&log).unwrap();
    fs::write(&log, &bytes[..killed.guarded - 1]).unwrap();
    assert_refused_and_unchanged(&killed, &["unreadable from byte", "the guard has number"]);
}

#[tokio::test]
async fn the_wal_is_never_truncated_after_a_clean_shutdown_r8() {
    for copy_while_open in [false, true] {
        let temp = tempfile::tempdir().unwrap();
        let path = temp.path().join("node");
        DataDir::create(&path).unwrap();
        let (dir, mut log) = open(&path).unwrap();
        log.save_vote(&vote(1, 1)).await.unwrap();
        append(&mut log, 1, 0, 20).await;
        append_large(&mut log, 4 * SECTOR).await;
        dir.close();

        let killed = KilledNode {
            guarded: wal::records(&newest_log(&path)).len(),
            path: temp.path().join("killed"),
            temp,
            synced: 0,
        };
        if copy_while_open {
            copy(&path, &killed.path);
            drop((dir, log));
        } else {
            drop((dir, log));
            copy(&path, &killed.path);
        }

        let intact = fs::read(newest_log(&killed.path)).unwrap();
        for offset in (0..killed.guarded).step_by(killed.guarded / 7) {
            let mut flipped = intact.clone();
            flipped[offset] ^= 0x10;
            fs::write(newest_log(&killed.path), flipped).unwrap();
            assert_refused_and_unchanged(&killed, &["unreadable from"]);
        }

        fs::write(newest_log(&killed.path), intact).unwrap();
        assert_eq!(open(&killed.path).unwrap().1.torn_tail(), None);
    }
}

/// RocksDB treats a header of zeros as padding and skips to the next block, so the store has to
/// detect the missing writes itself.
#[tokio::test]
async fn zeros_at_the_end_of_a_block_are_not_skipped_r8() {
    let temp = tempfile::tempdir().unwrap();
    let path = temp.path().join("node");
    DataDir::create(&path).unwrap();
    let (dir, mut log) = open(&path).unwrap();
    log.save_vote(&vote(1, 1)).await.unwrap();
    append(&mut log, 1, 0, 1).await;
    drop(dir); // stops writing the rollback guard

    let mut write = async |bytes: usize| {
        append_large(&mut log, bytes).await;
        wal::records(&newest_log(&path)).len()
    };
    let guarded = write(100).await;
    let from = write(100).await;
    assert!(guarded < from && from < BLOCK);
    write(BLOCK - from).await;
    write(100).await;
    log.save_vote(&vote(2, 1)).await.unwrap();

    let killed = KilledNode {
        path: temp.path().join("killed"),
        temp,
        guarded,
        synced: 0,
    };
    copy(&path, &killed.path);

    let emptied = newest_log(&killed.path);
    let mut bytes = fs::read(&emptied).unwrap();
    bytes[guarded..BLOCK].fill(0);
    fs::write(&emptied, bytes).unwrap();

    let (_dir, mut log) = open(&killed.path).unwrap();
    assert_eq!(indexes(&mut log).await, [0, 1]);
    assert_eq!(log.read_vote().await.unwrap(), Some(vote(1, 1)));
    assert!(log.torn_tail().is_some());
}

#[tokio::test]
async fn other_damage_beside_a_torn_log_is_refused_r8() {
    let killed = KilledNode::with_entries(120).await;
    killed.zero_sector(killed.guarded + 100);

    let targets: Vec<PathBuf> = database_files(&killed.path)
        .filter(|path| {
            let name = path.file_name().unwrap().to_string_lossy();
            name.ends_with(".sst") || name.starts_with("MANIFEST") || name == "CURRENT"
        })
        .collect();
    assert!(targets.len() >= 3, "{targets:?}");

    for path in targets {
        let intact = fs::read(&path).unwrap();
        let mut flipped = intact.clone();
        flipped[intact.len() / 3] ^= 0x10;
        fs::write(&path, flipped).unwrap();

        let before = killed.bytes();
        for _attempt in 0..2 {
            let error = open(&killed.path).map(drop).unwrap_err();
            assert_eq!(error.exit_code(), 65, "{}: {error}", path.display());
            let text = error.to_string();
            assert!(!text.contains("db.checked"), "{text}");
            assert!(text.contains(killed.path.to_str().unwrap()), "{text}");
            assert!(
                killed.bytes() == before,
                "a refused data directory was changed"
            );
        }
        fs::write(&path, intact).unwrap();
    }

    assert!(open(&killed.path).unwrap().1.torn_tail().is_some());
}

#[tokio::test]
async fn the_wal_is_not_truncated_if_the_guard_has_no_sequence_number_r8() {
    let killed = KilledNode::with_entries(120).await;
    let guard = RollbackGuard {
        fingerprint: DataDir::open(&killed.path, None).unwrap().fingerprint(),
        boot: 1,
        vote: None,
        committed: None,
        mirrored: false,
        synced_sequence: None,
    };
    guard.write(&killed.path.join("rollback-guard")).unwrap();

    let intact = fs::read(newest_log(&killed.path)).unwrap();
    killed.zero_sector(killed.guarded + 100);
    let before = killed.bytes();
    let error = open(&killed.path).map(drop).unwrap_err();
    assert_eq!(error.exit_code(), 65, "{error}");
    let log = newest_log(&killed.path);
    assert_eq!(killed.bytes().get(&log), before.get(&log));

    fs::write(&log, intact).unwrap();
    let (_dir, mut log) = open(&killed.path).unwrap();
    assert_eq!(indexes(&mut log).await.len(), 120);
}
