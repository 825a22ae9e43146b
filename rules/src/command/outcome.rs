//! The result of applying an entry. It is plain data and permits nothing: only the replica that
//! committed the entry turns it into a grant.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};
use tezos::printed::read_line;
use tezos::{
    Ballot, ChainId, Digest, Kind, Level, LevelRound, OperationName, PublicKeyHash, Signature,
};

use crate::state::SignatureMode;

/// The result of applying an entry. bincode goes by position: only append variants.
#[derive(Clone, Debug, Deserialize, Eq, PartialEq, Serialize)]
pub enum ApplyOutcome {
    /// An entry of openraft itself: blank, or a membership.
    Internal,
    /// The high watermark has the requested level, round and digest: the message may be signed.
    Granted {
        /// The digest of the watermark.
        digest: Digest,
        /// When a signature may be released.
        signatures: SignatureMode,
    },
    /// The same message has a recorded signature already.
    Replayed {
        /// The digest of the watermark.
        digest: Digest,
        /// The recorded signature.
        signature: Signature,
    },
    /// The watermark has a recorded signature. Only this one may be released.
    Recorded {
        /// The digest of the watermark.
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
        /// The new generation of the key; 0 if the command is about no key.
        generation: u64,
    },
    /// The request was refused.
    Refused(Refusal),
}

/// A decision not to do what was requested. A failure to decide is a
/// `CommitError`. bincode goes by position: only append variants.
#[derive(Clone, Debug, Deserialize, Eq, PartialEq, Serialize, thiserror::Error)]
#[expect(missing_docs, reason = "the error texts describe the fields")]
pub enum Refusal {
    /// The key is not enrolled.
    #[error("the key is not enrolled")]
    UnknownKey,
    /// The key is disabled.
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
    /// Another message was granted for this level and round.
    #[error("another message was granted for {level_round}")]
    Conflict { level_round: LevelRound },
    /// An import, a raise or a new signature mode closed this level and round.
    #[error("{level_round} is closed")]
    Closed { level_round: LevelRound },
    /// The level is too far above the high watermark.
    #[error(
        "{requested} is more than {limit} levels above level {watermark}; the limit rises by one each second"
    )]
    TooFarAhead {
        requested: LevelRound,
        /// The highest level of any kind on this chain, or the first level.
        watermark: Level,
        /// How many levels it may rise now.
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
    #[error("only a BLS key has a proof of possession")]
    NotBlsKey,
    /// The key has changed since the operator looked at it.
    #[error("the key has generation {actual}, not {expected}: it has changed")]
    Generation { expected: u64, actual: u64 },
    /// The key is enrolled and enabled already.
    #[error("the key is enrolled already")]
    AlreadyEnrolled,
    /// Watermarks can only be imported for a disabled key.
    #[error("the key is enabled, so watermarks cannot be imported")]
    ImportIntoEnabled,
    /// The first level is not above the high watermark.
    #[error(
        "first level {first_level} on chain {chain} is not above the high watermark, {watermark}"
    )]
    FirstLevelTooLow {
        chain: ChainId,
        first_level: Level,
        /// The highest watermark on that chain.
        watermark: LevelRound,
    },
    /// All watermarks to raise are at or above that level already.
    #[error("nothing to raise: the lowest high watermark is {watermark} already")]
    AlreadyHigher {
        /// The lowest of the watermarks.
        watermark: LevelRound,
    },
    /// The watermark is at the last level.
    #[error("there is no level above {watermark}")]
    NoLevelAbove { watermark: LevelRound },
    /// A companion key signs only attestations.
    #[error("a companion key must be a BLS key and may sign only attestations")]
    CompanionPolicy,
    /// A command has too many items, or the cluster too many keys.
    #[error("{count} {item} are more than the maximum, {limit}")]
    TooMany {
        item: LimitedItem,
        count: usize,
        limit: usize,
    },
    /// The nodes have not agreed on the entry's format yet.
    #[error("format {format} is not agreed yet, the cluster uses {agreed}")]
    FormatNotAgreed { format: u16, agreed: u16 },
    /// The message cannot be decoded.
    #[error("{reason}")]
    Malformed {
        #[serde(deserialize_with = "read_line")]
        reason: String,
    },
    /// tz4 keys sign in the proof-of-possession scheme, which is version 2 and later.
    #[error("signature version {version} is not supported for tz4 keys")]
    VersionNotSupported { version: u8 },
    /// The key has authorized keys, and the request is not signed.
    #[error("the request has no authentication signature")]
    NotAuthenticated,
    /// The authentication is not a signature of this request with an authorized key.
    #[error("the authentication signature is not valid")]
    BadAuthentication,
    /// The key has no authorized keys, and the listener serves only keys that have some.
    #[error("the key has no authorized keys")]
    NoAuthorizedKeys,
    /// A companion key signs only attestations of tz4 keys.
    #[error("a companion key signs only tz4 attestations")]
    CompanionKey,
    /// The key has no first level on this chain and has not signed there.
    #[error("chain {chain} has no first level")]
    NoFirstLevel { chain: ChainId },
    /// The key belongs to a node that was removed or is being removed.
    #[error("this is the key of node {id}, which was removed")]
    NodeRemoved { id: u64 },
    /// There is no node with this id.
    #[error("there is no node {id}")]
    UnknownNode { id: u64 },
    /// The cluster would have another number of nodes than 1, 3 or 5.
    #[error("the cluster would have {size} nodes, and 1, 3 or 5 are possible")]
    ClusterSize {
        size: usize,
        /// The nodes that are still joining.
        joining: BTreeSet<u64>,
    },
    /// The chain has not reached this level.
    #[error("{requested} is far above the head of the chain, {head}")]
    AboveHead { requested: LevelRound, head: Level },
    /// A share signs no operation, and no proof for another key.
    #[error("a shared key signs only blocks, preattestations and attestations")]
    SharedKey,
    /// No key in `bakers` of this node has signed the request for a shared key.
    #[error("no key of `bakers` in its node.toml has signed the request")]
    NotFromBaker,
    /// Another baker of the key was faster.
    #[error("{level_round} went to another baker")]
    OtherBaker {
        level_round: LevelRound,
        /// Whether it got another message for this level and round, and not a later one.
        is_same_round: bool,
    },
    /// Another baker of the key may be locked, and has not asked for this preattestation.
    #[error("{level_round} waits for baker {baker}")]
    WaitsForBaker {
        level_round: LevelRound,
        baker: PublicKeyHash,
    },
}

/// An item whose number is limited.
#[derive(Clone, Copy, Debug, Deserialize, Eq, PartialEq, Serialize)]
pub enum LimitedItem {
    /// Chains of a key.
    Chains,
    /// Authorized keys of a key.
    AuthorizedKeys,
    /// Imported watermarks.
    Imports,
    /// Enrolled keys.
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
