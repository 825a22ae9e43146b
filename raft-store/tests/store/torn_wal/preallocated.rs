//! Tests logs that end with preallocated zeros, where a lost write doesn't make the file shorter.

use super::*;

/// The store checks whether to extend its log at least once in this many syncs.
const SYNCS_PER_CHECK: u64 = 16;

fn file_length(path: &Path) -> usize {
    fs::read(path).unwrap().len()
}

fn zero_from(path: &Path, offset: usize) {
    let mut bytes = fs::read(path).unwrap();
    bytes[offset..].fill(0);
    fs::write(path, bytes).unwrap();
}

async fn append_small(log: &mut Log, count: u64) {
    let next = log.durable().last.map_or(0, |last| last.index + 1);
    append(log, 1, next, next + count).await;
}

#[tokio::test]
async fn appends_do_not_grow_the_file_even_after_it_fills_up_or_rotates() {
    let temp = tempfile::tempdir().unwrap();
    let path = temp.path().join("node");
    DataDir::create(&path).unwrap();
    let (_dir, mut log) = open(&path).unwrap();
    log.save_vote(&vote(1, 1)).await.unwrap();

    let mut seen = std::collections::BTreeSet::new();
    while seen.len() < 3 {
        append_small(&mut log, SYNCS_PER_CHECK + 1).await;
        let current = newest_log(&path);
        let before = file_length(&current);
        append_small(&mut log, 1).await;
        assert_eq!(file_length(&current), before, "{}", current.display());

        seen.insert(current);
        append_large(&mut log, 1100 << 10).await;
    }
}

#[tokio::test]
async fn unused_space_after_a_crash_is_not_a_torn_log_r8() {
    let killed = KilledNode::with_entries(120).await;
    assert!(
        file_length(&newest_log(&killed.path)) > killed.length(),
        "the log isn't preallocated"
    );

    let (_dir, mut log) = open(&killed.path).unwrap();
    assert_eq!(log.torn_tail(), None);
    assert_eq!(indexes(&mut log).await.len(), 120);
}

#[tokio::test]
async fn zeros_in_place_of_guarded_records_are_refused_r8() {
    let killed = KilledNode::with_entries(120).await;
    // The first record is 19 bytes long, so zeros from there on look exactly like unused space.
    for offset in [killed.guarded - 10, 19, 0] {
        zero_from(&newest_log(&killed.path), offset);
        assert_refused_and_unchanged(&killed, &["unreadable from"]);
    }
}

/// With an empty newest log and an old guard, only the length in RocksDB's manifest reveals this
/// loss.
#[tokio::test]
async fn zeros_in_place_of_an_older_logs_synced_records_are_refused_r8() {
    let temp = tempfile::tempdir().unwrap();
    let path = temp.path().join("node");
    DataDir::create(&path).unwrap();
    let (dir, mut log) = open(&path).unwrap();
    log.save_vote(&vote(1, 1)).await.unwrap();
    append_small(&mut log, 10).await;
    drop(dir); // stops writing the rollback guard

    let older = newest_log(&path);
    let before_second_vote = wal::records(&older).len();
    log.save_vote(&vote(2, 1)).await.unwrap();
    while newest_log(&path) == older {
        append_large(&mut log, 1 << 20).await;
    }
    drop(log);

    zero_from(&older, before_second_vote);
    fs::write(newest_log(&path), []).unwrap();
    for _attempt in 0..2 {
        let error = open(&path).map(drop).unwrap_err();
        assert_eq!(error.exit_code(), 65, "{error}");
    }
}
