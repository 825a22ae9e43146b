//! What a node can do, and whose device is tried next after a failure.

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
    /// The failed device keys that it would try again as the leader. They count as unusable until they have signed.
    pub trial_keys: BTreeSet<PublicKeyHash>,
    /// The automatic keys that it holds in a deterministic keystore.
    pub deterministic_keys: BTreeSet<PublicKeyHash>,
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

/// A property that makes a node a better leader than another one with the same keys.
#[derive(Clone, Copy, Debug, Eq, Ord, PartialEq, PartialOrd)]
pub(super) enum Preference {
    Keystore,
    FastDisk,
    DiskSpace,
    /// An unknown power supply counts as mains.
    MainsPower,
    /// This voter can reach the node.
    ReachedBy(u64),
}

impl Capabilities {
    /// Returns the capabilities in a peer's last hello, even if that boot is no longer trusted.
    pub(crate) fn of(peer: &PeerState) -> Option<Self> {
        let hello = peer.hello.as_ref()?;
        Some(Self {
            can_sign: hello.can_sign.clone(),
            shares: peer.extensions.shares.clone(),
            device_keys: peer.extensions.device_keys.clone(),
            trial_keys: peer.extensions.trial_keys.clone(),
            deterministic_keys: peer.extensions.deterministic_keys.clone(),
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

    /// Sets [`Self::device_keys`] and [`Self::trial_keys`]. A failure counts only for an enabled key.
    pub(crate) fn add_devices(&mut self, keyring: &Keyring) {
        let keys = keyring.device_keys().into_iter();
        self.device_keys = keys
            .map(|(key, failure)| (key, failure.filter(|_| self.can_sign.contains_key(&key))))
            .collect();
        self.trial_keys = keyring
            .trial_keys()
            .filter(|key| self.can_sign.contains_key(key))
            .collect();
    }

    /// Returns whether the node can sign with a key alone.
    #[must_use]
    pub fn has_whole_key(&self, key: &PublicKeyHash) -> bool {
        let is_whole = self.shares.get(key).is_none_or(|it| it.has_whole_key);
        is_whole && self.can_sign.get(key) == Some(&true)
    }

    pub(super) fn usable_keys(&self) -> BTreeSet<PublicKeyHash> {
        self.can_sign
            .iter()
            .filter(|(_, can_sign)| **can_sign)
            .map(|(key, _)| *key)
            .collect()
    }

    /// Returns the keys that this node would try to sign with as the leader.
    pub(crate) fn keys_as_leader(&self) -> BTreeSet<PublicKeyHash> {
        self.usable_keys()
            .union(&self.trial_keys)
            .copied()
            .collect()
    }

    pub(super) fn preferences(&self) -> BTreeSet<Preference> {
        let mut preferences: BTreeSet<_> = self
            .reached_by
            .iter()
            .copied()
            .map(Preference::ReachedBy)
            .collect();
        if !self.votes_only {
            preferences.insert(Preference::Keystore);
        }
        if matches!(self.disk, DiskHealth::Healthy | DiskHealth::AlmostFull) {
            preferences.insert(Preference::FastDisk);
        }
        if self.disk != DiskHealth::Full {
            preferences.insert(Preference::DiskSpace);
        }
        if matches!(self.power, Power::Mains | Power::Unknown) {
            preferences.insert(Preference::MainsPower);
        }
        preferences
    }

    /// Returns a sort key that puts the most capable node first. It leaves out measurements, so that all nodes arrive
    /// at the same order in an election.
    pub(super) fn rank(&self, id: u64) -> impl Ord + use<> {
        (
            Reverse(self.usable_keys().len()),
            self.votes_only,
            self.draining,
            Reverse(self.preferences().len()),
            id,
        )
    }

    /// Returns whether this node is of use as a leader: it is not shutting down, and can sign with
    /// some key, if any is enrolled.
    #[must_use]
    pub fn may_lead(&self) -> bool {
        let can_sign = self.can_sign.is_empty() || self.can_sign.values().any(|can_sign| *can_sign);
        !self.draining && can_sign
    }

    /// Returns whether it could take over from a leader that lacks a key.
    pub(super) fn can_take_over(&self) -> bool {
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
/// work again. Of several that have failed the same message, it is one that may yet sign it, or else the last. So each
/// device gets a message once, and one node always keeps its keys.
pub(super) fn leaves_failed_keys(own: &Capabilities, peers: &BTreeMap<u64, Capabilities>) -> bool {
    let has_all = |peer: &Capabilities| {
        own.can_sign
            .keys()
            .all(|key| peer.can_try(key) || !own.can_try(key))
    };
    let able = peers
        .values()
        .filter(|peer| peer.can_take_over() && has_all(peer));
    // A device that hangs is worth waiting for only if it has the very message.
    let message = own.last_failure().map(|it| it.message);
    let counts = |failure: &Option<Attempt>| {
        failure.is_none_or(|it| it.answer != Answer::Pending || Some(it.message) == message)
    };
    let failures = able
        .chain([own])
        .map(Capabilities::last_failure)
        .filter(counts);
    let oldest = failures.clone().min().flatten();
    let next = oldest.and_then(|oldest| {
        failures
            .flatten()
            .filter(|it| it.message == oldest.message)
            .max_by_key(|it| (it.answer, it.entry))
    });
    next != own.last_failure()
}

#[cfg(test)]
mod tests;
