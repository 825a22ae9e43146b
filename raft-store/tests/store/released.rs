//! Tests that the data directories written by every released version can be opened (R34).

use std::collections::BTreeSet;
use std::fs;
use std::path::PathBuf;

use openraft::storage::RaftLogStorage as _;
use raft_store::audit::Auditor;
use raft_store::codec;
use raft_store::data_dir::DataDir;
use raft_store::rollback_guard::RollbackGuard;
use rules::state::NodeStatus;
use tempfile::TempDir;
use test_kit::releases::{releases, unpack};
use tezos::{Ballot, ChainId, Curve, Level};

use crate::archive::state;

/// The archived nodes were killed with SIGKILL while four keys were attesting on this chain.
const CHAIN: ChainId = ChainId(*b"test");

#[test]
fn data_from_every_released_version_opens_intact_r34() {
    for release in releases() {
        let root = tempfile::tempdir_in(env!("CARGO_TARGET_TMPDIR")).unwrap();
        unpack(&release, root.path());
        for id in 1..=3 {
            let data_dir = root.path().join(format!("node{id}/data"));

            // The first open converts the directory, and the second reads the result.
            let converted = state(&data_dir);
            let state = state(&data_dir);
            assert_eq!(state, converted);

            let place = format!("{}, node {id}", release.display());
            let voters = state.nodes.values().map(|node| node.status);
            assert_eq!(
                voters.collect::<Vec<_>>(),
                [NodeStatus::Voter; 3],
                "{place}"
            );

            let curves: BTreeSet<_> = state.keys.keys().map(|key| key.curve()).collect();
            assert_eq!(
                curves,
                BTreeSet::from_iter(Curve::ALL.iter().copied()),
                "{place}"
            );
            for (hash, key) in &state.keys {
                let highest = key.highest_watermark(CHAIN).unwrap();
                assert!(
                    highest.level >= Level::new(20).unwrap(),
                    "{place}: {hash} {highest}"
                );
                let may_vote = key.policy.ballots == BTreeSet::from([Ballot::Yay]);
                assert_eq!(
                    may_vote,
                    hash.curve() == Curve::Secp256k1,
                    "{place}: {key:?}"
                );
            }

            let is_oldest = release.ends_with("5d0fd31");
            let pins = data_dir.join("rejected-pins/1d4feb09176aeaa88dd62848.json");
            assert_eq!(pins.exists(), is_oldest && id == 3, "{place}");

            // The conversion must clean up after itself.
            for name in ["guard", "refused-pins", "converting"] {
                assert!(!fs::exists(data_dir.join(name)).unwrap(), "{place}: {name}");
            }
        }
    }
}

/// Unpacks a data directory written by the oldest supported build, 5d0fd31.
fn oldest() -> (PathBuf, TempDir) {
    let root = tempfile::tempdir_in(env!("CARGO_TARGET_TMPDIR")).unwrap();
    let release = releases()
        .into_iter()
        .find(|release| release.ends_with("5d0fd31"));
    unpack(&release.unwrap(), root.path());
    (root.path().join("node1/data"), root)
}

/// The old build enforced a different limit on these entries, so a new node must not replay them.
#[tokio::test]
async fn a_converted_node_has_a_snapshot_instead_of_old_entries_r34() {
    let (path, _root) = oldest();
    let node = DataDir::open(&path, None).unwrap();
    let mut log = node.open_store(&Auditor::default()).unwrap();

    let applied = log.snapshot().unwrap().unwrap().0.last_log_id;
    assert!(applied.is_some());
    assert_eq!(
        log.get_log_state().await.unwrap().last_purged_log_id,
        applied
    );
}

#[test]
fn an_old_directory_that_lost_writes_is_not_converted_r11() {
    let (path, _root) = oldest();
    let mut guard: RollbackGuard = codec::decode(&fs::read(path.join("guard")).unwrap()).unwrap();
    guard.synced_sequence = guard.synced_sequence.map(|number| number + 1_000_000);
    guard.write(&path.join("guard")).unwrap();
    let identity = fs::read(path.join("identity")).unwrap();

    let error = DataDir::open(&path, None).unwrap_err();
    assert!(
        error.to_string().contains("its last write is number"),
        "{error}"
    );
    assert_eq!(fs::read(path.join("identity")).unwrap(), identity);
}
