//! Which node should lead.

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
    Capabilities { can_sign, ..Capabilities::default() }
}

fn peers(all: &[(u64, &Capabilities)]) -> BTreeMap<u64, Capabilities> {
    all.iter().map(|(id, peer)| (*id, (*peer).clone())).collect()
}

#[test]
fn a_leader_transfers_only_to_a_strict_superset() {
    let (one, both) = (can_sign(&[(1, true), (2, false)]), can_sign(&[(1, true), (2, true)]));
    let other = can_sign(&[(1, false), (2, true)]);
    assert_eq!(better_leader(&one, &peers(&[(2, &both), (3, &other)])), Some(2));
    assert_eq!(better_leader(&one, &peers(&[(2, &one), (3, &other)])), None, "equal or different");
    assert_eq!(better_leader(&both, &peers(&[(2, &one), (3, &other)])), None);
}

#[test]
fn a_key_disabled_here_makes_no_better_leader() {
    let (after, before) = (can_sign(&[(1, true)]), can_sign(&[(1, true), (2, true)]));
    assert_eq!(better_leader(&after, &peers(&[(2, &before)])), None);
    assert_eq!(better_leader(&can_sign(&[]), &peers(&[(2, &before)])), None);
}

#[test]
fn leaders_that_lack_different_keys_do_not_alternate() {
    let (one, other) = (can_sign(&[(1, true), (2, false)]), can_sign(&[(1, false), (2, true)]));
    assert_eq!(better_leader(&one, &peers(&[(2, &other)])), None);
    assert_eq!(better_leader(&other, &peers(&[(1, &one)])), None);
}

#[test]
fn a_leader_that_a_follower_cannot_reach_transfers_leadership() {
    let reached_by =
        |voters: &[u64]| Capabilities { reached_by: voters.iter().copied().collect(), ..Capabilities::default() };
    let (own, all) = (reached_by(&[1, 2]), reached_by(&[1, 2, 3]));
    assert_eq!(better_leader(&own, &peers(&[(2, &all), (3, &own)])), Some(2));
    assert_eq!(better_leader(&all, &peers(&[(2, &all), (3, &own)])), None);
    let other = reached_by(&[2, 3]);
    assert_eq!(better_leader(&own, &peers(&[(2, &other)])), None);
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
fn a_silent_voter_reaches_the_nodes_that_reach_it() {
    let (cut, dead) = (view(&[]), view(&[2]));
    assert_eq!(cut.reached_by(1), [1, 3].into());
    assert_eq!(cut.reached_by(3), [1, 2, 3].into());
    assert_eq!(dead.reached_by(1), dead.reached_by(3));
}

#[test]
fn a_bad_disk_battery_or_drain_moves_leadership() {
    let healthy = can_sign(&[(1, true)]);
    for worse in [
        Capabilities { disk: DiskHealth::Slow, ..healthy.clone() },
        Capabilities { disk: DiskHealth::Full, ..healthy.clone() },
        Capabilities { power: Power::Battery, ..healthy.clone() },
        Capabilities { draining: true, ..healthy.clone() },
    ] {
        assert_eq!(better_leader(&worse, &peers(&[(3, &healthy)])), Some(3), "{worse:?}");
        assert_eq!(better_leader(&healthy, &peers(&[(3, &worse)])), None, "{worse:?}");
    }
    let unknown = Capabilities { power: Power::Unknown, ..healthy.clone() };
    let mains = Capabilities { power: Power::Mains, ..healthy };
    assert_eq!(better_leader(&unknown, &peers(&[(3, &mains)])), None);
}

#[test]
fn a_drain_transfers_to_the_most_capable_staying_peer() {
    let (less, more) = (can_sign(&[(1, true), (2, false)]), can_sign(&[(1, true), (2, true)]));
    let draining = Capabilities { draining: true, ..more.clone() };
    assert_eq!(transfer_target(&peers(&[(2, &less), (3, &more)])), Some(3));
    assert_eq!(transfer_target(&peers(&[(2, &less), (3, &draining)])), Some(2));
    assert_eq!(transfer_target(&peers(&[(3, &draining)])), None);
}

#[test]
fn a_node_that_can_sign_with_no_key_may_not_lead() {
    assert!(can_sign(&[]).may_lead(), "no key is enrolled yet");
    assert!(can_sign(&[(1, false), (2, true)]).may_lead());
    assert!(!can_sign(&[(1, false), (2, false)]).may_lead());
    assert!(!Capabilities { draining: true, ..can_sign(&[(1, true)]) }.may_lead());
}

#[test]
fn a_key_is_worth_a_battery_and_a_slow_disk() {
    let voter = Capabilities { votes_only: true, ..can_sign(&[(1, false)]) };
    let weak = Capabilities { power: Power::Battery, disk: DiskHealth::Slow, ..can_sign(&[(1, true)]) };
    assert_eq!(better_leader(&voter, &peers(&[(2, &weak)])), Some(2));
    assert_eq!(better_leader(&can_sign(&[(1, false)]), &peers(&[(2, &voter), (3, &weak)])), Some(3));
    assert_eq!(transfer_target(&peers(&[(2, &voter), (3, &weak)])), Some(3));
    let without_key = Capabilities { can_sign: voter.can_sign.clone(), ..weak.clone() };
    assert_eq!(better_leader(&without_key, &peers(&[(2, &voter)])), None);
    for useless in [Capabilities { draining: true, ..weak.clone() }, Capabilities { disk: DiskHealth::Full, ..weak }] {
        assert_eq!(better_leader(&voter, &peers(&[(2, &useless)])), None);
    }
}

#[test]
fn turns_go_round_and_skip_a_voter_and_a_battery() {
    let well = can_sign(&[(1, true)]);
    let voter = Capabilities { votes_only: true, ..can_sign(&[(1, false)]) };
    let battery = Capabilities { power: Power::Battery, ..well.clone() };
    assert_eq!(next_in_turn(2, &well, &peers(&[(1, &well), (3, &well)])), Some(3));
    assert_eq!(next_in_turn(2, &well, &peers(&[(1, &well), (3, &voter)])), Some(1));
    assert_eq!(next_in_turn(2, &well, &peers(&[(1, &battery), (3, &voter)])), None);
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
                let others = |id: &u64| nodes.clone().into_iter().filter(|(other, _)| other != id).collect();
                let leader = *nodes.keys().find(|id| !leaves_failed_keys(&nodes[id], &others(id))).unwrap();
                if !asked.insert(leader) {
                    break false;
                }
                let attempt = Attempt {
                    entry: entries.next().unwrap(),
                    message: tezos::Digest::of(&[step]),
                    answer: Answer::Failed,
                };
                let failure = (refusing >> leader & 1 == 1).then_some(attempt);
                nodes.get_mut(&leader).unwrap().device_keys.insert(key(1), failure);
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
        let attempt = Attempt { entry, message: tezos::Digest::of(&[message]), answer };
        Capabilities { device_keys: [(key(1), Some(attempt))].into(), ..can_sign(&[(1, answer != Pending)]) }
    };
    let leaves = |own, peer| leaves_failed_keys(&node(own), &peers(&[(2, &node(peer))]));
    assert!(leaves((2, 1, Failed), (1, 1, Pending)) && leaves((2, 1, Failed), (1, 1, Kept)));
    assert!(!leaves((1, 1, Kept), (2, 1, Pending)) && !leaves((1, 1, Kept), (2, 1, Failed)));
    assert!(!leaves((2, 2, Failed), (1, 1, Pending)) && !leaves((1, 1, Failed), (2, 2, Pending)));
}
