//! Tests how the peer table handles reordered hellos, malformed extensions and address changes.

use rules::names::Version;
use rules::{ClusterId, NodeId};

use super::*;
use crate::hello::Tag;
use crate::peers::candidate_filter::tests::{hello, id};

#[test]
fn a_peer_that_moved_is_found_through_another_peer() {
    let table = PeerTable::new(PeerRecords::default(), Duration::ZERO);
    let mut hello = hello(2, id(1, 5), id(1, 5));
    hello.peer_addresses = [(NodeId(3), "new:7101".parse().unwrap())].into();
    let key = hello.fingerprint;
    let numbered = NumberedHello { sequence: 1, hello };
    table.receive_hello(
        Peer { id: NodeId(2), key },
        ClusterId([0; 16]),
        &numbered.decode(),
        None,
    );
    let member = Member {
        address: "old:7101".parse().unwrap(),
        ..Member::default()
    };
    let possible = table.possible_addresses(NodeId(3), &member);
    assert_eq!(
        possible,
        ["old:7101", "new:7101"].map(|address| address.parse().unwrap())
    );

    let round_trip = Duration::ZERO;
    table.record_exchange(
        NodeId(3),
        "new:7101".parse().unwrap(),
        PeerTrust::Trusted,
        round_trip,
    );
    assert_eq!(table.address(NodeId(3)).as_deref(), Some("new:7101"));
}

#[test]
fn a_delayed_hello_after_a_local_restart_is_not_a_rollback_r11() {
    let records = PeerRecords::default();
    let receive = |table: &PeerTable, (sequence, committed)| {
        let hello = hello(2, committed, committed);
        let key = hello.fingerprint;
        let numbered = NumberedHello { sequence, hello };
        table.receive_hello(
            Peer { id: NodeId(2), key },
            ClusterId([0; 16]),
            &numbered.decode(),
            None,
        )
    };
    let early = (1, id(1, 5));
    let late = (2, id(1, 6));

    let before = PeerTable::new(records.clone(), Duration::ZERO);
    assert_eq!(receive(&before, late), PeerTrust::Trusted);

    let restarted = PeerTable::new(records, Duration::ZERO);
    let trust = receive(&restarted, early);
    std::assert_matches!(trust, PeerTrust::Duplicate(_));
    assert!(!restarted.is_trusted(NodeId(2)));
    assert_eq!(receive(&restarted, late), PeerTrust::Trusted);
}

#[test]
fn reordered_hellos_from_two_boots_are_not_a_rollback_r11() {
    let table = PeerTable::new(PeerRecords::default(), Duration::ZERO);
    let vote = Vote::new(1, NodeId(1));
    let committed = id(1, 9);
    let receive = |counter, sequence| {
        let mut hello = hello(2, id(1, 5), id(1, 5));
        hello.boot.counter = counter;
        let key = hello.fingerprint;
        let leadership = Some(LeaderPosition { vote, committed });
        let numbered = NumberedHello { sequence, hello };
        table.receive_hello(
            Peer { id: NodeId(2), key },
            ClusterId([0; 16]),
            &numbered.decode(),
            leadership,
        )
    };
    assert_eq!(receive(2, 1), PeerTrust::Trusted);

    table.record_ack(NodeId(2), vote, committed.unwrap());
    assert_ne!(receive(1, 7), PeerTrust::Trusted);
    assert_eq!(receive(2, 2), PeerTrust::Trusted);
}

#[test]
fn a_malformed_extension_is_reported_once_per_boot() {
    let mut state = PeerState::default();
    let reported = [1, 1, 2, 2].map(|boot| {
        let mut hello = hello(2, None, None);
        hello.boot.counter = boot;
        hello.raw_extensions.insert(Tag::Shares.into(), vec![0]);
        let received = NumberedHello { sequence: 1, hello }.decode();

        state.trust(&received);
        state.record_decode_errors(&received).len()
    });
    assert_eq!(reported, [1, 0, 1, 0]);
}

/// Passes a hello from node 2, which has committed `index` entries, to the table.
fn receive_from_version(table: &PeerTable, version: &str, boot: u64, index: u64) -> PeerTrust {
    let mut hello = hello(2, id(1, index), id(1, index));
    hello.version = version.parse().unwrap();
    hello.boot.counter = boot;

    let peer = Peer {
        id: NodeId(2),
        key: hello.fingerprint,
    };
    let numbered = NumberedHello {
        sequence: index,
        hello,
    };
    table.receive_hello(peer, ClusterId([0; 16]), &numbered.decode(), None)
}

#[test]
fn a_peer_that_is_too_old_is_refused_until_it_is_upgraded_r34() {
    let table = PeerTable::new(PeerRecords::default(), Duration::ZERO);
    let supported = Version::oldest_supported();
    let is_too_old = || table.read(NodeId(2), |peer| peer.unsupported_version.is_some());
    assert_eq!(
        receive_from_version(&table, &supported, 1, 5),
        PeerTrust::Trusted
    );

    let trust = receive_from_version(&table, "0.9.9", 2, 7);
    std::assert_matches!(&trust, PeerTrust::Foreign(reason) if reason.contains("stop all that run the old one"));
    assert!(is_too_old() && !table.is_trusted(NodeId(2)));

    // A delayed hello must not retire a node that only needs an upgrade.
    let trust = receive_from_version(&table, "0.9.9", 2, 6);
    std::assert_matches!(trust, PeerTrust::Duplicate(_));

    assert_eq!(
        receive_from_version(&table, &supported, 3, 8),
        PeerTrust::Trusted
    );
    assert!(!is_too_old());
}

#[test]
fn a_machine_that_is_restored_with_its_old_program_is_rolled_back_r11() {
    let table = PeerTable::new(PeerRecords::default(), Duration::ZERO);
    let trust = receive_from_version(&table, &Version::current(), 2, 9);
    assert_eq!(trust, PeerTrust::Trusted);

    let trust = receive_from_version(&table, "0.9.9", 3, 5);
    std::assert_matches!(trust, PeerTrust::RolledBack(_));
}
