//! Tests the RocksDB store: what it reads back, what it refuses to open, and which row it names.

use openraft::RaftLogReader as _;
use openraft::storage::{IOFlushed, RaftLogStorage as _, RaftLogStorageExt as _};
use raft_store::database::StoreError;
use raft_store::{codec, rocks};
use rocksdb::{DB, Options};

use crate::entries::{TestDir, append, entry, id, indexes, large_entry, meta, vote};

const FAMILIES: [&str; 3] = ["meta", "log", "state"];

/// Returns a store with a vote, ten entries, and a snapshot of eight of them.
async fn populated_store() -> TestDir {
    let test_dir = TestDir::new();
    let mut log = test_dir.open().unwrap();
    log.save_vote(&vote(1, 1)).await.unwrap();
    append(&mut log, 1, 0, 10).await;
    log.publish_snapshot(&meta(1, 7), b"the state").unwrap();
    test_dir
}

/// Modifies a database behind the store's back, and returns the error from opening it.
async fn open_error_after(change: impl FnOnce(&DB)) -> String {
    let test_dir = populated_store().await;
    let db = DB::open_cf(&Options::default(), test_dir.db(), FAMILIES).unwrap();
    change(&db);
    drop(db);

    let error = test_dir.open().unwrap_err();
    std::assert_matches!(error, StoreError::Damaged { .. });
    let text = error.to_string();
    assert!(text.contains(test_dir.db().to_str().unwrap()), "{text}");
    text
}

fn put(db: &DB, family: &str, key: &[u8], value: &[u8]) {
    db.put_cf(db.cf_handle(family).unwrap(), key, value)
        .unwrap();
}

#[tokio::test]
async fn vote_log_and_snapshot_survive_a_restart() {
    let test_dir = populated_store().await;
    let mut log = test_dir.open().unwrap();
    assert_eq!(log.read_vote().await.unwrap(), Some(vote(1, 1)));
    assert_eq!(indexes(&mut log).await, (0..10).collect::<Vec<_>>());
    assert_eq!(
        log.get_log_state().await.unwrap().last_log_id,
        Some(id(1, 9))
    );
    assert_eq!(log.durable().last, Some(id(1, 9)));
    assert_eq!(log.snapshot().unwrap().unwrap().0, meta(1, 7));
}

#[tokio::test]
async fn open_creates_no_database() {
    let dir = tempfile::tempdir().unwrap();
    let error = crate::entries::open(dir.path()).unwrap_err();
    assert!(
        error.to_string().ends_with(": the database is missing"),
        "{error}"
    );
    assert!(!dir.path().join("db").exists());

    rocks::create(&dir.path().join("db")).unwrap();
    let again = rocks::create(&dir.path().join("db")).unwrap_err();
    assert!(again.to_string().contains("exists"), "{again}");
}

/// A flipped bit in `CURRENT` can name a nonexistent manifest. If that counted as an I/O error, the
/// supervisor would keep restarting the node.
#[tokio::test]
async fn a_missing_manifest_counts_as_corruption_r8() {
    let test_dir = populated_store().await;
    std::fs::write(test_dir.db().join("CURRENT"), "MANIFEST-000099\n").unwrap();
    let error = test_dir.open().unwrap_err();
    std::assert_matches!(error, StoreError::Damaged { .. });
    assert!(error.to_string().contains("MANIFEST-000099"), "{error}");
}

#[tokio::test]
async fn a_gap_in_the_log_is_reported_with_its_index() {
    let text = open_error_after(|db| {
        db.delete_cf(db.cf_handle("log").unwrap(), 4u64.to_be_bytes())
            .unwrap()
    })
    .await;
    assert!(text.contains("log entry 5"), "{text}");
}

#[tokio::test]
async fn an_entry_stored_under_the_wrong_index_is_refused() {
    let moved = codec::encode_form(&entry(1, 3)).unwrap();
    let text = open_error_after(|db| put(db, "log", &4u64.to_be_bytes(), &moved)).await;
    assert!(
        text.contains("log entry 4: the row contains entry 3"),
        "{text}"
    );
}

#[tokio::test]
async fn a_corrupt_entry_fails_its_checksum() {
    let mut frame = codec::encode_form(&entry(1, 4)).unwrap();
    *frame.last_mut().unwrap() ^= 1;
    let text = open_error_after(|db| put(db, "log", &4u64.to_be_bytes(), &frame)).await;
    assert!(text.contains("log entry 4: checksum mismatch"), "{text}");
}

#[tokio::test]
async fn an_entry_of_an_unknown_format_is_refused_r36() {
    let frame = b"\x09an unknown layout".to_vec();

    // A valid frame with log ID 1/4, the payload variant for a proposal, and a future log format.
    let proposal = codec::encode(&((1_u64, 4_u64), 1_u32, 99_u16, "unknown layout")).unwrap();

    for (value, expected) in [(frame, "in format 9,"), (proposal, "in format 99,")] {
        let test_dir = populated_store().await;
        let db = DB::open_cf(&Options::default(), test_dir.db(), FAMILIES).unwrap();
        put(&db, "log", &4u64.to_be_bytes(), &value);
        drop(db);

        let error = test_dir.open().unwrap_err();
        std::assert_matches!(error, StoreError::NewerVersion { .. });
        let text = error.to_string();
        assert!(text.contains(test_dir.db().to_str().unwrap()), "{text}");
        assert!(text.contains(expected), "{text}");
    }
}

#[tokio::test]
async fn a_corrupt_vote_is_reported_with_its_row() {
    let text = open_error_after(|db| put(db, "meta", b"vote", b"\x01not a vote")).await;
    assert!(text.contains("row vote of meta"), "{text}");
}

#[tokio::test]
async fn a_vote_older_than_the_last_entry_is_refused() {
    let old = codec::encode_form(&vote(0, 1)).unwrap();
    let text = open_error_after(|db| put(db, "meta", b"vote", &old)).await;
    assert!(text.contains("the log has entries of term"), "{text}");
}

#[tokio::test]
async fn a_state_ahead_of_the_log_needs_a_snapshot() {
    let ahead = codec::encode_form(&id(1, 20)).unwrap();
    let text = open_error_after(|db| put(db, "state", b"applied", &ahead)).await;
    assert!(text.contains("but the log ends at"), "{text}");

    let test_dir = populated_store().await;
    let log = test_dir.open().unwrap();
    log.publish_snapshot(&meta(1, 20), b"state at 20").unwrap();
    // Simulate a crash before the log is purged.
    drop(log);
    let log = test_dir.open().unwrap();
    assert_eq!(log.snapshot().unwrap().unwrap().0, meta(1, 20));
}

#[tokio::test]
async fn a_purged_log_without_its_snapshot_is_refused_r8() {
    let test_dir = populated_store().await;
    test_dir.open().unwrap().purge(id(1, 3)).await.unwrap();
    std::fs::remove_file(test_dir.snapshot()).unwrap();

    let error = test_dir.open().unwrap_err();
    std::assert_matches!(error, StoreError::Damaged { .. });
    assert!(
        error.to_string().contains("the snapshot file is missing"),
        "{error}"
    );
}

/// The entries outgrow the cache, so later reads have to combine it with the database.
#[tokio::test]
async fn entries_can_be_read_while_they_are_written() {
    let test_dir = TestDir::new();
    let mut log = test_dir.open().unwrap();
    for index in 0..30 {
        let entries = [large_entry(1, index, 200 << 10)];
        log.append(entries, IOFlushed::noop()).await.unwrap();
        assert_eq!(indexes(&mut log).await, (0..=index).collect::<Vec<_>>());
    }
}

#[tokio::test]
async fn a_log_purged_beyond_the_state_is_refused() {
    let purged = codec::encode_form(&id(1, 8)).unwrap();
    let text = open_error_after(|db| put(db, "meta", b"purged", &purged)).await;
    assert!(text.contains("purged up to"), "{text}");
}

#[tokio::test]
async fn a_committed_entry_is_never_truncated() {
    let test_dir = populated_store().await;
    let mut log = test_dir.open().unwrap();
    log.save_committed(Some(id(1, 7))).await.unwrap();
    log.truncate_after(Some(id(1, 6))).await.unwrap_err();
    assert_eq!(indexes(&mut log).await.len(), 10);

    log.truncate_after(Some(id(1, 7))).await.unwrap();
    assert_eq!(log.durable().last, Some(id(1, 7)));
    assert_eq!(indexes(&mut log).await, (0..8).collect::<Vec<_>>());

    drop(log);
    let mut log = test_dir.open().unwrap();
    assert_eq!(indexes(&mut log).await, (0..8).collect::<Vec<_>>());
}

#[tokio::test]
async fn purged_entries_cannot_be_read() {
    let test_dir = TestDir::new();
    let mut log = test_dir.open().unwrap();
    log.save_vote(&vote(1, 1)).await.unwrap();
    log.blocking_append((0..3000).map(|index| entry(1, index)))
        .await
        .unwrap();
    log.publish_snapshot(&meta(1, 2999), b"the state").unwrap();

    for upto in [10, 500, 1500, 1600] {
        log.purge(id(1, upto)).await.unwrap();
        assert_eq!(indexes(&mut log).await.first(), Some(&(upto + 1)));
    }

    drop(log);
    let mut log = test_dir.open().unwrap();
    assert_eq!(indexes(&mut log).await, (1601..3000).collect::<Vec<_>>());

    log.purge(id(1, 2999)).await.unwrap();
    assert_eq!(
        log.get_log_state().await.unwrap().last_log_id,
        Some(id(1, 2999))
    );
    append(&mut log, 1, 3000, 3002).await;

    drop(log);
    let mut log = test_dir.open().unwrap();
    assert_eq!(indexes(&mut log).await, [3000, 3001]);
}

#[tokio::test]
async fn a_read_for_replication_fits_in_one_frame() {
    let test_dir = TestDir::new();
    let mut log = test_dir.open().unwrap();
    let count = 100_000;
    log.blocking_append((0..count).map(|index| entry(1, index)))
        .await
        .unwrap();

    let read = log.limited_get_log_entries(5, count).await.unwrap();
    let bytes = codec::encode_form(&read).unwrap().len();
    assert!(
        read.len() > 1000 && bytes < codec::MAX_FRAME,
        "{} in {bytes}",
        read.len()
    );
    assert_eq!(read[0].log_id, id(1, 5));
    assert_eq!(log.limited_get_log_entries(7, 9).await.unwrap().len(), 2);
}

#[tokio::test]
async fn a_log_reports_only_durable_committed_entries() {
    let test_dir = populated_store().await;
    let mut log = test_dir.open().unwrap();
    assert_eq!(
        log.durable().committed,
        None,
        "the entries are durable, but not known to be committed"
    );

    log.save_committed(Some(id(1, 4))).await.unwrap();
    assert_eq!(log.durable().committed, Some(id(1, 4)));

    log.save_committed(Some(id(1, 15))).await.unwrap();
    assert_eq!(
        log.durable().committed,
        Some(id(1, 9)),
        "entries 10 to 15 are committed, but not durable on this node"
    );
}

#[tokio::test]
async fn a_snapshot_is_never_replaced_by_an_older_one_r2() {
    let test_dir = populated_store().await;
    let log = test_dir.open().unwrap();
    log.publish_snapshot(&meta(1, 8), b"newer").unwrap();
    log.publish_snapshot(&meta(1, 5), b"older, built late")
        .unwrap();

    let (found, bytes) = log.snapshot().unwrap().unwrap();
    assert_eq!(
        (found.last_log_id, bytes.as_slice()),
        (Some(id(1, 8)), &b"newer"[..])
    );
}

#[tokio::test]
async fn a_corrupt_snapshot_file_is_named_in_the_error_r8() {
    let test_dir = populated_store().await;
    let log = test_dir.open().unwrap();
    log.publish_snapshot(&meta(1, 8), b"the state").unwrap();
    drop(log);

    let intact = std::fs::read(test_dir.snapshot()).unwrap();
    let mut damaged: Vec<Vec<u8>> = (0..intact.len())
        .map(|cut| intact[..cut].to_vec())
        .collect();
    damaged.push([&intact[..], b"x"].concat());
    for offset in 0..intact.len() {
        let mut flipped = intact.clone();
        flipped[offset] ^= 0x10;
        damaged.push(flipped);
    }

    for bytes in damaged {
        std::fs::write(test_dir.snapshot(), &bytes).unwrap();
        let text = test_dir.open().unwrap_err().to_string();
        assert!(
            text.contains(test_dir.snapshot().to_str().unwrap()),
            "{text}"
        );
    }

    std::fs::write(test_dir.snapshot(), &intact).unwrap();
    test_dir.open().unwrap();
}
