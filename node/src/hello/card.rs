//! What a node shows to each node that it meets outside its cluster.

use std::collections::{BTreeMap, BTreeSet};

use rules::lost_cluster::Orders;
use rules::member::{Fingerprint, Member};
use rules::names::Address;
use rules::state::{Chains, EnrolledKey, State};
use serde::{Deserialize, Serialize};
use tezos::message::{ConsensusMessage, SignableMessage};
use tezos::{ChainId, Kind, Level, PublicKeyHash, Signature};

/// The maximum number of members, and of stop orders, on a card.
pub(crate) const NODES_MAX: usize = 32;

/// The maximum number of claims on a card.
pub(crate) const CLAIMS_MAX: usize = 2048;

/// The maximum length of an attestation.
const MESSAGE_LENGTH_MAX: usize = 300;

/// What a node says of its cluster. Only the signatures on it prove anything.
#[derive(Clone, Debug, Default, Deserialize, Eq, PartialEq, Serialize)]
pub struct Card {
    /// The id of the cluster; `None` if the node is in none.
    pub cluster: Option<[u8; 16]>,
    /// `host:port` of its peer port.
    #[serde(deserialize_with = "Address::stored")]
    pub address: Address,
    /// The members, at their present addresses.
    pub members: BTreeMap<u64, Member>,
    /// The voters that it reaches, with itself. Empty unless they are a majority.
    pub majority: BTreeSet<Fingerprint>,
    /// If it has stopped permanently: itself, and the members that have told it so. The claims cover them all.
    pub stopped: BTreeSet<Fingerprint>,
    /// The stop orders that it knows, by cluster.
    pub orders: BTreeMap<[u8; 16], Orders>,
    /// Its keys.
    pub claims: Vec<Claim>,
}

/// What a cluster says of one key on one chain.
#[derive(Clone, Debug, Deserialize, Eq, PartialEq, Serialize)]
pub struct Claim {
    /// The key.
    pub key: PublicKeyHash,
    /// The chain; `None` for all chains without a separate claim.
    pub chain: Option<ChainId>,
    /// Whether the key is enabled.
    pub enabled: bool,
    /// Its first level.
    pub first: Level,
    /// The level of its highest watermark.
    pub highest: Option<Level>,
    /// Whether it has not yet signed at or above its first level.
    pub is_new: bool,
    /// Its last signature.
    pub last: Option<LastSigned>,
}

/// An attestation or preattestation that was released.
#[derive(Clone, Debug, Deserialize, Eq, PartialEq, Serialize)]
pub struct LastSigned {
    /// The key that has signed.
    pub key: PublicKeyHash,
    /// The whole message.
    pub bytes: Vec<u8>,
    /// The signature.
    pub signature: Signature,
}

impl Card {
    /// Returns whether a card from outside is within the limits, and has only real addresses.
    pub(crate) fn is_valid(&self) -> bool {
        let members = self.members.values().map(|member| &member.address);
        let mut addresses = members.chain([&self.address]);
        let counts = [
            self.members.len(),
            self.majority.len(),
            self.stopped.len(),
            self.orders.len(),
        ];
        addresses.all(|address| address.is_specific() && *address != Address::default())
            && counts.iter().all(|count| *count <= NODES_MAX)
            && self.claims.len() <= CLAIMS_MAX
    }

    /// Returns the claim that counts for a key on a chain.
    pub(crate) fn claim(&self, key: PublicKeyHash, chain: Option<ChainId>) -> Option<&Claim> {
        let on = |chain| {
            let mut claims = self.claims.iter();
            claims.find(|claim| (claim.key, claim.chain) == (key, chain))
        };
        on(chain).or_else(|| on(None))
    }

    /// Adds what a stopped member has reported to the card of a stopped node.
    pub(crate) fn add_stopped(&mut self, other: &Self) {
        let members = self.members.values().map(|member| member.fingerprint);
        let stopped = members.filter(|member| other.stopped.contains(member));
        self.stopped.extend(stopped);
        for theirs in &other.claims {
            let has_room = self.claims.len() < CLAIMS_MAX;
            let mut claims = self.claims.iter_mut();
            match claims.find(|ours| (ours.key, ours.chain) == (theirs.key, theirs.chain)) {
                Some(ours) => ours.highest = ours.highest.max(theirs.highest),
                None => self.claims.extend(has_room.then(|| theirs.clone())),
            }
        }
    }
}

impl Claim {
    /// Returns the claims of a cluster with this state, without signatures.
    pub(crate) fn all(state: &State) -> Vec<Self> {
        let claims = state.keys.iter().flat_map(|(hash, key)| {
            let chains = chains(key).into_iter();
            chains.filter_map(move |chain| Self::of(*hash, key, chain))
        });
        claims.take(CLAIMS_MAX).collect()
    }

    /// Returns the claim for a chain, if the key may sign there.
    pub(crate) fn of(
        hash: PublicKeyHash,
        key: &EnrolledKey,
        chain: Option<ChainId>,
    ) -> Option<Self> {
        let first = match (&key.policy.chains, chain) {
            (Chains::Any { first_level }, None) => *first_level,
            (chains, chain) => chains.first_level(chain?)?,
        };
        let kinds = Kind::ALL.iter();
        let mut watermarks = kinds.filter_map(|kind| key.watermarks.get(&(chain?, *kind)));
        let has_signed =
            watermarks.any(|it| it.granted().0.is_some() && it.level_round.level >= first);
        Some(Self {
            key: hash,
            chain,
            enabled: key.enabled,
            first,
            highest: chain.and_then(|chain| Some(key.highest(chain)?.level)),
            is_new: !has_signed,
            last: None,
        })
    }
}

/// Returns the chains for which a key has claims.
pub(crate) fn chains(key: &EnrolledKey) -> BTreeSet<Option<ChainId>> {
    match &key.policy.chains {
        Chains::Listed(listed) => listed.keys().copied().map(Some).collect(),
        Chains::Any { .. } => {
            let used = key.watermarks.keys().map(|(chain, _)| Some(*chain));
            used.chain([None]).collect()
        }
    }
}

impl LastSigned {
    /// Decodes the message. Returns `None` if it is no attestation or preattestation.
    pub fn message(&self) -> Option<ConsensusMessage> {
        let bytes = (self.bytes.len() <= MESSAGE_LENGTH_MAX).then(|| self.bytes.clone())?;
        match SignableMessage::decode(self.key.curve(), bytes).ok()? {
            SignableMessage::Consensus(message) if message.kind() != Kind::Block => Some(message),
            SignableMessage::Consensus(_) | SignableMessage::Operation(_) => None,
        }
    }
}
