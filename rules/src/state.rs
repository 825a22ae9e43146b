//! The replicated state: keys, their policies and their high watermarks, and the nodes.
//!
//! **Invariant:** a key or node is never removed and a high watermark never goes down. There is no
//! function for either.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};
use tezos::message::ConsensusMessage;
use tezos::{
    Ballot, ChainId, Digest, Kind, Level, LevelRound, OperationName, PublicKey, PublicKeyHash,
    Signature,
};

use crate::command::BAKERS_FORMAT;
use crate::lost_cluster::LostCluster;
use crate::member::Member;

/// The maximum number of chains that a key may be listed for or have watermarks on.
pub const CHAINS_MAX: usize = 4096;

/// The maximum number of enrolled keys.
pub const KEYS_MAX: usize = 1024;

/// The replicated state. It follows from the log alone.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct State {
    /// Every key that was ever enrolled, also disabled ones.
    pub keys: BTreeMap<PublicKeyHash, EnrolledKey>,
    /// The newest format that entries may have. 0 marks a converted state of 5d0fd31: its entries have
    /// format 1, and the earlier limit on levels applies.
    pub format: u16,
    /// Every node that was ever in the cluster, so that no id and no key is used again.
    pub nodes: BTreeMap<u64, NodeRecord>,
    /// The last backup of the watermarks.
    pub backup: Option<Backup>,
    /// The lost clusters whose keys this one has recovered, by id.
    pub lost_clusters: BTreeMap<[u8; 16], LostCluster>,
}

impl Default for State {
    fn default() -> Self {
        Self {
            keys: BTreeMap::new(),
            format: 1,
            nodes: BTreeMap::new(),
            backup: None,
            lost_clusters: BTreeMap::new(),
        }
    }
}

/// A backup of the watermarks.
#[derive(Clone, Copy, Debug, Deserialize, Eq, PartialEq, Serialize)]
pub struct Backup {
    /// When it was made, in seconds since 1970, by the leader's clock.
    pub at_s: u64,
    /// The last entry that it covers.
    pub entry: u64,
}

/// A node of the cluster.
#[derive(Clone, Debug, Deserialize, Eq, PartialEq, Serialize)]
pub struct NodeRecord {
    /// Its first address, and its key.
    pub member: Member,
    /// Whether it belongs to the cluster.
    pub status: NodeStatus,
}

/// Whether a node belongs to the cluster. This only moves forward.
#[derive(Clone, Copy, Debug, Deserialize, Eq, Ord, PartialEq, PartialOrd, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum NodeStatus {
    /// It gets a copy of the log, and will vote.
    Joining,
    /// It votes.
    Voter,
    /// It will be removed. It votes until then.
    Leaving,
    /// It was removed, and can never return.
    Removed,
}

/// The high watermarks of a key.
pub type Watermarks = BTreeMap<(ChainId, Kind), HighWatermark>;

/// What a key may sign, and for whom. The order of the fields is that in log entries.
#[derive(Clone, Debug, Deserialize, Eq, PartialEq, Serialize)]
pub struct Policy {
    /// How the baker uses the key.
    pub role: KeyRole,
    /// When a signature may be released.
    pub signatures: SignatureMode,
    /// The kinds of consensus messages that it may sign.
    pub kinds: BTreeSet<Kind>,
    /// The operations that it may sign.
    pub operations: BTreeSet<OperationName>,
    /// The ballots that it may cast.
    pub ballots: BTreeSet<Ballot>,
    /// The chains that it may sign on, each with the first level.
    pub chains: Chains,
    /// The keys that may sign requests. If there are none, requests need no signature.
    pub authorized_keys: Vec<PublicKey>,
}

/// An enrolled key.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct EnrolledKey {
    /// The public key.
    pub public_key: PublicKey,
    /// What it may sign.
    pub policy: Policy,
    /// When the chains were last set, by the leader's clock. It limits how fast levels rise.
    pub chains_at_s: u64,
    /// Whether the key may sign.
    pub enabled: bool,
    /// Rises by one with each command about this key. It is 1 after the first enrollment.
    pub generation: u64,
    /// The high watermark for each chain and kind.
    pub watermarks: Watermarks,
    /// If it has several authorized keys: a record of each one that has baked, for each chain.
    pub bakers: BTreeMap<(ChainId, PublicKeyHash), BakerRecord>,
}

/// What one of several bakers has done with a key on a chain.
#[derive(Clone, Debug, Default, Deserialize, Eq, PartialEq, Serialize)]
pub struct BakerRecord {
    /// The last level and round of each kind that it got.
    pub given: BTreeMap<Kind, LevelRound>,
    /// The last preattestation that it has asked for, and that had to wait for another baker.
    pub consent: Option<(LevelRound, Digest)>,
}

/// How the baker uses a key.
#[derive(Clone, Copy, Debug, Deserialize, Eq, Ord, PartialEq, PartialOrd, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum KeyRole {
    /// The manager key of the baker.
    Baker,
    /// A consensus key: signs blocks and attestations for a baker.
    Consensus,
    /// A BLS companion key: signs only attestations with DAL content.
    Companion,
}

/// When a signature may be released.
#[derive(Clone, Copy, Debug, Deserialize, Eq, Ord, PartialEq, PartialOrd, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum SignatureMode {
    /// As soon as the grant is committed. Only for keys for which every node produces the same
    /// signature.
    #[serde(alias = "after_commit", alias = "after-commit")]
    Deterministic,
    /// Once the signature itself is committed. The first one wins.
    #[serde(alias = "after_record", alias = "after-record")]
    Recorded,
    /// The leader chooses one of the other modes for each level and round. Since format 4.
    Auto,
}

/// The chains that a key may sign on, each with the first level that it may sign.
#[derive(Clone, Debug, Deserialize, Eq, PartialEq, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum Chains {
    /// These chains, at most [`CHAINS_MAX`]. An operator must set first levels above zero.
    Listed(BTreeMap<ChainId, Level>),
    /// Any chain. For development; the key may have watermarks on at most [`CHAINS_MAX`] chains.
    Any {
        /// The first level on every chain. The alias is in backups of 5d0fd31.
        #[serde(alias = "floor")]
        first_level: Level,
    },
}

/// The high watermark of one key, chain and kind.
#[derive(Clone, Debug, Deserialize, Eq, PartialEq, Serialize)]
pub struct HighWatermark {
    /// The highest level and round that was granted or closed.
    pub level_round: LevelRound,
    /// What may be signed at exactly this level and round.
    pub state: WatermarkState,
    /// The time that the levels up to this one have used up, in seconds. It limits how fast levels
    /// rise, and is compared with the leader's clock.
    pub raised_at_s: u64,
}

/// What may be signed at the level and round of a high watermark.
#[derive(Clone, Debug, Deserialize, Eq, PartialEq, Serialize)]
pub enum WatermarkState {
    /// Nothing: another signer may have signed there.
    Closed,
    /// One message.
    Granted {
        /// The digest of the whole message.
        digest: Digest,
        /// The recorded signature, if there is one.
        signature: Option<Signature>,
    },
    /// One message of an [automatic](SignatureMode::Auto) key, whose signature is released without
    /// a record. Such a key's `Granted` messages are always recorded. Since format 4.
    GrantedDeterministic {
        /// The digest of the whole message.
        digest: Digest,
    },
}

impl State {
    /// Returns whether the entries for a key must name their baker.
    #[must_use]
    pub fn tells_bakers_apart(&self, key: &PublicKeyHash) -> bool {
        self.format >= BAKERS_FORMAT
            && self
                .keys
                .get(key)
                .is_some_and(|key| key.policy.clients().len() > 1)
    }
}

impl Policy {
    /// Returns the hashes of the authorized keys. The list may have one of them twice.
    pub fn clients(&self) -> BTreeSet<PublicKeyHash> {
        self.authorized_keys.iter().map(PublicKey::hash).collect()
    }

    /// Returns the hash of the authorized key, if there is exactly one.
    pub fn only_client(&self) -> Option<PublicKeyHash> {
        let mut clients = self.clients();
        clients.pop_first().filter(|_| clients.is_empty())
    }
}

impl Chains {
    /// Returns the first level on `chain`, if the key may sign there.
    #[must_use]
    pub fn first_level(&self, chain: ChainId) -> Option<Level> {
        match self {
            Self::Listed(first_levels) => first_levels.get(&chain).copied(),
            Self::Any { first_level } => Some(*first_level),
        }
    }

    /// Returns a listed chain whose first level is zero. Keys of earlier versions may have one.
    pub fn without_first_level(&self) -> Option<ChainId> {
        match self {
            Self::Listed(first_levels) => first_levels
                .iter()
                .find_map(|(chain, level)| (*level == Level::ZERO).then_some(*chain)),
            Self::Any { .. } => None,
        }
    }
}

impl NodeStatus {
    /// Returns whether the node belongs to the cluster once all changes are complete.
    #[must_use]
    pub const fn stays(self) -> bool {
        matches!(self, Self::Joining | Self::Voter)
    }
}

impl EnrolledKey {
    /// Creates a key that is disabled and has signed nothing.
    pub const fn new(public_key: PublicKey, policy: Policy, at_s: u64) -> Self {
        Self {
            public_key,
            policy,
            chains_at_s: at_s,
            enabled: false,
            generation: 0,
            watermarks: BTreeMap::new(),
            bakers: BTreeMap::new(),
        }
    }

    /// Returns the records of its bakers on `chain`.
    pub fn bakers_on(&self, chain: ChainId) -> impl Iterator<Item = (PublicKeyHash, &BakerRecord)> {
        self.bakers
            .iter()
            .filter(move |((on, _), _)| *on == chain)
            .map(|((_, baker), record)| (*baker, record))
    }

    /// Returns the highest watermark of all kinds on `chain`.
    #[must_use]
    pub fn highest(&self, chain: ChainId) -> Option<LevelRound> {
        Kind::ALL
            .iter()
            .filter_map(|kind| self.watermarks.get(&(chain, *kind)))
            .map(|watermark| watermark.level_round)
            .max()
    }

    /// Returns whether this cluster, or a signer whose levels it has closed, may have signed a message.
    #[must_use]
    pub fn may_have_signed(&self, message: &ConsensusMessage) -> bool {
        let watermark = self.watermarks.get(&(message.chain(), message.kind()));
        watermark.is_some_and(|watermark| {
            let (granted, _) = watermark.granted();
            let is_same = granted.is_none_or(|digest| digest == message.digest());
            message.level_round() < watermark.level_round
                || message.level_round() == watermark.level_round && is_same
        })
    }
}

impl HighWatermark {
    /// Returns the digest of the granted message, unless the level and round is closed, and its
    /// recorded signature.
    pub const fn granted(&self) -> (Option<Digest>, Option<&Signature>) {
        match &self.state {
            WatermarkState::Closed => (None, None),
            WatermarkState::GrantedDeterministic { digest } => (Some(*digest), None),
            WatermarkState::Granted { digest, signature } => (Some(*digest), signature.as_ref()),
        }
    }

    /// Returns the recorded signature, if the watermark is for exactly this message.
    #[must_use]
    pub fn signature_for(&self, level_round: LevelRound, digest: Digest) -> Option<&Signature> {
        let (granted, signature) = self.granted();
        signature.filter(|_| (self.level_round, granted) == (level_round, Some(digest)))
    }
}
