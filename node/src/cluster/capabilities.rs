//! Decides which node should lead, by what each node can do.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

use raft_store::codec;
use raft_store::hello::Hello;
use rules::member::{DiskHealth, Power};
use tezos::PublicKeyHash;

use crate::keys::share::Holdings;

/// The tag of [`Capabilities::shares`] in a hello.
pub(super) const SHARES_TAG: u8 = 3;

/// What a node can do now.
#[derive(Clone, Debug, Default, Eq, PartialEq)]
pub struct Capabilities {
    /// Whether it can sign with each enrolled key.
    pub can_sign: BTreeMap<PublicKeyHash, bool>,
    /// The shares that it may use for these keys.
    pub shares: Holdings,
    /// Whether it is shutting down.
    pub draining: bool,
    /// The state of its disk.
    pub disk: DiskHealth,
    /// Its power supply.
    pub power: Power,
    /// The voters that can reach it.
    pub reached_by: BTreeSet<u64>,
}

/// One reason to prefer a node as leader.
#[derive(Clone, Copy, Debug, Eq, Ord, PartialEq, PartialOrd)]
pub enum LeaderCriterion {
    /// It can sign with this key.
    Key(PublicKeyHash),
    /// Its disk is neither slow nor full.
    Disk,
    /// It does not run on a battery. An unknown power supply counts as mains.
    Power,
    /// It is not shutting down.
    Staying,
    /// This voter can reach it.
    ReachedBy(u64),
}

impl Capabilities {
    /// Returns the capabilities in a hello.
    pub fn of(hello: &Hello) -> Self {
        Self {
            can_sign: hello.can_sign.clone(),
            shares: Self::shares_in(hello),
            draining: hello.draining,
            disk: hello.disk,
            power: hello.power,
            reached_by: BTreeSet::new(),
        }
    }

    pub(crate) fn shares_in(hello: &Hello) -> Holdings {
        let shares = hello.more.get(&SHARES_TAG);
        shares.and_then(|bytes| codec::decode(bytes).ok()).unwrap_or_default()
    }

    /// Returns whether the node can sign with a key alone.
    #[must_use]
    pub fn has_whole_key(&self, key: &PublicKeyHash) -> bool {
        let is_whole = self.shares.get(key).is_none_or(|it| it.has_whole_key);
        is_whole && self.can_sign.get(key) == Some(&true)
    }

    /// Returns the criteria that this node meets.
    pub fn criteria(&self) -> BTreeSet<LeaderCriterion> {
        let keys = self.can_sign.iter().filter(|(_, can_sign)| **can_sign);
        let mut criteria: BTreeSet<_> = keys.map(|(key, _)| LeaderCriterion::Key(*key)).collect();
        if matches!(self.disk, DiskHealth::Healthy | DiskHealth::AlmostFull) {
            criteria.insert(LeaderCriterion::Disk);
        }
        if matches!(self.power, Power::Mains | Power::Unknown) {
            criteria.insert(LeaderCriterion::Power);
        }
        if !self.draining {
            criteria.insert(LeaderCriterion::Staying);
        }
        let reached_by = self.reached_by.iter();
        criteria.extend(reached_by.map(|voter| LeaderCriterion::ReachedBy(*voter)));
        criteria
    }

    /// Returns whether this node is of use as a leader: it is not shutting down, and can sign with
    /// some key, if any is enrolled.
    #[must_use]
    pub fn may_lead(&self) -> bool {
        let can_sign = self.can_sign.is_empty() || self.can_sign.values().any(|can_sign| *can_sign);
        !self.draining && can_sign
    }
}

/// Returns the peer to which a leader transfers leadership automatically, if there is one: it meets
/// every criterion that the leader meets, and more. A transfer for less would only move the
/// failure. Of several peers, it is the one that meets most, then the one with the lowest id.
///
/// A key counts only if this node knows it as enrolled. Nodes learn at slightly different times
/// that a key was enrolled or disabled, and that difference is no capability.
#[must_use]
pub fn better_leader(own: &Capabilities, peers: &BTreeMap<u64, Capabilities>) -> Option<u64> {
    let counts = |criterion: &LeaderCriterion| match criterion {
        LeaderCriterion::Key(key) => own.can_sign.contains_key(key),
        LeaderCriterion::Disk | LeaderCriterion::Power | LeaderCriterion::Staying | LeaderCriterion::ReachedBy(_) => {
            true
        }
    };
    let own = own.criteria();
    let peers = peers.iter().map(|(id, peer)| {
        let criteria: BTreeSet<_> = peer.criteria().into_iter().filter(counts).collect();
        (*id, criteria)
    });
    best(peers.filter(|(_, criteria)| criteria.is_superset(&own) && *criteria != own))
}

/// Returns the peer to which a leader transfers leadership on request: the one that meets most
/// criteria.
#[must_use]
pub fn transfer_target(peers: &BTreeMap<u64, Capabilities>) -> Option<u64> {
    let peers = peers.iter().map(|(id, peer)| (*id, peer.criteria()));
    best(peers.filter(|(_, criteria)| criteria.contains(&LeaderCriterion::Staying)))
}

/// Orders nodes by how much each can do, then by id. The first one should lead.
pub(super) fn rank(id: u64, criteria: &BTreeSet<LeaderCriterion>) -> (Reverse<usize>, u64) {
    (Reverse(criteria.len()), id)
}

fn best(peers: impl Iterator<Item = (u64, BTreeSet<LeaderCriterion>)>) -> Option<u64> {
    let ranked = peers.map(|(id, criteria)| rank(id, &criteria));
    ranked.min().map(|(_, id)| id)
}

#[cfg(test)]
mod tests {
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
            table.receive_hello(Peer { id, key }, [0; 16], &numbered, None);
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
}
