//! Which nodes are reachable and usable, and whose device is tried next.

use std::time::Duration;

use raft_store::data_dir::PeerRecords;
use rules::{ClusterId, NodeId};

use super::*;
use crate::cluster::View;
use crate::peers::candidate_filter::tests::hello;
use crate::peers::peer_table::{NumberedHello, PeerTable};
use crate::peers::transport::Peer;

fn key(number: u8) -> PublicKeyHash {
    let mut bytes = [number; 21];
    bytes[0] = 0;
    PublicKeyHash::from_bytes(&bytes).unwrap()
}

fn can_sign(keys: &[(u8, bool)]) -> Capabilities {
    let can_sign = keys
        .iter()
        .map(|(number, usable)| (key(*number), *usable))
        .collect();
    Capabilities {
        can_sign,
        ..Capabilities::default()
    }
}

fn peers(nodes: &[(u64, &Capabilities)]) -> BTreeMap<NodeId, Capabilities> {
    nodes
        .iter()
        .map(|(id, peer)| (NodeId(*id), (*peer).clone()))
        .collect()
}

/// Returns what node 1 knows after node 2 became silent. Node 3 cannot reach `unreachable`.
fn view(unreachable: &[u64]) -> View {
    let table = PeerTable::new(PeerRecords::default(), Duration::ZERO);
    for (id, unreachable) in [(2, &[][..]), (3, unreachable)] {
        let mut hello = hello(id, None, None);
        hello.unreachable = unreachable.iter().copied().map(NodeId).collect();
        let key = hello.fingerprint;
        let numbered = NumberedHello { sequence: 1, hello };
        table.receive_hello(
            Peer {
                id: NodeId(id),
                key,
            },
            ClusterId([0; 16]),
            &numbered.decode(),
            None,
        );
    }
    View {
        own_id: Some(NodeId(1)),
        voters: [1, 2, 3].map(NodeId).into(),
        unreachable: [NodeId(2)].into(),
        silent: [NodeId(2)].into(),
        peers: table.all(),
        ..View::default()
    }
}

#[test]
fn links_to_a_silent_voter_are_assumed_to_be_symmetric() {
    let partitioned = view(&[]);
    assert_eq!(
        partitioned.voters_reaching(NodeId(1)),
        [1, 3].map(NodeId).into()
    );
    assert_eq!(
        partitioned.voters_reaching(NodeId(3)),
        [1, 2, 3].map(NodeId).into()
    );

    let dead = view(&[2]);
    assert_eq!(
        dead.voters_reaching(NodeId(1)),
        dead.voters_reaching(NodeId(3))
    );
}

#[test]
fn a_node_without_a_usable_key_may_not_lead() {
    assert!(can_sign(&[]).is_useful_leader(), "no key is enrolled yet");
    assert!(can_sign(&[(1, false), (2, true)]).is_useful_leader());
    assert!(!can_sign(&[(1, false), (2, false)]).is_useful_leader());
    assert!(
        !Capabilities {
            draining: true,
            ..can_sign(&[(1, true)])
        }
        .is_useful_leader()
    );
}

/// Returns the first node that keeps advertising its keys, and would therefore lead.
fn next_leader(nodes: &BTreeMap<NodeId, Capabilities>) -> NodeId {
    for (id, node) in nodes {
        let mut peers = nodes.clone();
        peers.remove(id);
        if !should_withdraw_failed_keys(node, &peers) {
            return *id;
        }
    }
    panic!("every node has given up its keys");
}

/// Tries every sequence of five messages, each refused by any subset of three devices.
#[test]
fn each_device_gets_a_message_once_until_one_signs() {
    // Each octal digit is a bit mask of the devices that refuse one message.
    for scenario in 0..8_u32.pow(5) {
        let mut nodes = BTreeMap::from([0, 1, 2].map(|id| (NodeId(id), can_sign(&[(1, true)]))));
        let mut entries = 1..;
        for step in 0..5_u8 {
            let refusing = scenario >> (3 * step) & 7;
            let mut asked = BTreeSet::new();

            let is_signed = loop {
                let leader = next_leader(&nodes);
                if !asked.insert(leader) {
                    break false;
                }

                let attempt = FailedAttempt {
                    entry: entries.next().unwrap(),
                    message: tezos::Digest::of(&[step]),
                    outcome: AttemptOutcome::Failed,
                };
                let failure = (refusing >> leader.0 & 1 == 1).then_some(attempt);
                nodes
                    .get_mut(&leader)
                    .unwrap()
                    .device_keys
                    .insert(key(1), failure);
                if failure.is_none() {
                    break true;
                }
            };
            assert_eq!(is_signed, refusing != 7, "{scenario:o}");
        }
    }
}

#[test]
fn a_late_answer_counts_only_for_its_message() {
    use AttemptOutcome::{Cached, Failed, Pending};

    let node = |(entry, message, outcome)| {
        let attempt = FailedAttempt {
            entry,
            message: tezos::Digest::of(&[message]),
            outcome,
        };
        Capabilities {
            device_keys: [(key(1), Some(attempt))].into(),
            ..can_sign(&[(1, outcome != Pending)])
        }
    };
    let should_withdraw =
        |own, peer| should_withdraw_failed_keys(&node(own), &peers(&[(2, &node(peer))]));

    // Both devices received message 1, so the one closer to a signature keeps its keys.
    assert!(should_withdraw((2, 1, Failed), (1, 1, Pending)));
    assert!(should_withdraw((2, 1, Failed), (1, 1, Cached)));
    assert!(!should_withdraw((1, 1, Cached), (2, 1, Pending)));
    assert!(!should_withdraw((1, 1, Cached), (2, 1, Failed)));

    // A device that hangs on a different message isn't worth waiting for.
    assert!(!should_withdraw((2, 2, Failed), (1, 1, Pending)));
    assert!(!should_withdraw((1, 1, Failed), (2, 2, Pending)));
}

#[test]
fn fault_tolerance_counts_the_nodes_that_have_all_keys() {
    let both = can_sign(&[(1, true), (2, true)]);
    let first = can_sign(&[(1, true), (2, false)]);
    let second = can_sign(&[(1, false), (2, true)]);
    let tolerance = |[a, b, c]: [&Capabilities; 3]| {
        joint_fault_tolerance(&[key(1), key(2)], &peers(&[(1, a), (2, b), (3, c)]))
    };

    assert_eq!(tolerance([&both, &both, &first]), Some(1));
    assert_eq!(tolerance([&both, &first, &second]), Some(0));
    assert_eq!(tolerance([&first, &first, &second]), None);
}
