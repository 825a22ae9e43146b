//! Cuts the power at every fsync from startup to a clean shutdown, during which the rollback guard
//! changes its format twice.

use std::fs;
use std::path::{Path, PathBuf};

use lossyfs::{CutTiming, Options, Survival};
use openraft::storage::RaftLogStorage as _;
use raft_store::audit::Auditor;
use raft_store::codec;
use raft_store::data_dir::DataDir;
use raft_store::rollback_guard::RollbackGuard;
use raft_store::types::Vote;
use rules::NodeId;
use test_kit::{contains, wait_for_blocking};

use crate::{Machine, SERIAL, StoreProcess, TIMEOUT, exit_with};

const PEER: NodeId = NodeId(2);
const LAST_TERM: u64 = 2;

fn mirror(directory: &Path) -> PathBuf {
    directory.with_file_name("mirror")
}

/// Runs in the child process. Each term stores a vote, and a peer address with the term as its
/// port.
pub(crate) async fn start_and_stop(directory: &Path) {
    let opened = DataDir::open(directory, Some(&mirror(directory))).unwrap_or_else(exit_with);
    let mut log = opened
        .open_store(&Auditor::default())
        .unwrap_or_else(exit_with);
    println!("opened");

    for term in 1..=LAST_TERM {
        log.save_vote(&Vote::new_committed(term, NodeId(1)))
            .await
            .unwrap();
        println!("vote {term}");

        let address = format!("paris:{term}");
        opened
            .peer_records()
            .set_address(PEER, &address.parse().unwrap());
        let is_written = || {
            let guard = fs::read(directory.join("rollback-guard")).unwrap();
            contains(&guard, address.as_bytes())
        };
        wait_for_blocking("the guard to be written", TIMEOUT, is_written).unwrap();
        // This write may not be synced yet, but the previous one is.
        println!("peer {}", term - 1);
    }
}

#[tokio::test]
#[ignore = "in test-rest; needs FUSE"]
async fn power_cut_at_any_fsync_leaves_a_usable_guard_and_never_a_stale_format_1_r11() {
    let _serial = SERIAL.lock().await;
    let disks = [
        (Options::strict(), Survival::Drop),
        (Options::strict(), Survival::Keep),
        (Options::default(), Survival::Random),
    ];
    for (options, survival) in disks {
        for number in 1.. {
            let machine = Machine::start(options);
            let path = machine.path();
            DataDir::create(&path).unwrap();

            machine.control.cut_at_fsync(number, CutTiming::Before);
            let (status, acknowledged) = StoreProcess::start(&path, "start-and-stop").wait();
            let case = format!("fsync {number}, {survival}, {acknowledged:?}");
            if machine.control.power_cut().is_none() {
                assert!(
                    status.success() && acknowledged.vote == LAST_TERM,
                    "{case}: {status}"
                );
                break;
            }
            machine.control.reboot(survival, number);

            if let Ok(format_1) =
                codec::decode::<RollbackGuard>(&fs::read(path.join("rollback-guard")).unwrap())
            {
                assert_eq!(
                    format_1.vote.map_or(0, |vote| vote.leader_id.term),
                    acknowledged.vote,
                    "{case}"
                );
            }

            let opened = DataDir::open(&path, Some(&mirror(&path)))
                .unwrap_or_else(|error| panic!("{case}: {error}"));
            let port = opened
                .peer_records()
                .address(PEER)
                .map_or(0, |address| address.port());
            assert!(
                port >= acknowledged.peer_port,
                "{case}: the peer record went back to port {port}"
            );

            let log = opened
                .open_store(&Auditor::default())
                .unwrap_or_else(|error| panic!("{case}: {error}"));
            assert!(
                log.durable().vote.map_or(0, |vote| vote.leader_id.term) >= acknowledged.vote,
                "{case}"
            );
        }
    }
}
