//! How the leader, its successors and the fault tolerance are derived from a view.

use raft_store::data_dir::PeerRecords;
use raft_store::hello::Boot;
use rules::{ClusterId, NodeId};
use tezos::PublicKeyHash;

use super::*;
use crate::hello::Extensions;
use crate::peers::candidate_filter::tests::{hello, id};
use crate::peers::peer_table::{NumberedHello, PeerTable};
use crate::peers::transport::Peer;
use crate::peers::trust::PeerTrust;

fn key() -> PublicKeyHash {
    PublicKeyHash::from_bytes(&[0; 21]).unwrap()
}

/// Returns a peer that has just sent a hello, can sign, and trusts the other nodes.
pub(in crate::cluster) fn peer(unreachable: &[u64]) -> PeerState {
    peer_trusting(unreachable, hello(2, None, None).boot)
}

/// Like `peer`, with the boot of node 2 that it trusts.
fn peer_trusting(unreachable: &[u64], boot_of_2: Boot) -> PeerState {
    let mut hello = hello(2, id(1, 1), id(1, 1));
    let trusted_boots = [(2, boot_of_2), (3, hello.boot)];
    let extensions = Extensions {
        trusted_boots: trusted_boots.map(|(id, boot)| (NodeId(id), boot)).into(),
        ..Extensions::default()
    };
    hello.raw_extensions = extensions.encode();
    hello.unreachable = unreachable.iter().copied().map(NodeId).collect();
    hello.can_sign = [(key(), true)].into();

    let table = PeerTable::new(PeerRecords::default(), Duration::ZERO);
    let key = hello.fingerprint;
    let numbered = NumberedHello { sequence: 1, hello };
    table.receive_hello(
        Peer { id: NodeId(2), key },
        ClusterId([0; 16]),
        &numbered.decode(),
        None,
    );
    table.record_exchange(
        NodeId(2),
        "0:1".parse().unwrap(),
        PeerTrust::Trusted,
        Duration::ZERO,
    );
    table.all().remove(&NodeId(2)).unwrap()
}

#[test]
fn a_restarted_node_counts_only_when_the_third_one_trusts_it_too() {
    let current = peer(&[]).running_boot().unwrap();
    let previous = Boot {
        counter: 0,
        ..current
    };

    for (trusted, may_fail, after_stop) in [(previous, 0, 0), (current, 1, 2)] {
        let third = peer_trusting(&[], trusted);
        let view = View {
            own_id: Some(NodeId(1)),
            leader: Some(NodeId(3)),
            voters: [1, 2, 3].map(NodeId).into(),
            peers: [(NodeId(2), peer(&[])), (NodeId(3), third)].into(),
            acked_at: [(NodeId(2), Instant::now()), (NodeId(3), Instant::now())].into(),
            ..View::default()
        };
        let times = Times {
            hello_interval: Duration::from_mins(10),
            election_max: Duration::from_mins(10),
            ..Times::default()
        };

        assert_eq!(
            view.fault_tolerance(&Capabilities::default(), &times),
            Some(may_fail)
        );
        assert_eq!(view.successors(&times, true).len(), after_stop);
        assert_eq!(view.successors(&times, false).len(), 2);
    }
}

#[test]
fn a_leader_without_a_quorum_is_not_reported() {
    let mut view = View {
        own_id: Some(NodeId(1)),
        leader: Some(NodeId(2)),
        voters: (1..=5).map(NodeId).collect(),
        silent: [3, 4, 5].map(NodeId).into(),
        peers: [(NodeId(2), peer(&[]))].into(),
        ..View::default()
    };
    let times = Times::default();
    assert_eq!(view.followed_leader(&times), Some(NodeId(2)));

    view.peers = [(NodeId(2), peer(&[3, 4, 5]))].into();
    assert_eq!(view.followed_leader(&times), None);

    // A restarted node can expect a heartbeat only from a leader that reaches it.
    view.is_leader_unconfirmed = true;
    for (unreachable, expected) in [(5, None), (1, Some(NodeId(2)))] {
        view.peers = [(NodeId(2), peer(&[unreachable]))].into();
        assert_eq!(view.followed_leader(&times), expected);
    }

    // An isolated leader still names itself, so it needs a recent acknowledgment.
    view.leader = Some(NodeId(1));
    assert_eq!(view.followed_leader(&times), None);
    view.quorum_ack_at = Some(Instant::now());
    assert_eq!(view.followed_leader(&times), Some(NodeId(1)));
}

#[test]
fn fault_tolerance_requires_a_leader_and_responsive_key_holders() {
    let mut view = View {
        own_id: Some(NodeId(1)),
        voters: [1, 2, 3].map(NodeId).into(),
        peers: [(NodeId(2), peer(&[])), (NodeId(3), peer(&[]))].into(),
        ..View::default()
    };
    let times = Times::default();
    let may_fail = |view: &View, has_key| {
        let own = Capabilities {
            can_sign: [(key(), has_key)].into(),
            ..Capabilities::default()
        };
        view.fault_tolerance(&own, &times)
    };

    assert_eq!(may_fail(&view, true), Some(0), "there is no leader");
    view.leader = Some(NodeId(2));
    assert_eq!(may_fail(&view, false), Some(1));

    let long_ago = Instant::now().checked_sub(Duration::from_secs(10));
    view.peers.get_mut(&NodeId(3)).unwrap().hello_at = long_ago;
    assert_eq!(may_fail(&view, true), Some(0));

    view.peers.clear();
    assert_eq!(may_fail(&view, true), None);
}

#[test]
fn a_standby_with_a_full_disk_still_counts_toward_fault_tolerance() {
    let mut view = View {
        own_id: Some(NodeId(1)),
        leader: Some(NodeId(2)),
        voters: [1, 2, 3].map(NodeId).into(),
        peers: [(NodeId(2), peer(&[])), (NodeId(3), peer(&[]))].into(),
        ..View::default()
    };
    let without_key = Capabilities {
        can_sign: [(key(), false)].into(),
        ..Capabilities::default()
    };
    assert_eq!(
        view.fault_tolerance(&without_key, &Times::default()),
        Some(1)
    );

    let standby = view
        .peers
        .get_mut(&NodeId(3))
        .unwrap()
        .hello
        .as_mut()
        .unwrap();
    standby.disk = rules::health::DiskHealth::Full;
    assert_eq!(
        view.fault_tolerance(&without_key, &Times::default()),
        Some(1)
    );
}

#[test]
fn a_leaving_node_stays_while_its_vote_may_be_needed() {
    let leaving = NodeRecord {
        member: Member::default(),
        status: NodeStatus::Leaving,
    };
    let mut view = View {
        own_id: Some(NodeId(4)),
        nodes: [(NodeId(4), leaving)].into(),
        committed_voters: [NodeId(1)].into(),
        voters: [1, 4].map(NodeId).into(),
        ..View::default()
    };
    assert!(!view.has_left(), "the next membership needs it");

    view.voters = [NodeId(1)].into();
    assert!(view.has_left());

    view.committed_voters = [NodeId(4)].into();
    assert!(
        !view.has_left(),
        "the next membership may never be committed"
    );
}
