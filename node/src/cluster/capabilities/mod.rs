//! Decides which node should lead, by what each node can do.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

use rules::member::{DiskHealth, Power};
use tezos::PublicKeyHash;

use crate::keys::Keyring;
use crate::keys::device::{Answer, Attempt};
use crate::keys::share::Holdings;
use crate::peers::peer_table::PeerState;

/// What a node can do now.
#[derive(Clone, Debug, Default, Eq, PartialEq)]
pub struct Capabilities {
    /// Whether it can sign with each enrolled key.
    pub can_sign: BTreeMap<PublicKeyHash, bool>,
    /// The shares that it may use for these keys.
    pub shares: Holdings,
    /// Its keys in devices. One that passes its checks, but has failed a consensus message, has that message.
    pub device_keys: BTreeMap<PublicKeyHash, Option<Attempt>>,
    /// Whether it has no keystore.
    pub votes_only: bool,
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
    /// It has a keystore.
    Keystore,
    /// Its disk is neither slow nor full.
    Disk,
    /// It does not run on a battery. An unknown power supply counts as mains.
    Power,
    /// It is not shutting down.
    Staying,
    /// This voter can reach it.
    ReachedBy(u64),
}

impl LeaderCriterion {
    /// Returns whether requests fail without it. The others only make them slower, or a failure more likely.
    const fn is_needed(&self) -> bool {
        matches!(self, Self::Key(_) | Self::Keystore)
    }
}

impl Capabilities {
    /// Returns the capabilities in a peer's last hello, even if that boot is no longer trusted.
    pub(crate) fn of(peer: &PeerState) -> Option<Self> {
        let hello = peer.hello.as_ref()?;
        Some(Self {
            can_sign: hello.can_sign.clone(),
            shares: peer.extensions.shares.clone(),
            device_keys: peer.extensions.device_keys.clone(),
            votes_only: peer.extensions.votes_only,
            draining: hello.draining,
            disk: hello.disk,
            power: hello.power,
            reached_by: BTreeSet::new(),
        })
    }

    /// Returns the capabilities of a peer's trusted boot.
    pub(super) fn of_trusted(peer: &PeerState) -> Option<Self> {
        peer.trusted_hello().and_then(|_| Self::of(peer))
    }

    /// Sets [`Self::device_keys`]. A failure counts only for an enabled key.
    pub(crate) fn add_devices(&mut self, keyring: &Keyring) {
        let keys = keyring.device_keys().into_iter();
        self.device_keys =
            keys.map(|(key, failure)| (key, failure.filter(|_| self.can_sign.contains_key(&key)))).collect();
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
        criteria.extend((!self.votes_only).then_some(LeaderCriterion::Keystore));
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

    /// Returns whether it could take over from a leader that lacks a key.
    fn can_take_over(&self) -> bool {
        !self.draining && self.disk != DiskHealth::Full
    }

    /// Returns whether it would ask its keystore for a key, if no other node could sign.
    fn can_try(&self, key: &PublicKeyHash) -> bool {
        self.can_sign.get(key) == Some(&true) || matches!(self.device_keys.get(key), Some(Some(_)))
    }

    fn last_failure(&self) -> Option<Attempt> {
        self.device_keys.values().copied().max().flatten()
    }
}

/// Returns whether a node gives up the keys that its device has failed, because a peer should try first.
///
/// That is a peer without a failure. If all have one, it is the node whose failure is the oldest, because its device may
/// work again. Of several that have failed the same message, it is one that was only late, or else the last. So each
/// device gets a message once, and one node always keeps its keys.
pub(super) fn leaves_failed_keys(own: &Capabilities, peers: &BTreeMap<u64, Capabilities>) -> bool {
    let has_all = |peer: &Capabilities| own.can_sign.keys().all(|key| peer.can_try(key) || !own.can_try(key));
    let able = peers.values().filter(|peer| peer.can_take_over() && has_all(peer));
    // A device that hangs is worth waiting for only if it has the very message.
    let message = own.last_failure().map(|it| it.message);
    let counts = |failure: &Option<Attempt>| {
        failure.is_none_or(|it| it.answer != Answer::Pending || Some(it.message) == message)
    };
    let failures = able.chain([own]).map(Capabilities::last_failure).filter(counts);
    let oldest = failures.clone().min().flatten();
    let next = oldest.and_then(|oldest| {
        failures.flatten().filter(|it| it.message == oldest.message).max_by_key(|it| (it.answer, it.entry))
    });
    next != own.last_failure()
}

/// Returns the peer to which a leader transfers leadership automatically, if there is one: it meets
/// every criterion that the leader meets, and more. A transfer for less would only move the
/// failure. But a key is worth a battery or a slow disk. Of several peers, it is the one that meets most, then the one with the lowest id.
///
/// A key counts only if this node knows it as enrolled. Nodes learn at slightly different times
/// that a key was enrolled or disabled, and that difference is no capability.
#[must_use]
pub fn better_leader(own: &Capabilities, peers: &BTreeMap<u64, Capabilities>) -> Option<u64> {
    let counts = |it: &LeaderCriterion| !matches!(it, LeaderCriterion::Key(key) if !own.can_sign.contains_key(key));
    let is_more = |its: &BTreeSet<_>, own: &BTreeSet<_>| its.is_superset(own) && its != own;
    let needed = |all: &BTreeSet<_>| all.iter().copied().filter(LeaderCriterion::is_needed).collect();
    let own = own.criteria();
    best(peers.iter().filter_map(|(id, peer)| {
        let its: BTreeSet<_> = peer.criteria().into_iter().filter(counts).collect();
        (is_more(&its, &own) || peer.can_take_over() && is_more(&needed(&its), &needed(&own))).then_some((*id, its))
    }))
}

/// Returns the peer to which a leader transfers leadership on request: the one that meets most
/// criteria.
#[must_use]
pub fn transfer_target(peers: &BTreeMap<u64, Capabilities>) -> Option<u64> {
    let peers = peers.iter().map(|(id, peer)| (*id, peer.criteria()));
    best(peers.filter(|(_, criteria)| criteria.contains(&LeaderCriterion::Staying)))
}

/// Returns the peer with the next id that can do as much as the leader. Only a signature shows that its device works.
pub(super) fn next_in_turn(me: u64, own: &Capabilities, peers: &BTreeMap<u64, Capabilities>) -> Option<u64> {
    let is_able = |peer: &Capabilities| peer.may_lead() && peer.criteria().is_superset(&own.criteria());
    peers.range(me..).chain(peers).find(|(_, peer)| is_able(peer)).map(|(id, _)| *id)
}

/// Orders nodes by their keys, then by how much else each can do, then by id. The first one should lead.
pub(super) fn rank(id: u64, criteria: &BTreeSet<LeaderCriterion>) -> (Reverse<[usize; 2]>, u64) {
    (Reverse([criteria.iter().filter(|it| it.is_needed()).count(), criteria.len()]), id)
}

fn best(peers: impl Iterator<Item = (u64, BTreeSet<LeaderCriterion>)>) -> Option<u64> {
    let ranked = peers.map(|(id, criteria)| rank(id, &criteria));
    ranked.min().map(|(_, id)| id)
}

#[cfg(test)]
mod tests;
