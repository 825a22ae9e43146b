//! Describes how well a node could serve as the leader: the keys that it can use, and its health.
//!
//! Nodes exchange their capabilities in hellos. Comparing them determines the order of candidates
//! in an election, each key's fault tolerance, and whose hardware signer ("device") is tried next
//! after a failure.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

use rules::NodeId;
use rules::health::{ChainAccess, DiskHealth, Power};
use status::NodeDiagnostics;
use tezos::PublicKeyHash;

use crate::keys::Keyring;
use crate::keys::device::{AttemptOutcome, FailedAttempt};
use crate::keys::share::HeldSharesByKey;
use crate::peers::peer_table::PeerState;

/// A node's usable keys and health.
#[derive(Clone, Debug, Default, Eq, PartialEq)]
pub struct Capabilities {
    /// Whether the node can sign with each enabled key.
    pub can_sign: BTreeMap<PublicKeyHash, bool>,
    /// Its shares of threshold keys.
    pub shares: HeldSharesByKey,
    /// The keys in its devices. If a device passes its health checks but failed to sign a consensus
    /// message, the value is that attempt.
    pub device_keys: BTreeMap<PublicKeyHash, Option<FailedAttempt>>,
    /// The failed device keys that it would try again as the leader. They count as unusable until
    /// they have signed.
    pub trial_keys: BTreeSet<PublicKeyHash>,
    /// The keys in `auto` signature mode that it holds in a deterministic keystore.
    pub deterministic_keys: BTreeSet<PublicKeyHash>,
    /// Whether it has no keystore.
    pub is_voting_only: bool,
    /// Whether it is shutting down.
    pub draining: bool,
    /// Whether its data directory is damaged, so that it won't start again.
    pub is_damaged: bool,
    pub disk: DiskHealth,
    /// Whether its disk is full or almost full, which `disk` hides if it is also slow.
    pub is_low_on_space: bool,
    pub power: Power,
    pub chain_access: ChainAccess,
    /// The voters that can reach it.
    pub reachable_from: BTreeSet<NodeId>,
}

/// A property that makes a node a better leader than another one with the same keys.
#[derive(Clone, Copy, Debug, Eq, Ord, PartialEq, PartialOrd)]
pub(super) enum Preference {
    Keystore,
    /// A leader reads its log and snapshot for a new node, and would exit if they were damaged.
    IntactData,
    FastDisk,
    DiskSpace,
    /// An unknown power supply counts as mains.
    MainsPower,
    /// This voter can reach the node.
    ReachedBy(NodeId),
}

impl Capabilities {
    /// Returns the capabilities in a peer's last hello, even if that
    /// [boot](raft_store::hello::Boot) is no longer trusted.
    pub(crate) fn from_peer(peer: &PeerState) -> Option<Self> {
        let hello = peer.hello.as_ref()?;
        let diagnostics = peer.extensions.diagnostics.as_ref();
        Some(Self {
            can_sign: hello.can_sign.clone(),
            shares: peer.extensions.shares.clone(),
            device_keys: peer.extensions.device_keys.clone(),
            trial_keys: peer.extensions.trial_keys.clone(),
            deterministic_keys: peer.extensions.deterministic_keys.clone(),
            is_voting_only: peer.extensions.is_voting_only,
            draining: hello.draining,
            is_damaged: diagnostics.is_some_and(NodeDiagnostics::has_damaged_data),
            disk: hello.disk,
            is_low_on_space: diagnostics.is_some_and(|diagnostics| diagnostics.is_low_on_space),
            power: hello.power,
            chain_access: peer.extensions.chain_access,
            // This depends on the other voters' hellos, so `View::live_voters` fills it in.
            reachable_from: BTreeSet::new(),
        })
    }

    /// Returns the capabilities of a peer's trusted boot.
    pub(super) fn from_trusted_peer(peer: &PeerState) -> Option<Self> {
        peer.trusted_hello().and_then(|_| Self::from_peer(peer))
    }

    /// Sets [`Self::device_keys`] and [`Self::trial_keys`]. A failure counts only for an enabled
    /// key.
    pub(crate) fn add_devices(&mut self, keyring: &Keyring) {
        self.device_keys = keyring.device_keys();
        for (key, failure) in &mut self.device_keys {
            if !self.can_sign.contains_key(key) {
                *failure = None;
            }
        }

        self.trial_keys = keyring
            .trial_keys()
            .filter(|key| self.can_sign.contains_key(key))
            .collect();
    }

    /// Returns whether the node can sign with `key` on its own, without other nodes' shares.
    #[must_use]
    pub fn has_full_key(&self, key: &PublicKeyHash) -> bool {
        let has_full_key = self.shares.get(key).is_none_or(|held| held.has_whole_key);
        has_full_key && self.can_sign.get(key) == Some(&true)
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
            .reachable_from
            .iter()
            .copied()
            .map(Preference::ReachedBy)
            .collect();

        if !self.is_voting_only {
            preferences.insert(Preference::Keystore);
        }
        if !self.is_damaged {
            preferences.insert(Preference::IntactData);
        }
        // A node reports a single disk state, and `Full` overrides `Slow`. A full disk therefore
        // isn't known to be fast, whereas `AlmostFull` is reported only if it isn't slow.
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

    /// Returns a sort key that puts the most capable node first. It leaves out measurements, so
    /// that all nodes arrive at the same order in an election.
    pub(super) fn rank(&self, id: NodeId) -> impl Ord + use<> {
        (self.health_rank(), id)
    }

    /// Like [`Self::rank`], but without breaking ties.
    pub(super) fn health_rank(&self) -> impl Ord + use<> {
        (
            Reverse(self.usable_keys().len()),
            self.is_voting_only,
            self.draining,
            Reverse(self.chain_rank()),
            Reverse(self.preferences().len()),
        )
    }

    /// A confirmation only answers one leader's failure, so it doesn't make a node any better.
    pub(super) fn chain_rank(&self) -> ChainAccess {
        self.chain_access.min(ChainAccess::Working)
    }

    /// Returns whether the node would be useful as the leader: it isn't shutting down, and it can
    /// sign with at least one key, unless there are none.
    #[must_use]
    pub fn is_useful_leader(&self) -> bool {
        let can_sign = self.can_sign.is_empty() || self.can_sign.values().any(|can_sign| *can_sign);
        !self.draining && can_sign
    }

    /// Returns whether the node would at least try to sign with `key` if no other node could.
    fn can_try(&self, key: &PublicKeyHash) -> bool {
        self.can_sign.get(key) == Some(&true) || matches!(self.device_keys.get(key), Some(Some(_)))
    }

    fn can_try_all_keys_of(&self, other: &Self) -> bool {
        other
            .can_sign
            .keys()
            .filter(|key| other.can_try(key))
            .all(|key| self.can_try(key))
    }

    fn last_failure(&self) -> Option<FailedAttempt> {
        self.device_keys.values().copied().max().flatten()
    }
}

/// Returns how many of `nodes` can fail before the rest are unable to sign with all of `keys`, or
/// `None` if they already are. Only the leader signs, so one node must hold all of them.
pub(super) fn joint_fault_tolerance(
    keys: &[PublicKeyHash],
    nodes: &BTreeMap<NodeId, Capabilities>,
) -> Option<usize> {
    let holds_all = |node: &&Capabilities| {
        keys.iter()
            .all(|key| node.has_full_key(key) || node.shares.contains_key(key))
    };

    let mut tolerance = nodes.values().filter(holds_all).count().checked_sub(1)?;
    for key in keys {
        tolerance = tolerance.min(key_fault_tolerance(key, nodes)?);
    }
    Some(tolerance)
}

/// Returns how many of `nodes` can fail before the rest are unable to sign with `key`, or `None` if
/// they already are.
pub(super) fn key_fault_tolerance(
    key: &PublicKeyHash,
    nodes: &BTreeMap<NodeId, Capabilities>,
) -> Option<usize> {
    let full_copies = nodes.values().filter(|node| node.has_full_key(key)).count();
    let mut tolerance = full_copies.checked_sub(1);

    // Only shares from the same split can sign together, so the best split counts.
    let shares = nodes
        .values()
        .filter_map(|node| node.shares.get(key))
        .flat_map(|held| &held.shares);
    for share in shares {
        let split_tolerance = share.fault_tolerance(|id| {
            nodes
                .get(&id)
                .and_then(|node| node.shares.get(key))
                .is_some_and(|held| held.contains_share(id, share.id))
        });
        tolerance = tolerance.max(split_tolerance);
    }
    tolerance
}

/// Returns whether a node should stop advertising the keys that its device failed to sign with,
/// because a peer's device should be tried next.
///
/// All nodes apply this rule to the same reports, so each device sees a message only once, and one
/// node always keeps its keys.
pub(super) fn should_withdraw_failed_keys(
    own: &Capabilities,
    peers: &BTreeMap<NodeId, Capabilities>,
) -> bool {
    let own_failure = own.last_failure();
    let own_message = own_failure.map(|failure| failure.message);
    // Withdrawing a key makes a leader step down, so consider only peers that could replace it.
    let alternatives = peers
        .values()
        .filter(|peer| !peer.draining && peer.can_try_all_keys_of(own));

    let mut failures = Vec::new();
    for node in alternatives.chain([own]) {
        let Some(failure) = node.last_failure() else {
            // A device that hasn't failed always goes first, so withdraw if ours has failed.
            return own_failure.is_some();
        };

        // A hung device is worth waiting for only if it is working on the same message.
        if failure.outcome != AttemptOutcome::Pending || Some(failure.message) == own_message {
            failures.push(failure);
        }
    }

    // Every device has failed. Keep the keys only if ours is the one to retry.
    next_to_retry(&failures) != own_failure
}

/// Picks the device to try when all of them have failed.
///
/// The one with the oldest failure is the most likely to have recovered. If several failed on that
/// same message, prefer one that may still deliver the signature, and otherwise the last one tried.
fn next_to_retry(failures: &[FailedAttempt]) -> Option<FailedAttempt> {
    // Attempts sort by log entry, and their outcomes from worst to best.
    let oldest = failures.iter().min()?;
    failures
        .iter()
        .filter(|failure| failure.message == oldest.message)
        .max_by_key(|failure| (failure.outcome, failure.entry))
        .copied()
}

#[cfg(test)]
mod tests;
