//! What is known about the keys apart from the replicated state.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};
use tezos::{ChainId, Kind, Level, LevelRound, PublicKeyHash};

use super::stop::{Sighting, Stop, StopRecord, StopRecords};
use crate::state::EnrolledKey;

/// The facts against which a change is reviewed.
#[derive(Clone, Debug, Default)]
pub struct Evidence {
    /// What the octez-nodes report.
    pub chains: ChainViews,
    /// Why keys were disabled, and what the chain monitor has found.
    pub stops: StopRecords,
    /// The keys that another cluster with a quorum claims to have enabled.
    pub claimed_elsewhere: BTreeSet<PublicKeyHash>,
    /// The chain that the chain monitor watches, if it has a working `octez_node`.
    pub monitored_chain: Option<ChainId>,
}

/// A view of each chain for which there is an octez-node, whether or not that node is working.
pub type ChainViews = BTreeMap<ChainId, ChainView>;

/// What an octez-node reports about its chain.
#[derive(Clone, Debug, Default, Deserialize, Serialize)]
pub struct ChainView {
    /// How far the chain has advanced.
    pub head: Head,
    /// Whether the [last blocks](super::RECENT_LEVELS) below a current head were searched.
    pub has_recent_blocks: bool,
    /// Each key's last attestation in the blocks that were searched. It may be this cluster's own.
    pub attested: BTreeMap<PublicKeyHash, LevelRound>,
    /// For each key in a [handover](super::handover), the last level that its other signer is known
    /// to have attested.
    pub handed_over: BTreeMap<PublicKeyHash, Level>,
}

/// The head of a chain. A more reliable or more recent one compares as greater.
#[derive(Clone, Copy, Debug, Default, Deserialize, Eq, Ord, PartialEq, PartialOrd, Serialize)]
pub enum Head {
    /// The octez-node is unreachable, on another chain or not synced.
    #[default]
    Unknown,
    /// The octez-node says that it's synced, but the local clock disagrees. That is good enough to
    /// refuse a command, but not to choose a first level.
    Unconfirmed(Level),
    /// The octez-node is synced, and the head's timestamp is recent.
    Current(Level),
}

impl Evidence {
    /// Returns why `key` is disabled, or `None` if it's enabled.
    pub(super) fn stop(&self, key: &EnrolledKey) -> Option<Stop> {
        match self.stops.get(&key.public_key.hash()) {
            Some(record) => record.stop(key),
            None => StopRecord::default().stop(key),
        }
    }

    /// Returns whether the chain monitor's alarm for `key` has yet to be cleared.
    #[must_use]
    pub fn has_alarm(&self, key: PublicKeyHash) -> bool {
        self.stops.get(&key).is_some_and(StopRecord::has_alarm)
    }

    /// Returns the other signer's messages for which the chain monitor has stopped `key`.
    ///
    /// **Invariant:** these come from a side file, so they can cause a refusal, but never choose a
    /// level that goes into the log.
    pub fn detected(&self, key: PublicKeyHash) -> impl Iterator<Item = (ChainId, Sighting)> {
        let record = self.stops.get(&key);
        record.into_iter().flat_map(StopRecord::signed_elsewhere)
    }

    /// Returns the last level on each chain that another signer has attested before a handover.
    pub(super) fn handed_over(&self, key: PublicKeyHash) -> impl Iterator<Item = (ChainId, Level)> {
        self.chains
            .iter()
            .filter_map(move |(chain, view)| Some((*chain, *view.handed_over.get(&key)?)))
    }

    /// Returns the last attestation by `key` that each chain shows.
    pub(super) fn attested(&self, key: PublicKeyHash) -> impl Iterator<Item = (ChainId, Sighting)> {
        self.chains.iter().filter_map(move |(chain, view)| {
            let sighting = Sighting {
                position: *view.attested.get(&key)?,
                kind: Kind::Attestation,
            };
            Some((*chain, sighting))
        })
    }
}

impl ChainView {
    /// Combines the reports of two octez-nodes on the same chain, either of which may be lagging.
    pub fn merge(&mut self, other: Self) {
        self.head = self.head.max(other.head);
        self.has_recent_blocks |= other.has_recent_blocks;
        for (key, position) in other.attested {
            let latest = self.attested.entry(key).or_insert(position);
            *latest = position.max(*latest);
        }
        for (key, level) in other.handed_over {
            let latest = self.handed_over.entry(key).or_insert(level);
            *latest = level.max(*latest);
        }
    }
}

impl Head {
    /// Returns the reported level, whether or not the local clock confirms it.
    #[must_use]
    pub const fn level(self) -> Option<Level> {
        match self {
            Self::Unknown => None,
            Self::Unconfirmed(level) | Self::Current(level) => Some(level),
        }
    }
}
