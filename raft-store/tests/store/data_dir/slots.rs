//! Tests the rollback guard's in-place format, which is what a crash leaves behind.

use std::os::unix::fs::MetadataExt as _;

use raft_store::codec::{self, CodecError};
use rules::NodeId;
use rules::names::Address;
use test_kit::{contains, wait_for_blocking};

use super::*;

const GUARD: &str = "rollback-guard";
const SLOT_OFFSETS: [usize; 2] = [4096, 8192];
const TIMEOUT: Duration = Duration::from_secs(20);

fn start(test_dir: &TestDir) -> DataDir {
    let dir = test_dir.open().unwrap();
    dir.open_store(&Auditor::default()).unwrap();
    dir
}

fn address(host: &str) -> Address {
    format!("{host}:7101").parse().unwrap()
}

fn wait_for_file(path: &Path, is_ready: impl Fn(&[u8]) -> bool) {
    let check = || fs::read(path).is_ok_and(|bytes| is_ready(&bytes));
    wait_for_blocking("the guard to be written", TIMEOUT, check).unwrap();
}

/// Changes peer 2's address, and waits until it's in the guard file.
fn move_peer(dir: &DataDir, host: &str) {
    dir.peer_records().set_address(NodeId(2), &address(host));
    wait_for_file(&dir.path().join(GUARD), |bytes| {
        contains(bytes, host.as_bytes())
    });
}

/// Returns what a crash of the running node would leave.
fn crash_image(running: &TestDir) -> TestDir {
    let image = TestDir::empty();
    copy(&running.path, &image.path);
    image
}

fn stored_address(test_dir: &TestDir) -> Option<Address> {
    test_dir.open().unwrap().peer_records().address(NodeId(2))
}

fn flip(path: &Path, offset: usize) {
    let mut bytes = fs::read(path).unwrap();
    bytes[offset] ^= 1;
    fs::write(path, bytes).unwrap();
}

#[test]
fn peer_records_are_written_in_place_and_survive_a_crash_r11() {
    let test_dir = TestDir::initialized();
    let dir = start(&test_dir);
    let originals = [GUARD, "peers"].map(|name| fs::File::open(test_dir.file(name)).unwrap());

    for host in ["paris", "berlin", "tokyo"] {
        move_peer(&dir, host);
        assert_eq!(stored_address(&crash_image(&test_dir)), Some(address(host)));
    }
    for file in originals {
        assert_eq!(file.metadata().unwrap().nlink(), 1, "{file:?} was replaced");
    }
}

#[test]
fn one_damaged_slot_is_tolerated_and_two_are_refused_r8() {
    let test_dir = TestDir::initialized();
    let dir = start(&test_dir);
    move_peer(&dir, "paris");
    move_peer(&dir, "berlin");

    let [older, newer] = SLOT_OFFSETS;
    for (damaged, other, expected) in [(older, newer, "berlin"), (newer, older, "paris")] {
        let image = crash_image(&test_dir);
        flip(&image.file(GUARD), damaged + 5);
        assert_eq!(stored_address(&image), Some(address(expected)));

        flip(&image.file(GUARD), other + 30);
        assert_refused(image.open(), 65, &[GUARD, "both of its slots"]);
    }
}

#[test]
fn slots_grow_with_the_peer_records() {
    let test_dir = TestDir::initialized();
    let dir = start(&test_dir);
    for peer in 3..400 {
        dir.peer_records()
            .set_address(NodeId(peer), &address("former-member.example"));
    }

    for host in ["paris", "berlin", "tokyo"] {
        move_peer(&dir, host);
        assert_eq!(stored_address(&crash_image(&test_dir)), Some(address(host)));
    }
}

#[test]
fn running_node_replaces_a_deleted_or_restored_guard_r11() {
    let test_dir = TestDir::initialized();
    let backup = fs::read(test_dir.file(GUARD)).unwrap();
    let dir = start(&test_dir);

    fs::write(test_dir.file(GUARD), backup).unwrap();
    move_peer(&dir, "paris");
    assert_eq!(
        stored_address(&crash_image(&test_dir)),
        Some(address("paris"))
    );

    fs::remove_file(test_dir.file(GUARD)).unwrap();
    move_peer(&dir, "berlin");
    assert_eq!(
        stored_address(&crash_image(&test_dir)),
        Some(address("berlin"))
    );
}

#[tokio::test]
async fn mirror_detects_a_directory_restored_after_a_crash_r11() {
    let test_dir = TestDir::initialized();
    let mirror = test_dir.sibling("mirror");
    let dir = DataDir::open(&test_dir.path, Some(&mirror)).unwrap();
    let mut log = dir.open_store(&Auditor::default()).unwrap();
    let restored = crash_image(&test_dir);

    let before = fs::read(&mirror).unwrap();
    log.save_vote(&vote(1, 1)).await.unwrap();
    wait_for_file(&mirror, |bytes| bytes != before);

    let error = DataDir::open(&restored.path, Some(&mirror))
        .unwrap()
        .open_store(&Auditor::default())
        .unwrap_err();
    std::assert_matches!(error, DataDirError::RolledBack { .. });
}

#[tokio::test]
async fn format_1_is_readable_only_after_a_clean_shutdown_and_is_then_current_r34() {
    let test_dir = TestDir::initialized();
    let mirror = test_dir.sibling("mirror");
    let files = [test_dir.file(GUARD), mirror.clone()];
    let read_format_1 = |path: &Path| codec::decode::<RollbackGuard>(&fs::read(path).unwrap());

    let dir = DataDir::open(&test_dir.path, Some(&mirror)).unwrap();
    let mut log = dir.open_store(&Auditor::default()).unwrap();
    for path in &files {
        assert_eq!(read_format_1(path), Err(CodecError::Format(2)));
    }

    log.save_vote(&vote(4, 1)).await.unwrap();
    dir.peer_records().set_address(NodeId(2), &address("paris"));
    dir.close();
    for path in &files {
        let guard = read_format_1(path).unwrap();
        assert_eq!(
            (guard.vote, guard.synced_sequence),
            (Some(vote(4, 1)), log.durable().sequence)
        );
    }
    assert!(contains(
        &fs::read(test_dir.file("peers")).unwrap(),
        b"paris"
    ));
}
