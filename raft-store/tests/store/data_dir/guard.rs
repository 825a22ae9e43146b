//! Tests which changes the rollback guard detects, and which it allows.

use raft_store::cause::Cause;

use super::*;

#[tokio::test]
async fn a_database_older_than_its_guard_is_refused_r11() {
    let test_dir = TestDir::initialized();
    commit_entries(&test_dir, None, 0..10).await;
    copy(&test_dir.file("db"), &test_dir.sibling("old"));
    commit_entries(&test_dir, None, 10..20).await;
    fs::remove_dir_all(test_dir.file("db")).unwrap();
    copy(&test_dir.sibling("old"), &test_dir.file("db"));

    for _attempt in 0..2 {
        let error = test_dir
            .open()
            .unwrap()
            .open_store(&Auditor::default())
            .unwrap_err();
        let DataDirError::RolledBack {
            error: RollbackError::ShorterLog { .. },
            ..
        } = &error
        else {
            panic!("{error}")
        };
        assert_eq!(error.exit_code(), 65);
        assert_eq!(error.cause(), Cause::DataDamaged);
    }
}

#[tokio::test]
async fn a_database_that_lost_its_vote_is_refused_r11() {
    let test_dir = TestDir::initialized();
    commit_entries(&test_dir, None, 0..10).await;
    copy(&test_dir.file("db"), &test_dir.sibling("old"));

    let dir = test_dir.open().unwrap();
    let mut log = dir.open_store(&Auditor::default()).unwrap();
    log.save_vote(&vote(4, 2)).await.unwrap();
    drop((log, dir));

    fs::remove_dir_all(test_dir.file("db")).unwrap();
    copy(&test_dir.sibling("old"), &test_dir.file("db"));
    let error = test_dir.rollback_error();
    std::assert_matches!(error, RollbackError::OlderVote { .. });
}

#[tokio::test]
async fn a_database_with_another_committed_entry_is_refused() {
    let test_dir = TestDir::initialized();
    commit_entries(&test_dir, None, 0..10).await;

    let fingerprint = test_dir.open().unwrap().identity().fingerprint();
    let guard = RollbackGuard {
        fingerprint,
        boot: 1,
        vote: None,
        committed: Some(id(0, 5)),
        mirrored: false,
        synced_sequence: None,
    };
    guard.write(&test_dir.file("rollback-guard")).unwrap();

    let error = test_dir.rollback_error();
    std::assert_matches!(error, RollbackError::ReplacedEntry { .. });
}

#[tokio::test]
async fn a_guard_mirror_detects_a_restored_directory() {
    let test_dir = TestDir::initialized();
    let mirror = test_dir.sibling("mirror");
    commit_entries(&test_dir, Some(&mirror), 0..10).await;
    copy(&test_dir.path, &test_dir.sibling("old"));
    commit_entries(&test_dir, Some(&mirror), 10..20).await;

    fs::remove_dir_all(&test_dir.path).unwrap();
    copy(&test_dir.sibling("old"), &test_dir.path);
    assert_refused(
        DataDir::open(&test_dir.path, Some(&mirror)),
        65,
        &["boot counter is 1, but the rollback guard recorded 2"],
    );
}

#[tokio::test]
async fn a_missing_or_foreign_copy_of_the_guard_is_refused() {
    let test_dir = TestDir::initialized();
    let mirror = test_dir.sibling("mirror");
    commit_entries(&test_dir, Some(&mirror), 0..10).await;

    let intact = fs::read(&mirror).unwrap();
    fs::remove_file(&mirror).unwrap();
    assert_refused(
        DataDir::open(&test_dir.path, Some(&mirror)),
        65,
        &[mirror.to_str().unwrap(), "missing"],
    );

    let other = TestDir::initialized();
    fs::copy(other.file("rollback-guard"), &mirror).unwrap();
    assert_refused(
        DataDir::open(&test_dir.path, Some(&mirror)),
        65,
        &["guard belongs to another node"],
    );

    fs::write(&mirror, intact).unwrap();
    DataDir::open(&test_dir.path, Some(&mirror))
        .unwrap()
        .open_store(&Auditor::default())
        .unwrap();
}

/// No append follows the commit here, so the guard's writer has to store the commit position.
#[tokio::test]
async fn the_last_committed_entry_is_known_after_a_restart() {
    let test_dir = TestDir::initialized();
    commit_entries(&test_dir, None, 0..10).await;
    let log = test_dir.open().unwrap().open_store(&Auditor::default());
    assert_eq!(log.unwrap().durable().committed, Some(id(1, 9)));
}

#[tokio::test]
async fn the_guard_allows_truncating_uncommitted_entries() {
    let test_dir = TestDir::initialized();
    commit_entries(&test_dir, None, 0..10).await;

    let dir = test_dir.open().unwrap();
    let mut log = dir.open_store(&Auditor::default()).unwrap();
    append(&mut log, 1, 10, 15).await;
    log.truncate_after(Some(id(1, 9))).await.unwrap();
    drop((log, dir));

    test_dir
        .open()
        .unwrap()
        .open_store(&Auditor::default())
        .unwrap();
}
