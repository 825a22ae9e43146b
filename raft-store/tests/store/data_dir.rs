//! Tests creating and opening data directories (R9, R10, R40). An unusable directory must be
//! refused with the right exit code and advice, and opening it must not initialize it.

mod guard;
mod slots;

use std::collections::BTreeMap;
use std::fs;
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::time::Duration;

use openraft::storage::RaftLogStorage as _;
use raft_store::audit::Auditor;
use raft_store::data_dir::{DataDir, DataDirError};
use raft_store::hello::{Hello, PeerCheckError};
use raft_store::identity::{ClusterBinding, ClusterState};
use raft_store::rollback_guard::{RollbackError, RollbackGuard};
use rules::health::{DiskHealth, Power};
use rules::member::{Fingerprint, Member};
use rules::{ClusterId, NodeId};
use test_kit::copy;

use crate::entries::{append, id, vote};

struct TestDir {
    temp: tempfile::TempDir,
    path: PathBuf,
}

impl TestDir {
    fn empty() -> Self {
        let temp = tempfile::tempdir().unwrap();
        let path = temp.path().join("data");
        Self { temp, path }
    }

    fn initialized() -> Self {
        let test_dir = Self::empty();
        DataDir::create(&test_dir.path).unwrap();
        test_dir
    }

    fn file(&self, name: &str) -> PathBuf {
        self.path.join(name)
    }

    fn sibling(&self, name: &str) -> PathBuf {
        self.temp.path().join(name)
    }

    fn open(&self) -> Result<DataDir, DataDirError> {
        DataDir::open(&self.path, None)
    }

    /// Opens the store, which must be refused because it was rolled back.
    fn rollback_error(&self) -> RollbackError {
        match self.open().unwrap().open_store(&Auditor::default()) {
            Err(DataDirError::RolledBack { error, .. }) => error,
            Err(error) => panic!("{error}"),
            Ok(_) => panic!("the store opened"),
        }
    }
}

/// Starts the node, votes and commits the entries with these indexes in term 1, and stops it again.
async fn commit_entries(test_dir: &TestDir, mirror: Option<&Path>, indexes: Range<u64>) {
    let dir = DataDir::open(&test_dir.path, mirror).unwrap();
    let mut log = dir.open_store(&Auditor::default()).unwrap();

    log.save_vote(&vote(1, 1)).await.unwrap();
    append(&mut log, 1, indexes.start, indexes.end).await;
    log.save_committed(Some(id(1, indexes.end - 1)))
        .await
        .unwrap();
}

fn assert_refused(result: Result<DataDir, DataDirError>, code: u8, texts: &[&str]) {
    let error = result.map(|dir| dir.boot()).unwrap_err();
    let text = error.to_string();
    assert_eq!(error.exit_code(), code, "{text}");
    for part in texts {
        assert!(text.contains(part), "{part:?} is not in {text:?}");
    }
}

fn binding(me: u64, own: Fingerprint) -> ClusterBinding {
    let member = |fingerprint| Member {
        address: "n:7101".parse().unwrap(),
        fingerprint,
    };
    let others = [1, 2, 3].map(|id| {
        (
            NodeId(id),
            member(Fingerprint([id.try_into().unwrap(); 32])),
        )
    });
    let mut members: BTreeMap<NodeId, Member> = others.into();
    members.insert(NodeId(me), member(own));
    ClusterBinding {
        cluster_id: ClusterId([7; 16]),
        members,
        me: NodeId(me),
    }
}

fn hello_of(dir: &DataDir) -> Hello {
    Hello {
        cluster: ClusterId([7; 16]),
        fingerprint: dir.identity().fingerprint(),
        boot: dir.boot(),
        committed: Some(id(1, 5)),
        durable: Some(id(1, 5)),
        applied: None,
        state: None,
        outstanding: None,
        vote: Some(vote(1, 1)),
        formats: vec![1],
        can_sign: BTreeMap::new(),
        power: Power::Unknown,
        disk: DiskHealth::Healthy,
        draining: false,
        unreachable: std::collections::BTreeSet::new(),
        address: "n1:7101".parse().unwrap(),
        peer_addresses: BTreeMap::new(),
        version: "0".parse().unwrap(),
        clock: Duration::ZERO,
        raw_extensions: BTreeMap::new(),
    }
}

#[test]
fn every_start_increments_the_boot_counter() {
    let test_dir = TestDir::empty();
    let fingerprint = DataDir::create(&test_dir.path).unwrap();
    let first = test_dir.open().unwrap();
    assert_eq!(first.identity().fingerprint(), fingerprint);
    let boot = first.boot();
    drop(first);

    let second = test_dir.open().unwrap();
    assert_eq!(second.boot().counter, boot.counter + 1);
    assert_ne!(second.boot().nonce, boot.nonce);
}

#[test]
fn a_missing_or_empty_directory_is_refused_r9() {
    let test_dir = TestDir::empty();
    assert_refused(test_dir.open(), 66, &["quorate init", "data"]);
    assert!(!test_dir.path.exists());

    fs::create_dir(&test_dir.path).unwrap();
    assert_refused(test_dir.open(), 66, &["quorate init", "mounted"]);
    assert_eq!(fs::read_dir(&test_dir.path).unwrap().count(), 0);
}

#[test]
fn a_directory_with_other_files_is_refused_r9() {
    let test_dir = TestDir::empty();
    fs::create_dir(&test_dir.path).unwrap();
    fs::write(test_dir.file("notes.txt"), "mine").unwrap();
    assert_refused(test_dir.open(), 66, &["notes.txt"]);

    let error = DataDir::create(&test_dir.path).unwrap_err();
    assert_eq!(error.exit_code(), 66, "{error}");
    assert_eq!(fs::read_dir(&test_dir.path).unwrap().count(), 1);
}

#[test]
fn a_directory_without_its_identity_is_refused_r9() {
    let test_dir = TestDir::initialized();
    fs::remove_file(test_dir.file("identity")).unwrap();
    assert_refused(test_dir.open(), 66, &["`identity` file is missing"]);
    DataDir::create(&test_dir.path).unwrap_err();
    assert!(test_dir.file("db").exists());
}

#[test]
fn a_second_init_leaves_the_first_node_alone() {
    let test_dir = TestDir::initialized();
    let before = fs::read(test_dir.file("identity")).unwrap();
    let error = DataDir::create(&test_dir.path).unwrap_err();
    std::assert_matches!(error, DataDirError::Exists { .. });
    assert_eq!(fs::read(test_dir.file("identity")).unwrap(), before);
}

#[test]
fn an_incomplete_directory_is_completed_by_init() {
    let order = ["db", "boot", "rollback-guard", "peers", "identity"];
    for completed in 0..=order.len() {
        let test_dir = TestDir::initialized();
        for name in &order[completed..] {
            let path = test_dir.file(name);
            if path.is_dir() {
                fs::remove_dir_all(path).unwrap();
            } else {
                fs::remove_file(path).unwrap();
            }
        }
        fs::write(test_dir.file("creating"), "").unwrap();
        assert_refused(test_dir.open(), 66, &["interrupted", "quorate init"]);

        DataDir::create(&test_dir.path).unwrap();
        test_dir
            .open()
            .unwrap()
            .open_store(&Auditor::default())
            .unwrap();
    }
}

#[test]
fn a_wiped_node_has_another_fingerprint_r10() {
    let test_dir = TestDir::initialized();
    let before = test_dir.open().unwrap().identity().fingerprint();
    fs::remove_dir_all(&test_dir.path).unwrap();
    assert_ne!(DataDir::create(&test_dir.path).unwrap(), before);
}

#[test]
fn a_directory_is_used_by_one_process_r40() {
    let test_dir = TestDir::initialized();
    let first = test_dir.open().unwrap();
    assert_refused(test_dir.open(), 74, &["another process"]);
    let error = DataDir::create(&test_dir.path).unwrap_err();
    std::assert_matches!(error, DataDirError::Locked { .. });

    drop(first);
    test_dir.open().unwrap();
}

#[test]
fn a_node_is_bound_to_one_cluster() {
    let test_dir = TestDir::initialized();
    let dir = test_dir.open().unwrap();
    let own = dir.identity().fingerprint();
    assert_eq!(dir.cluster(), ClusterState::None);

    let wrong = dir.bind(binding(1, Fingerprint([8; 32]))).unwrap_err();
    std::assert_matches!(wrong, DataDirError::NotAMember { .. });

    dir.bind(binding(1, own)).unwrap();
    dir.bind(binding(1, own)).unwrap();

    for other in [
        ClusterBinding {
            cluster_id: ClusterId([9; 16]),
            ..binding(1, own)
        },
        binding(2, own),
    ] {
        let error = dir.bind(other).unwrap_err();
        std::assert_matches!(error, DataDirError::OtherCluster { .. });
    }

    drop(dir);
    assert_eq!(
        test_dir.open().unwrap().cluster(),
        ClusterState::Bound(binding(1, own))
    );
}

#[test]
fn a_retired_node_does_not_start() {
    let test_dir = TestDir::initialized();
    let retire = |test_dir: &TestDir, state| test_dir.open().unwrap().retire(state).unwrap();
    retire(&test_dir, ClusterState::Removed);
    assert_refused(test_dir.open(), 66, &["removed from its cluster"]);

    let test_dir = TestDir::initialized();
    retire(&test_dir, ClusterState::Outdated);
    assert_refused(test_dir.open(), 65, &["seen newer data"]);
}

#[test]
fn a_missing_file_is_refused_r8() {
    for name in ["boot", "rollback-guard", "peers"] {
        let test_dir = TestDir::initialized();
        fs::remove_file(test_dir.file(name)).unwrap();
        assert_refused(
            test_dir.open(),
            65,
            &[test_dir.file(name).to_str().unwrap(), "missing"],
        );
    }

    let test_dir = TestDir::initialized();
    fs::remove_dir_all(test_dir.file("db")).unwrap();
    let dir = test_dir.open().unwrap();
    assert_eq!(
        dir.open_store(&Auditor::default()).unwrap_err().exit_code(),
        65
    );
}

#[test]
fn a_corrupt_file_is_named_in_the_error_r8() {
    let test_dir = TestDir::initialized();
    drop(test_dir.open().unwrap());

    for name in ["identity", "boot", "rollback-guard", "peers"] {
        let path = test_dir.file(name);
        let intact = fs::read(&path).unwrap();
        let mut damaged: Vec<Vec<u8>> = (0..intact.len())
            .map(|cut| intact[..cut].to_vec())
            .collect();
        for offset in 0..intact.len() {
            let mut flipped = intact.clone();
            flipped[offset] ^= 0x01;
            damaged.push(flipped);
        }

        for bytes in damaged {
            fs::write(&path, bytes).unwrap();
            assert_refused(test_dir.open(), 65, &[path.to_str().unwrap()]);
        }
        fs::write(&path, &intact).unwrap();
    }

    test_dir.open().unwrap();
}

const FILES_WITH_A_FORMAT: [&str; 5] = ["identity", "boot", "rollback-guard", "peers", "snapshot"];

/// Overwrites one file in a new data directory, checks that the directory is refused because of
/// that file, and returns the error message.
fn refusal_after_overwriting(name: &str, contents: &[u8]) -> String {
    let test_dir = TestDir::initialized();
    let path = test_dir.file(name);
    fs::write(&path, contents).unwrap();

    let error = test_dir
        .open()
        .and_then(|dir| dir.open_store(&Auditor::default()))
        .unwrap_err();
    let text = error.to_string();
    assert_eq!(error.exit_code(), 65, "{text}");
    assert!(text.contains(path.to_str().unwrap()), "{text}");
    text
}

#[test]
fn data_from_a_newer_version_is_refused_with_advice_to_reinstall_it_r34() {
    for name in FILES_WITH_A_FORMAT {
        let text = refusal_after_overwriting(name, b"\x09an unknown layout");
        assert!(text.contains("reinstall the newer version"), "{text}");
        assert!(text.contains("keep the data directory"), "{text}");
    }
}

#[test]
fn an_overwritten_file_is_not_mistaken_for_data_from_a_newer_version() {
    for name in FILES_WITH_A_FORMAT {
        for garbage in [b"damaged\n", &[0; 8], &[0xff; 8]] {
            let text = refusal_after_overwriting(name, garbage);
            assert!(text.contains("is not a format number"), "{text}");
            assert!(!text.contains("this version reads"), "{text}");
        }
    }
}

#[tokio::test]
async fn peer_records_survive_a_restart_r11() {
    let test_dir = TestDir::initialized();
    let peer = TestDir::initialized();
    copy(&peer.path, &peer.sibling("old"));

    let dir = test_dir.open().unwrap();
    let store = dir.open_store(&Auditor::default()).unwrap();
    drop(peer.open().unwrap());
    dir.peer_records()
        .check(NodeId(2), &hello_of(&peer.open().unwrap()))
        .unwrap();
    drop((store, dir));

    fs::remove_dir_all(&peer.path).unwrap();
    copy(&peer.sibling("old"), &peer.path);
    let dir = test_dir.open().unwrap();
    let result = dir
        .peer_records()
        .check(NodeId(2), &hello_of(&peer.open().unwrap()));
    assert_eq!(result, Err(PeerCheckError::OlderBoot { before: 2, now: 1 }));
}
