//! Tests which changes in a peer's status messages reveal a restored or cloned disk (R10, R11).

use std::collections::BTreeMap;
use std::time::Duration;

use raft_store::hello::{Boot, Hello, PeerCheckError, PeerRecord};
use raft_store::types::Vote;
use rules::health::{DiskHealth, Power};
use rules::member::Fingerprint;
use rules::{ClusterId, NodeId};

use crate::entries::id;

fn hello() -> Hello {
    Hello {
        cluster: ClusterId([1; 16]),
        fingerprint: Fingerprint([2; 32]),
        boot: Boot {
            counter: 5,
            nonce: [3; 16],
        },
        committed: Some(id(2, 100)),
        durable: Some(id(2, 105)),
        applied: Some(100),
        state: None,
        outstanding: None,
        vote: Some(Vote::new_committed(2, NodeId(1))),
        formats: vec![1],
        can_sign: BTreeMap::new(),
        power: Power::Mains,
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

/// Checks a changed [`hello`] against the record of the original one.
fn check(change: impl FnOnce(&mut Hello)) -> Result<(), PeerCheckError> {
    let mut record = PeerRecord::default();
    record.check(&hello()).unwrap();

    let mut changed = hello();
    change(&mut changed);
    let result = record.check(&changed);
    if result.is_err() {
        record
            .check(&changed)
            .expect_err("repeating a rejected message must not make it trusted");
        record
            .check(&hello())
            .expect("a rejected message must not change the record");
    }
    result
}

#[test]
fn a_restarted_peer_is_trusted() {
    check(|hello| {
        hello.boot = Boot {
            counter: 6,
            nonce: [4; 16],
        };
        hello.durable = Some(id(3, 130));
        hello.committed = Some(id(3, 120));
        hello.vote = Some(Vote::new_committed(3, NodeId(2)));
    })
    .unwrap();
}

#[test]
fn a_peer_may_truncate_uncommitted_entries_r11() {
    check(|hello| hello.durable = Some(id(2, 100))).unwrap();
}

#[test]
fn a_peer_may_report_a_lower_committed_id_r11() {
    check(|hello| hello.committed = Some(id(2, 90))).unwrap();
    check(|hello| hello.committed = None).unwrap();
}

#[test]
fn a_wiped_peer_is_detected_by_its_new_key_r10() {
    let result = check(|hello| hello.fingerprint = Fingerprint([9; 32]));
    std::assert_matches!(result, Err(PeerCheckError::OtherKey { .. }));
}

#[test]
fn a_peer_with_an_older_boot_is_not_trusted_r11() {
    let result = check(|hello| hello.boot.counter = 4);
    assert_eq!(result, Err(PeerCheckError::OlderBoot { before: 5, now: 4 }));
}

#[test]
fn a_cloned_peer_is_not_trusted_r11() {
    let result = check(|hello| hello.boot.nonce = [8; 16]);
    assert_eq!(result, Err(PeerCheckError::ClonedBoot { counter: 5 }));
}

#[test]
fn a_peer_with_an_older_vote_is_not_trusted_r11() {
    for vote in [
        None,
        Some(Vote::new_committed(1, NodeId(1))),
        Some(Vote::new(2, NodeId(1))),
        Some(Vote::new(2, NodeId(3))),
    ] {
        let result = check(|hello| hello.vote = vote);
        std::assert_matches!(
            result,
            Err(PeerCheckError::OlderVote { .. }),
            "{vote:?}: {result:?}"
        );
    }
}

#[test]
fn a_peer_that_lost_committed_entries_is_not_trusted_r11() {
    // In the last case, the node continued in a later term after it was restored, so its log ID is
    // higher although its log is shorter.
    for durable in [None, Some(id(2, 99)), Some(id(1, 200)), Some(id(7, 60))] {
        let result = check(|hello| hello.durable = durable);
        std::assert_matches!(
            result,
            Err(PeerCheckError::ShorterLog { .. }),
            "{durable:?}: {result:?}"
        );
    }
}

#[test]
fn a_lower_committed_id_does_not_lower_the_record() {
    let mut record = PeerRecord::default();
    record.check(&hello()).unwrap();
    record
        .check(&Hello {
            committed: None,
            ..hello()
        })
        .unwrap();
    record
        .check(&Hello {
            durable: Some(id(2, 99)),
            ..hello()
        })
        .unwrap_err();
}
