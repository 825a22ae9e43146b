//! The replicated state: the enrolled keys with their policies and high watermarks, and the
//! cluster's nodes.
//!
//! The timestamps on keys and watermarks serve the *rate limit*, which bounds how fast a key's
//! level can rise. Without it, one request for a far-future level would block the key until the
//! chain got there. See `check_rate` in `apply/limits.rs`.
//!
//! The serializable types here are stored with bincode, so their fields and variants must keep
//! their order.
//!
//! **Invariant:** keys and nodes are never removed, and a high watermark never decreases.

use std::cmp::Ordering;
use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};
use tezos::message::ConsensusMessage;
use tezos::{
    Ballot, ChainId, Curve, Digest, Kind, Level, LevelRound, OperationName, PublicKey,
    PublicKeyHash, Signature,
};

use crate::format::{INITIAL_FORMAT, REDUNDANT_BAKERS_FORMAT};
use crate::lost_cluster::LostCluster;
use crate::member::Member;
use crate::{ClusterId, NodeId};

/// The maximum number of chains in one key's policy and watermarks combined.
pub const CHAINS_MAX: usize = 4096;

/// The maximum number of enrolled keys.
pub const KEYS_MAX: usize = 1024;

/// The state that every node derives by applying the committed log.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct State {
    /// Every key that has ever been enrolled, including disabled keys.
    pub keys: BTreeMap<PublicKeyHash, EnrolledKey>,
    /// The active [log format](crate::command::WRITTEN_FORMAT). Entries in newer formats are refused.
    ///
    /// Format 0 marks a state converted from pre-release build 5d0fd31. It accepts format 1
    /// entries, but applies that build's rate limit.
    pub format: u16,
    /// Every node that has ever been a member, so that no ID or TLS key can be reused.
    pub nodes: BTreeMap<NodeId, NodeRecord>,
    /// The last backup of the watermarks.
    pub backup: Option<Backup>,
    /// The clusters that this one has replaced in a recovery, by cluster ID.
    pub lost_clusters: BTreeMap<ClusterId, LostCluster>,
}

impl Default for State {
    fn default() -> Self {
        Self {
            keys: BTreeMap::new(),
            format: INITIAL_FORMAT,
            nodes: BTreeMap::new(),
            backup: None,
            lost_clusters: BTreeMap::new(),
        }
    }
}

/// A record that the watermarks were backed up.
#[derive(Clone, Copy, Debug, Deserialize, Eq, PartialEq, Serialize)]
pub struct Backup {
    /// When the backup was made, in Unix seconds on the leader's clock.
    pub at_s: u64,
    /// The index of the last log entry that the backup includes.
    pub entry: u64,
}

/// A current or former member of the cluster.
#[derive(Clone, Debug, Deserialize, Eq, PartialEq, Serialize)]
pub struct NodeRecord {
    /// The node's fingerprint, and the address that it joined with.
    pub member: Member,
    /// Whether the node is joining, voting or on its way out.
    pub status: NodeStatus,
}

/// The stages of a node's membership, in order. A node never returns to an earlier stage.
#[derive(Clone, Copy, Debug, Deserialize, Eq, Ord, PartialEq, PartialOrd, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum NodeStatus {
    /// The node is catching up with the log before it becomes a voter.
    Joining,
    /// The node counts toward the quorum.
    Voter,
    /// The node is due to be removed. If it's a voter, it keeps voting until then.
    Leaving,
    /// The node has been removed and can never rejoin.
    Removed,
}

/// A key's high watermarks, one per chain and message kind.
pub type Watermarks = BTreeMap<(ChainId, Kind), HighWatermark>;

/// A key's signing policy: which messages it can sign, and for which clients.
#[derive(Clone, Debug, Deserialize, Eq, PartialEq, Serialize)]
pub struct Policy {
    /// How the baker uses the key.
    pub role: KeyRole,
    /// Whether a signature must be committed before it's returned.
    pub signatures: SignatureMode,
    /// The allowed kinds of consensus messages.
    pub kinds: BTreeSet<Kind>,
    /// The allowed generic operations.
    pub operations: BTreeSet<OperationName>,
    /// The votes that a ballot operation can cast.
    pub ballots: BTreeSet<Ballot>,
    /// The allowed chains, with their first levels.
    pub chains: Chains,
    /// The client keys that can authenticate a request. If empty, no authentication is required.
    pub authorized_keys: Vec<PublicKey>,
}

/// Everything that the cluster replicates about a key. The secret stays in the nodes' keystores.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct EnrolledKey {
    /// The public key that verifies this key's signatures.
    pub public_key: PublicKey,
    /// What the key can sign, and for whom.
    pub policy: Policy,
    /// When the policy's chains last changed, in Unix seconds on the leader's clock. The rate limit
    /// treats this as the time at which the key reached its first levels.
    pub chains_at_s: u64,
    /// Whether the key can sign. A disabled key keeps its watermarks.
    pub enabled: bool,
    /// The number of commands applied to this key, which is used to detect stale commands.
    pub generation: u64,
    /// The high watermark for each chain and kind.
    pub watermarks: Watermarks,
    /// The records of redundant bakers, by chain and authorized key. Empty unless the policy has
    /// several authorized keys.
    pub bakers: BTreeMap<(ChainId, PublicKeyHash), BakerRecord>,
}

/// What one redundant baker has received and requested, which tells whether it might be locked.
#[derive(Clone, Debug, Default, Deserialize, Eq, PartialEq, Serialize)]
pub struct BakerRecord {
    /// The latest level and round granted to this baker, for each message kind.
    pub received: BTreeMap<Kind, LevelRound>,
    /// This baker's latest preattestation that was held back to wait for another baker.
    pub consent: Option<(LevelRound, Digest)>,
}

/// How the baker uses a key.
#[derive(Clone, Copy, Debug, Deserialize, Eq, Ord, PartialEq, PartialOrd, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum KeyRole {
    /// The baker's manager key.
    Baker,
    /// A consensus key: signs blocks and attestations for a baker.
    Consensus,
    /// A BLS companion key: signs only attestations with DAL content.
    Companion,
}

impl KeyRole {
    /// Returns the name that options and `keys.toml` use.
    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            Self::Baker => "baker",
            Self::Consensus => "consensus",
            Self::Companion => "companion",
        }
    }
}

/// How the cluster ensures that it releases only one signature for a message.
#[derive(Clone, Copy, Debug, Deserialize, Eq, Ord, PartialEq, PartialOrd, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum SignatureMode {
    /// The signature is released without a second commit. This is safe only if every node's
    /// keystore produces the same signature.
    #[serde(alias = "after_commit", alias = "after-commit")]
    Deterministic,
    /// The first signature is committed before it's released, and every node returns that one.
    #[serde(alias = "after_record", alias = "after-record")]
    Recorded,
    /// The leader chooses one of the other modes for each level and round. Since format 4.
    Auto,
}

/// The chains on which a key can sign, each with its *first level*: the lowest level allowed there.
#[derive(Clone, Debug, Deserialize, Eq, PartialEq, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum Chains {
    /// Only the listed chains, up to [`CHAINS_MAX`]. Early versions allowed a first level of zero,
    /// which gives the rate limit no baseline. Such a key can sign on that chain only if it already
    /// has a watermark there.
    Listed(BTreeMap<ChainId, Level>),
    /// Any chain, until the key has watermarks on [`CHAINS_MAX`] of them. Meant for development.
    Any {
        /// The first level on every chain. Backups from pre-release build 5d0fd31 call it `floor`.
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
    /// The time at which the rate limit considers this level reached, in Unix seconds. Each level
    /// adds at least a second, so it runs ahead of real time after a burst of levels. It lags
    /// behind while an idle key catches up.
    pub raised_at_s: u64,
}

/// What may be signed at the level and round of a high watermark.
#[derive(Clone, Debug, Deserialize, Eq, PartialEq, Serialize)]
pub enum WatermarkState {
    /// Nothing can be signed, not even a retry, for example because another signer might have
    /// signed here. *Closing* a level raises the watermark to this state, past all of its rounds.
    Closed,
    /// Exactly one message can be signed.
    Granted {
        /// The digest of the whole message.
        digest: Digest,
        /// The recorded signature, if there is one.
        signature: Option<Signature>,
    },
    /// Exactly one message can be signed, and its signature is released without being recorded.
    /// Only keys in [`SignatureMode::Auto`] use this; their `Granted` messages are always recorded.
    /// Since format 4.
    GrantedDeterministic {
        /// The digest of the whole message.
        digest: Digest,
    },
}

impl State {
    /// Returns a copy without the other keys, which is cheap however many there are.
    #[must_use]
    pub fn with_only_key(&self, key: PublicKeyHash) -> Self {
        let entry = self.keys.get(&key).map(|enrolled| (key, enrolled.clone()));
        Self {
            keys: entry.into_iter().collect(),
            format: self.format,
            nodes: self.nodes.clone(),
            backup: self.backup,
            lost_clusters: self.lost_clusters.clone(),
        }
    }

    /// Returns whether the rules for redundant bakers apply to `key`, in which case its entries
    /// must identify the requesting baker.
    #[must_use]
    pub fn has_redundant_bakers(&self, key: &PublicKeyHash) -> bool {
        self.format >= REDUNDANT_BAKERS_FORMAT
            && self
                .keys
                .get(key)
                .is_some_and(|key| key.policy.authorized_key_hashes().len() > 1)
    }
}

impl Policy {
    /// Returns this policy without any permission.
    ///
    /// Its only authorized key is `key` itself. That tells it from a policy that is meant only for
    /// proofs of possession.
    #[must_use]
    pub fn to_placeholder(&self, key: &PublicKey) -> Self {
        Self {
            kinds: BTreeSet::new(),
            operations: BTreeSet::new(),
            ballots: BTreeSet::new(),
            authorized_keys: vec![key.clone()],
            ..self.clone()
        }
    }

    /// Returns whether this policy came from [`Self::to_placeholder`].
    pub fn is_placeholder_for(&self, key: &PublicKey) -> bool {
        self.kinds.is_empty() && *self == self.to_placeholder(key)
    }

    /// Returns the hashes of the authorized keys, without duplicates.
    pub fn authorized_key_hashes(&self) -> BTreeSet<PublicKeyHash> {
        self.authorized_keys.iter().map(PublicKey::hash).collect()
    }

    /// Returns the hash of the authorized key, if there is exactly one.
    pub fn sole_authorized_key(&self) -> Option<PublicKeyHash> {
        let hashes = self.authorized_key_hashes();
        if hashes.len() != 1 {
            return None;
        }
        hashes.first().copied()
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

    /// Returns these chains, with each first level raised to at least its `old` value. This is what
    /// a key ends up with when it's enrolled again.
    #[must_use]
    pub fn no_lower_than(&self, old: &Self) -> Self {
        let mut merged = self.clone();
        match &mut merged {
            Self::Listed(first_levels) => {
                for (chain, level) in first_levels {
                    if let Some(old_level) = old.first_level(*chain) {
                        *level = old_level.max(*level);
                    }
                }
            }
            Self::Any { first_level } => {
                // One level now covers every chain, so it must be safe for all of the old ones.
                let highest_old = match old {
                    Self::Listed(first_levels) => first_levels.values().copied().max(),
                    Self::Any { first_level } => Some(*first_level),
                };
                if let Some(old_level) = highest_old {
                    *first_level = old_level.max(*first_level);
                }
            }
        }
        merged
    }

    /// Finds a listed chain whose first level isn't set, which older versions allowed.
    pub fn without_first_level(&self) -> Option<ChainId> {
        match self {
            Self::Listed(first_levels) => first_levels
                .iter()
                .find(|(_, level)| **level == Level::ZERO)
                .map(|(chain, _)| *chain),
            Self::Any { .. } => None,
        }
    }
}

impl NodeStatus {
    /// Returns whether the node belongs to the cluster once all changes are complete.
    #[must_use]
    pub const fn is_in_target_membership(self) -> bool {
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

    /// Returns whether the key is disabled, or is a placeholder that is about to be.
    pub fn is_stopped(&self) -> bool {
        !self.enabled || self.is_placeholder()
    }

    /// Returns whether a recovery has yet to [restore](crate::change::recovery) this key's policy.
    pub fn is_placeholder(&self) -> bool {
        self.policy.is_placeholder_for(&self.public_key)
    }

    /// Returns whether the key can sign a proof of possession for another public key, as the
    /// members of a BLS multisig account do.
    ///
    /// Such a proof [can get a baker slashed](crate::cost::Permission::risk) and never expires, so
    /// nothing about the key may suggest that it bakes or has baked.
    pub fn can_prove_other_keys(&self) -> bool {
        self.public_key.curve() == Curve::Bls12_381
            && self.policy.role == KeyRole::Baker
            && self.policy.kinds.is_empty()
            && self.watermarks.is_empty()
    }

    /// Returns the records of the key's redundant bakers on `chain`.
    pub fn bakers_on(
        &self,
        chain: ChainId,
    ) -> impl Iterator<Item = (PublicKeyHash, &BakerRecord)> + Clone {
        self.bakers
            .iter()
            .filter(move |((record_chain, _), _)| *record_chain == chain)
            .map(|((_, baker), record)| (*baker, record))
    }

    /// Returns the chains that appear in the key's policy or watermarks.
    pub fn known_chains(&self) -> BTreeSet<ChainId> {
        let mut chains: BTreeSet<_> = self.watermarks.keys().map(|(chain, _)| *chain).collect();
        if let Chains::Listed(first_levels) = &self.policy.chains {
            chains.extend(first_levels.keys());
        }
        chains
    }

    /// Returns the level and round of one high watermark.
    #[must_use]
    pub fn watermark(&self, chain: ChainId, kind: Kind) -> Option<LevelRound> {
        Some(self.watermarks.get(&(chain, kind))?.level_round)
    }

    /// Returns whether this cluster has itself granted a message at or above `position`, as opposed
    /// to importing or closing that far.
    #[must_use]
    pub fn has_granted(&self, chain: ChainId, kind: Kind, position: LevelRound) -> bool {
        let watermark = self.watermarks.get(&(chain, kind));
        watermark.is_some_and(|own| own.granted_digest().is_some() && own.level_round >= position)
    }

    /// Returns the highest watermark of any kind on `chain`.
    #[must_use]
    pub fn highest_watermark(&self, chain: ChainId) -> Option<LevelRound> {
        Kind::ALL
            .iter()
            .filter_map(|kind| self.watermark(chain, *kind))
            .max()
    }

    /// Returns whether `message` could have been signed by this cluster, or by an earlier signer
    /// whose levels it has closed.
    #[must_use]
    pub fn may_have_signed(&self, message: &ConsensusMessage) -> bool {
        let Some(watermark) = self.watermarks.get(&(message.chain(), message.kind())) else {
            return false;
        };

        match message.level_round().cmp(&watermark.level_round) {
            // The state doesn't remember which messages were granted below the watermark.
            Ordering::Less => true,
            Ordering::Equal => watermark
                .granted_digest()
                .is_none_or(|digest| digest == message.digest()),
            Ordering::Greater => false,
        }
    }
}

impl HighWatermark {
    /// Returns the digest of the granted message and its recorded signature, where they exist.
    pub const fn granted(&self) -> (Option<Digest>, Option<&Signature>) {
        match &self.state {
            WatermarkState::Closed => (None, None),
            WatermarkState::GrantedDeterministic { digest } => (Some(*digest), None),
            WatermarkState::Granted { digest, signature } => (Some(*digest), signature.as_ref()),
        }
    }

    /// Returns the digest of the granted message, or `None` if the level and round are closed.
    pub const fn granted_digest(&self) -> Option<Digest> {
        let (digest, _) = self.granted();
        digest
    }

    /// Returns the recorded signature, if the watermark is for exactly this message.
    #[must_use]
    pub fn signature_for(&self, level_round: LevelRound, digest: Digest) -> Option<&Signature> {
        let (granted, signature) = self.granted();
        if self.level_round == level_round && granted == Some(digest) {
            signature
        } else {
            None
        }
    }
}
