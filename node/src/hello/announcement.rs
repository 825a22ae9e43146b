//! Cluster announcements, which nodes of different clusters exchange to find out whether they hold
//! the same key. `cluster::rivals` sends and evaluates them.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use rules::lost_cluster::FencingSignatures;
use rules::member::{Fingerprint, Member};
use rules::names::Address;
use rules::state::{Chains, EnrolledKey, State};
use rules::{ClusterId, NodeId};
use serde::{Deserialize, Serialize};
use tezos::message::{ConsensusMessage, SignableMessage};
use tezos::{ChainId, Kind, Level, PublicKeyHash, Signature};

use crate::config::{RTT_MAX, plus_round_trips};

/// The time within which a node hears from every node that is probing it. A probe takes three round
/// trips, and the latency between two clusters is unknown, so this assumes the worst.
pub(crate) const DISCOVERY_TIME: Duration = plus_round_trips(Duration::from_secs(2), 3, RTT_MAX);

/// The maximum number of members, and of fencing orders, in an announcement.
pub(crate) const NODES_MAX: usize = 32;

/// The maximum number of claims in an announcement.
pub(crate) const CLAIMS_MAX: usize = 2048;

/// An upper bound on the size of an attestation, in bytes.
const MESSAGE_LENGTH_MAX: usize = 300;

/// A node's description of its cluster. Anyone can send one, so only the signatures in it prove
/// anything.
#[derive(Clone, Debug, Default, Deserialize, Eq, PartialEq, Serialize)]
pub struct Announcement {
    /// The cluster ID, or `None` if the sender doesn't belong to a cluster.
    pub cluster: Option<ClusterId>,
    /// The address of the sender's peer port.
    #[serde(deserialize_with = "Address::stored")]
    pub address: Address,
    /// The members, with their current addresses.
    pub members: BTreeMap<NodeId, Member>,
    /// The voters that the sender can reach, including itself. Empty unless they form a quorum.
    pub reachable_quorum: BTreeSet<Fingerprint>,
    /// Empty unless the sender has been fenced. It then lists the sender and the members that have
    /// reported being fenced too, and the claims cover all of them.
    pub fenced_nodes: BTreeSet<Fingerprint>,
    /// The fencing orders that the sender knows, by the ID of the cluster to be fenced.
    pub orders: BTreeMap<ClusterId, FencingSignatures>,
    pub claims: Vec<Claim>,
}

/// A cluster's reported use of one key on one chain.
#[derive(Clone, Debug, Deserialize, Eq, PartialEq, Serialize)]
pub struct Claim {
    pub key: PublicKeyHash,
    /// `None` stands for every chain that has no claim of its own.
    pub chain: Option<ChainId>,
    pub enabled: bool,
    /// The lowest level that the key is allowed to sign.
    pub first_level: Level,
    /// The level of the key's highest watermark.
    pub highest_level: Option<Level>,
    /// Whether the key has yet to sign at or above its first level.
    pub is_new: bool,
    /// The key's latest signature, as proof of the claim.
    pub last_signed: Option<LastSigned>,
}

/// A signed attestation or preattestation that was returned to the baker.
#[derive(Clone, Debug, Deserialize, Eq, PartialEq, Serialize)]
pub struct LastSigned {
    pub key: PublicKeyHash,
    /// The complete message, so that the receiver can verify the signature.
    pub bytes: Vec<u8>,
    pub signature: Signature,
}

impl Announcement {
    /// Returns whether the sender reports that it has been fenced, which makes its claims final.
    pub fn is_fenced(&self) -> bool {
        !self.fenced_nodes.is_empty()
    }

    /// Returns whether the sender reports that it can reach a quorum of its own cluster.
    pub fn has_quorum(&self) -> bool {
        !self.reachable_quorum.is_empty()
    }

    /// Returns whether a received announcement is within the size limits and contains only
    /// addresses that can be connected to.
    pub(crate) fn is_valid(&self) -> bool {
        let has_valid_addresses = self
            .members
            .values()
            .map(|member| &member.address)
            .chain([&self.address])
            .all(|address| address.is_specific() && *address != Address::default());
        let counts = [
            self.members.len(),
            self.reachable_quorum.len(),
            self.fenced_nodes.len(),
            self.orders.len(),
        ];

        has_valid_addresses
            && counts.iter().all(|count| *count <= NODES_MAX)
            && self.claims.len() <= CLAIMS_MAX
    }

    /// Returns the claim for `key` on `chain`, falling back to its claim for all chains.
    pub(crate) fn claim(&self, key: PublicKeyHash, chain: Option<ChainId>) -> Option<&Claim> {
        let find = |chain| {
            self.claims
                .iter()
                .find(|claim| claim.key == key && claim.chain == chain)
        };
        find(chain).or_else(|| find(None))
    }

    /// Returns the highest watermark level that the sender reports for each key and chain.
    pub(crate) fn highest_levels(&self) -> impl Iterator<Item = (PublicKeyHash, ChainId, Level)> {
        self.claims
            .iter()
            .filter_map(|claim| Some((claim.key, claim.chain?, claim.highest_level?)))
    }

    /// Merges the report of another fenced member into this fenced node's announcement.
    ///
    /// The successor cluster closes every level that the fenced nodes may have signed, and their
    /// logs can differ in length. The merged report therefore keeps the higher level of each claim,
    /// including claims that only the other member knows.
    pub(crate) fn merge_fenced_report(&mut self, other: &Self) {
        for member in self.members.values() {
            if other.fenced_nodes.contains(&member.fingerprint) {
                self.fenced_nodes.insert(member.fingerprint);
            }
        }

        for theirs in &other.claims {
            let existing = self
                .claims
                .iter_mut()
                .find(|ours| ours.key == theirs.key && ours.chain == theirs.chain);
            if let Some(ours) = existing {
                ours.highest_level = ours.highest_level.max(theirs.highest_level);
            } else if self.claims.len() < CLAIMS_MAX {
                self.claims.push(theirs.clone());
            }
        }
    }
}

impl Claim {
    /// Returns the claims for every key in `state`, without signatures.
    pub(crate) fn all(state: &State) -> Vec<Self> {
        state
            .keys
            .iter()
            .flat_map(|(hash, key)| {
                chains(key)
                    .into_iter()
                    .filter_map(move |chain| Self::for_key(*hash, key, chain))
            })
            .take(CLAIMS_MAX)
            .collect()
    }

    /// Returns the claim for `key` on `chain`, or `None` if its policy excludes that chain.
    pub(crate) fn for_key(
        hash: PublicKeyHash,
        key: &EnrolledKey,
        chain: Option<ChainId>,
    ) -> Option<Self> {
        let first_level = match (&key.policy.chains, chain) {
            (Chains::Any { first_level }, None) => *first_level,
            (chains, chain) => chains.first_level(chain?)?,
        };
        // `granted().0` is the granted message's digest, which a merely closed level lacks.
        let has_signed = Kind::ALL
            .iter()
            .filter_map(|kind| key.watermarks.get(&(chain?, *kind)))
            .any(|watermark| {
                watermark.granted().0.is_some() && watermark.level_round.level >= first_level
            });

        Some(Self {
            key: hash,
            chain,
            enabled: !key.is_stopped(),
            first_level,
            highest_level: chain.and_then(|chain| Some(key.highest_watermark(chain)?.level)),
            is_new: !has_signed,
            last_signed: None,
        })
    }
}

/// Returns the chains for which a key has claims.
pub(crate) fn chains(key: &EnrolledKey) -> BTreeSet<Option<ChainId>> {
    match &key.policy.chains {
        Chains::Listed(listed) => listed.keys().copied().map(Some).collect(),
        Chains::Any { .. } => key
            .watermarks
            .keys()
            .map(|(chain, _)| Some(*chain))
            .chain([None])
            .collect(),
    }
}

impl LastSigned {
    /// Decodes the message. Returns `None` unless it is an attestation or a preattestation.
    pub fn message(&self) -> Option<ConsensusMessage> {
        if self.bytes.len() > MESSAGE_LENGTH_MAX {
            return None;
        }

        match SignableMessage::decode(self.key.curve(), self.bytes.clone()).ok()? {
            SignableMessage::Consensus(message) if message.kind() != Kind::Block => Some(message),
            SignableMessage::Consensus(_) | SignableMessage::Operation(_) => None,
        }
    }
}
