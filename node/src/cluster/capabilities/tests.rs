//! Which nodes are reachable and usable, and whose device is tried next.

use std::time::Duration;

use raft_store::data_dir::PeerRecords;

use super::*;
use crate::cluster::View;
use crate::peers::candidate_filter::tests::hello;
use crate::peers::peer_table::{NumberedHello, PeerTable};
use crate::peers::transport::Peer;

fn key(n: u8) -> PublicKeyHash {
    let mut bytes = [n; 21];
    bytes[0] = 0;
    PublicKeyHash::from_bytes(&bytes).unwrap()
}

fn can_sign(keys: &[(u8, bool)]) -> Capabilities {
    let can_sign = keys.iter().map(|(n, able)| (key(*n), *able)).collect();
    Capabilities {
        can_sign,
        ..Capabilities::default()
    }
}

fn peers(all: &[(u64, &Capabilities)]) -> BTreeMap<u64, Capabilities> {
    all.iter()
        .map(|(id, peer)| (*id, (*peer).clone()))
        .collect()
}

/// Returns what node 1 knows after node 2 became silent. Node 3 cannot reach `unreachable`.
fn view(unreachable: &[u64]) -> View {
    let table = PeerTable::new(PeerRecords::default(), Duration::ZERO);
    for (id, unreachable) in [(2, &[][..]), (3, unreachable)] {
        let mut hello = hello(id, None, None);
        hello.unreachable = unreachable.iter().copied().collect();
        let key = hello.fingerprint;
        let numbered = NumberedHello { sequence: 1, hello };
        table.receive_hello(Peer { id, key }, [0; 16], &numbered.decode(), None);
    }
    View {
        me: Some(1),
        voters: [1, 2, 3].into(),
        unreachable: [2].into(),
        silent: [2].into(),
        peers: table.all(),
        ..View::default()
    }
}

#[test]
fn links_to_a_silent_voter_are_assumed_to_be_symmetric() {
    let (cut, dead) = (view(&[]), view(&[2]));
    assert_eq!(cut.reached_by(1), [1, 3].into());
    assert_eq!(cut.reached_by(3), [1, 2, 3].into());
    assert_eq!(dead.reached_by(1), dead.reached_by(3));
}

#[test]
fn a_node_without_a_usable_key_may_not_lead() {
    assert!(can_sign(&[]).may_lead(), "no key is enrolled yet");
    assert!(can_sign(&[(1, false), (2, true)]).may_lead());
    assert!(!can_sign(&[(1, false), (2, false)]).may_lead());
    assert!(
        !Capabilities {
            draining: true,
            ..can_sign(&[(1, true)])
        }
        .may_lead()
    );
}

/// Tries every sequence of five messages, each with every set of three devices that refuse it.
#[test]
fn each_device_gets_a_message_once_until_one_signs() {
    for story in 0..8_u32.pow(5) {
        let mut nodes = BTreeMap::from([0, 1, 2].map(|id| (id, can_sign(&[(1, true)]))));
        let mut entries = 1..;
        for step in 0..5_u8 {
            let (refusing, mut asked) = (story >> (3 * step) & 7, BTreeSet::new());
            let is_signed = loop {
                let others = |id: &u64| {
                    nodes
                        .clone()
                        .into_iter()
                        .filter(|(other, _)| other != id)
                        .collect()
                };
                let leader = *nodes
                    .keys()
                    .find(|id| !leaves_failed_keys(&nodes[id], &others(id)))
                    .unwrap();
                if !asked.insert(leader) {
                    break false;
                }
                let attempt = Attempt {
                    entry: entries.next().unwrap(),
                    message: tezos::Digest::of(&[step]),
                    answer: Answer::Failed,
                };
                let failure = (refusing >> leader & 1 == 1).then_some(attempt);
                nodes
                    .get_mut(&leader)
                    .unwrap()
                    .device_keys
                    .insert(key(1), failure);
                if failure.is_none() {
                    break true;
                }
            };
            assert_eq!(is_signed, refusing != 7, "{story:o}");
        }
    }
}

#[test]
fn a_late_answer_counts_only_for_its_message() {
    use Answer::{Failed, Kept, Pending};
    let node = |(entry, message, answer)| {
        let attempt = Attempt {
            entry,
            message: tezos::Digest::of(&[message]),
            answer,
        };
        Capabilities {
            device_keys: [(key(1), Some(attempt))].into(),
            ..can_sign(&[(1, answer != Pending)])
        }
    };
    let leaves = |own, peer| leaves_failed_keys(&node(own), &peers(&[(2, &node(peer))]));
    assert!(leaves((2, 1, Failed), (1, 1, Pending)) && leaves((2, 1, Failed), (1, 1, Kept)));
    assert!(!leaves((1, 1, Kept), (2, 1, Pending)) && !leaves((1, 1, Kept), (2, 1, Failed)));
    assert!(!leaves((2, 2, Failed), (1, 1, Pending)) && !leaves((1, 1, Failed), (2, 2, Pending)));
}
