//! The outcomes of applying a log entry.
//!
//! An outcome is plain data that every node computes, so it doesn't authorize a signature by
//! itself. Only the node that proposed the entry can turn it into a grant.
//!
//! These enums are encoded with bincode, so add new variants only at the end.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};
use tezos::sanitize::deserialize_line;
use tezos::{
    Ballot, ChainId, Digest, Kind, Level, LevelRound, Mutez, OperationName, PublicKeyHash,
    Signature,
};

use crate::NodeId;
use crate::cost::FEE_CAP;
use crate::state::SignatureMode;

/// The decision that results from applying an entry.
#[derive(Clone, Debug, Deserialize, Eq, PartialEq, Serialize)]
pub enum ApplyOutcome {
    /// The entry was one of Raft's own: a no-op or a membership change.
    Internal,
    /// The high watermark now matches the message, so the message can be signed.
    Granted {
        /// The digest of the granted message.
        digest: Digest,
        /// Whether the signature must be recorded before it's released. Never `Auto`.
        signatures: SignatureMode,
    },
    /// The request is a retry of a message whose signature is already recorded.
    Replayed {
        /// The digest of the granted message.
        digest: Digest,
        /// The recorded signature.
        signature: Signature,
    },
    /// A signature is now recorded for the message, and no other signature can be released.
    Recorded {
        /// The digest of the granted message.
        digest: Digest,
        /// The signature that was recorded first.
        signature: Signature,
    },
    /// The operation or proof of possession with this digest may be signed.
    Permitted {
        /// The requested digest.
        digest: Digest,
    },
    /// An operator's command was applied.
    Applied {
        /// The key's new generation, or 0 if the command doesn't target a key.
        generation: u64,
    },
    /// The request was refused.
    Refused(Refusal),
}

impl ApplyOutcome {
    /// The outcome of a command that doesn't target one key. No enrolled key has generation 0,
    /// because enrolling counts as its first command.
    pub(crate) const APPLIED_TO_CLUSTER: Self = Self::Applied { generation: 0 };
}

/// A decision not to carry out a request, as opposed to a failure to reach a decision.
#[derive(Clone, Debug, Deserialize, Eq, PartialEq, Serialize, thiserror::Error)]
#[expect(missing_docs, reason = "the error texts describe the fields")]
pub enum Refusal {
    /// The key is not enrolled.
    #[error("the key is not enrolled")]
    UnknownKey,
    /// The key has been disabled by an operator or by the cluster itself.
    #[error("the key is disabled")]
    Disabled,
    /// The key may not sign on this chain.
    #[error("chain {chain} is not allowed for this key")]
    ChainNotAllowed { chain: ChainId },
    /// The key has watermarks on the maximum number of chains.
    #[error("the key has watermarks on {limit} chains, the maximum")]
    TooManyChains { limit: usize },
    /// The key may not sign this kind of message.
    #[error("kind {kind} is not allowed for this key")]
    KindNotAllowed { kind: Kind },
    /// The level is below the first one that the key may sign.
    #[error("{requested} is below the first level, {first_level}")]
    BelowFirstLevel {
        requested: LevelRound,
        first_level: Level,
    },
    /// The level and round are below the high watermark.
    #[error("{requested} is below the high watermark, {watermark}")]
    BelowWatermark {
        requested: LevelRound,
        watermark: LevelRound,
    },
    /// A different message was granted at this level and round, so this would be double signing.
    #[error("another message was granted for {level_round}")]
    Conflict { level_round: LevelRound },
    /// This level and round were closed, for example by an import or a change of signature mode.
    #[error("{level_round} is closed")]
    Closed { level_round: LevelRound },
    /// The request would raise the high watermark faster than the rate limit allows.
    #[error(
        "{requested} is more than {limit} levels above level {watermark}; the limit grows by one \
         level per second"
    )]
    TooFarAhead {
        requested: LevelRound,
        /// The highest level of any kind on this chain, or the first level.
        watermark: Level,
        /// How many levels the watermark can currently rise.
        limit: u64,
    },
    /// A later message was granted before the signature was recorded.
    #[error("{requested} is below the high watermark, {watermark}, which rose in the meantime")]
    Overtaken {
        requested: LevelRound,
        watermark: LevelRound,
    },
    /// The signature is for a message that was never granted.
    #[error("{level_round} was never granted")]
    NeverGranted { level_round: LevelRound },
    /// The key may not sign this operation.
    #[error("operation {name} is not allowed for this key")]
    OperationNotAllowed { name: OperationName },
    /// The key may not cast this ballot.
    #[error("ballot {ballot} is not allowed for this key")]
    BallotNotAllowed { ballot: Ballot },
    /// Only BLS keys have a proof of possession.
    #[error("a proof of possession requires a BLS key")]
    NotBlsKey,
    /// The key has changed since the command was prepared.
    #[error("the command expects generation {expected}, but the key is at generation {actual}")]
    Generation { expected: u64, actual: u64 },
    /// Only a disabled key can be re-enrolled.
    #[error("the key is already enrolled")]
    AlreadyEnrolled,
    /// Watermarks can only be imported for a disabled key.
    #[error("the key is enabled, so watermarks cannot be imported")]
    ImportIntoEnabled,
    /// An edit would lower a first level to or below a high watermark.
    #[error(
        "first level {first_level} on chain {chain} is not above the high watermark, {watermark}"
    )]
    FirstLevelTooLow {
        chain: ChainId,
        first_level: Level,
        /// The highest watermark on that chain.
        watermark: LevelRound,
    },
    /// All selected watermarks are already at or above the requested level.
    #[error("nothing to raise: the lowest high watermark is already {watermark}")]
    AlreadyHigher {
        /// The lowest of the watermarks.
        watermark: LevelRound,
    },
    /// The signature mode can't change, because a watermark is at the maximum level.
    #[error("there is no level above {watermark}")]
    NoLevelAbove { watermark: LevelRound },
    /// The key or its policy doesn't suit the companion role.
    #[error("a companion key must be a BLS key and may sign only attestations")]
    CompanionPolicy,
    /// The command would exceed a size limit.
    #[error("{count} {item} exceed the maximum of {limit}")]
    TooMany {
        item: LimitedItem,
        count: usize,
        limit: usize,
    },
    /// The cluster hasn't activated the entry's log format yet.
    #[error("log format {format} is not active yet; the cluster uses format {agreed}")]
    FormatNotAgreed { format: u16, agreed: u16 },
    /// The message cannot be decoded.
    #[error("{reason}")]
    Malformed {
        #[serde(deserialize_with = "deserialize_line")]
        reason: String,
    },
    /// The client requested a BLS scheme other than the proof-of-possession scheme.
    #[error("signature version {version} is not supported for tz4 keys")]
    VersionNotSupported { version: u8 },
    /// The policy requires authentication, but the request isn't signed.
    #[error("the request has no authentication signature")]
    NotAuthenticated,
    /// No authorized key verifies the request's signature.
    #[error("the authentication signature is not valid")]
    BadAuthentication,
    /// The listener requires authentication, but the key has no authorized keys.
    #[error("the key has no authorized keys")]
    NoAuthorizedKeys,
    /// A companion key was asked to sign something other than a tz4 attestation.
    #[error("a companion key signs only tz4 attestations")]
    CompanionKey,
    /// The key has no first level on this chain and has not signed there.
    #[error("chain {chain} has no first level")]
    NoFirstLevel { chain: ChainId },
    /// A joining node has the TLS key of a node that is leaving or has been removed.
    #[error("this fingerprint belongs to node {id}, which was removed")]
    NodeRemoved { id: NodeId },
    /// The node to remove has never been a member.
    #[error("there is no node {id}")]
    UnknownNode { id: NodeId },
    /// The membership change would result in an unsupported cluster size.
    #[error("the cluster would have {size} nodes, but it must have 1, 3 or 5")]
    ClusterSize {
        size: usize,
        /// The nodes that are still joining.
        joining: BTreeSet<NodeId>,
    },
    /// The chain has not reached this level.
    #[error("{requested} is far above the head of the chain, {head}")]
    AboveHead { requested: LevelRound, head: Level },
    /// A threshold key was asked to sign a generic operation, or a proof that its shares don't store.
    #[error("a threshold key signs only blocks, preattestations and attestations")]
    SharedKey,
    /// A request for a threshold key isn't signed by any key in this node's `bakers` setting.
    #[error("the request is not signed by a key listed under `bakers` in the node's node.toml")]
    NotFromBaker,
    /// A redundant baker reached this level and round first.
    #[error("another baker reached {level_round} first")]
    OtherBaker {
        level_round: LevelRound,
        /// Whether the other baker was granted a different message in this very round, as opposed
        /// to having moved on to a later one.
        is_same_round: bool,
    },
    /// A redundant baker might be locked, and hasn't requested this preattestation yet.
    #[error("{level_round} is on hold until baker {baker} requests it too")]
    WaitsForBaker {
        level_round: LevelRound,
        baker: PublicKeyHash,
    },
    /// The chain has long passed this level.
    #[error("{requested} is too far below the head of the chain, {head}")]
    BelowHead { requested: LevelRound, head: Level },
    /// The fees amount to a transfer, which the policy doesn't allow.
    #[error("the fees total {total}, which is above the cap of {FEE_CAP}")]
    FeeTooHigh { total: Mutez },
    /// A key that can bake, or has baked, was asked for a proof for another public key.
    #[error("a baking key proves possession only of itself")]
    ForeignProof,
}

/// The limit that a [`Refusal::TooMany`] refers to.
#[derive(Clone, Copy, Debug, Deserialize, Eq, PartialEq, Serialize)]
pub enum LimitedItem {
    /// The chains in one key's policy and watermarks.
    Chains,
    /// The authorized keys in one policy.
    AuthorizedKeys,
    /// The imported watermarks in one enrollment.
    Imports,
    /// The keys enrolled in the cluster.
    Keys,
}

impl std::fmt::Display for LimitedItem {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(match self {
            Self::Chains => "chains",
            Self::AuthorizedKeys => "authorized keys",
            Self::Imports => "imported watermarks",
            Self::Keys => "keys",
        })
    }
}
