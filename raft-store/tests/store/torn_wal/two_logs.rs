//! Tests the moment at which RocksDB starts a second write-ahead log.

use super::*;

/// RocksDB starts a log before it has synced the previous one. A power cut may keep the newer log,
/// and shorten the older one to its synced length or anywhere after it.
#[tokio::test]
async fn a_hole_between_two_logs_is_refused_r8() {
    let temp = tempfile::tempdir().unwrap();
    let path = temp.path().join("node");
    DataDir::create(&path).unwrap();
    let (dir, mut log) = open(&path).unwrap();
    log.save_vote(&vote(1, 1)).await.unwrap();
    append(&mut log, 1, 0, 10).await;
    drop(dir); // stops writing the rollback guard

    let killed = temp.path().join("killed");
    copy(&path, &killed);
    let older = newest_log(&path);
    let mut ends = Vec::new();
    while newest_log(&path) == older {
        ends.push(wal::records(&older).len());
        append_large(&mut log, 1 << 20).await;
    }

    let in_killed = |log: &Path| killed.join("db").join(log.file_name().unwrap());
    let newer = newest_log(&path);
    fs::copy(&newer, in_killed(&newer)).unwrap();
    let killed = KilledNode {
        path: killed.clone(),
        temp,
        guarded: 0,
        synced: 0,
    };

    let written = wal::records(&older);
    let entries = 10 + ends.len();
    let full_length = ends.pop().unwrap();
    assert!(ends.len() > 1 && full_length == written.len());

    for end in ends {
        fs::write(in_killed(&older), &written[..end]).unwrap();
        let missing = format!(
            "{}: writes are missing after byte {end}",
            in_killed(&older).display()
        );
        assert_refused_and_unchanged(&killed, &[&missing]);

        // In a preallocated log, the same loss leaves zeros.
        fs::write(in_killed(&older), [&written[..end], &[0; BLOCK]].concat()).unwrap();
        assert_refused_and_unchanged(&killed, &[&missing]);
    }

    fs::write(in_killed(&older), written).unwrap();
    let (_dir, mut log) = open(&killed.path).unwrap();
    assert_eq!(indexes(&mut log).await.len(), entries);
}

/// The gap check must accept the WAL files that RocksDB leaves after a clean shutdown.
/// `tests/kill_store` covers those left by a killed process.
#[tokio::test]
async fn a_node_that_closed_with_two_logs_starts_again_r8() {
    let temp = tempfile::tempdir().unwrap();
    let path = temp.path().join("node");
    DataDir::create(&path).unwrap();

    for term in 1..5 {
        let (dir, mut log) = open(&path).unwrap();
        log.save_vote(&vote(term, 1)).await.unwrap();
        let next = log.durable().last.map_or(0, |last| last.index + 1);
        append(&mut log, term, next, next + 10).await;

        let older = newest_log(&path);
        while newest_log(&path) == older {
            append_large(&mut log, 1 << 20).await;
        }

        drop((dir, log));
        assert!(older.exists(), "two logs are left");
    }
}
