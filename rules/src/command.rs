//! The entries of the Raft log, and the outcomes of applying them.
//!
//! Signing requests produce [`Advance`], [`Record`] and [`PermitRequest`] entries, while
//! administrative changes are [`OperatorCommand`]s.
//!
//! Entries are stored with bincode, which identifies fields and variants by position. Never reorder
//! them, and add new variants only at the end.
//!
//! Numbers such as R16 refer to `docs/dev/requirements.md`.

mod key;
mod outcome;

use std::collections::BTreeSet;
use std::fmt;

use serde::{Deserialize, Deserializer, Serialize, Serializer};
use tezos::message::ConsensusMessage;
use tezos::{
    Ballot, ChainId, Digest, Kind, Level, LevelRound, OperationName, PublicKey, PublicKeyHash,
    Signature,
};

pub use crate::format::{
    AUTO_MODE_FORMAT, FORMAT, INITIAL_FORMAT, REDUNDANT_BAKERS_FORMAT, WRITTEN_FORMAT,
};
pub use key::{Edit, Enrollment, ImportedWatermark};
pub use outcome::{ApplyOutcome, LimitedItem, Refusal};

use crate::format::LOST_CLUSTER_FORMAT;
use crate::lost_cluster::LostCluster;
use crate::member::Member;
use crate::state::SignatureMode;
use crate::{ClusterId, NodeId};

/// The maximum number of imported watermarks in one [`Enrollment`].
pub const IMPORTS_MAX: usize = 1024;

/// The maximum number of authorized keys in one policy.
pub const AUTHORIZED_KEYS_MAX: usize = 64;

/// The payload of a Raft log entry.
///
/// Its serialized form starts with its log format, so that an older version rejects the entry
/// instead of misreading it (R36).
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct Proposal {
    /// The proposing leader's clock, in Unix seconds. It feeds the rate limit on levels, but can
    /// never authorize a message at or below a high watermark (R16).
    pub at_s: u64,
    /// The requested change or decision.
    pub action: Action,
}

/// What an entry does.
#[derive(Clone, Debug, Deserialize, Eq, PartialEq, Serialize)]
pub enum Action {
    /// Raise a high watermark, so that a consensus message may be signed.
    Advance(Advance),
    /// Record the signature of a granted message. The first one wins.
    Record(Record),
    /// Permit an operation or a proof of possession.
    Permit(PermitRequest),
    /// Apply an operator's command.
    Command(OperatorCommand),
    /// Like `Advance`, for a key with redundant bakers. Since format 3.
    AdvanceFor {
        /// The authorized key that authenticated the request.
        baker: PublicKeyHash,
        /// The message to grant.
        advance: Advance,
    },
    /// Like `Advance`, but proposes to release the signature without recording it. That takes
    /// effect only for a key in `Auto` mode, and only if this is the first entry at its level and
    /// round. Since format 4.
    AdvanceDeterministic {
        /// The authorized key that authenticated the request, if the key has several.
        baker: Option<PublicKeyHash>,
        /// The message to grant.
        advance: Advance,
    },
}

/// A request to raise the high watermark of a key, chain and kind.
#[derive(Clone, Debug, Deserialize, Eq, PartialEq, Serialize)]
pub struct Advance {
    /// The key to sign with.
    pub key: PublicKeyHash,
    /// The chain that the message is for.
    pub chain: ChainId,
    /// Whether the message is a block, a preattestation or an attestation.
    pub kind: Kind,
    /// The position to compare with the high watermark.
    pub level_round: LevelRound,
    /// The digest of the whole message, which distinguishes a retry from a conflicting request.
    pub digest: Digest,
}

/// A signature to record with the high watermark that an earlier [`Advance`] set.
#[derive(Clone, Debug, Deserialize, Eq, PartialEq, Serialize)]
pub struct Record {
    /// The advance whose message was signed.
    pub advance: Advance,
    /// The signature, which the proposing node has verified.
    pub signature: Signature,
}

/// A request to sign an operation or a proof of possession.
#[derive(Clone, Debug, Deserialize, Eq, PartialEq, Serialize)]
pub struct PermitRequest {
    /// The key to sign with.
    pub key: PublicKeyHash,
    /// The digest of the whole message.
    pub digest: Digest,
    /// What the message does.
    pub subject: PermitSubject,
}

/// The properties of a non-consensus message that are checked against the key's policy.
#[derive(Clone, Debug, Deserialize, Eq, PartialEq, Serialize)]
pub enum PermitSubject {
    /// A message with one or more operations.
    Operation {
        /// The names of the operations.
        names: BTreeSet<OperationName>,
        /// The votes cast by any ballot operations.
        ballots: BTreeSet<Ballot>,
    },
    /// A BLS proof of possession.
    Possession,
}

/// An administrative change to the replicated state.
///
/// A command that changes a key includes the `generation` that the operator last saw, and is
/// refused if the key has changed since. A retried or delayed command therefore can't undo a later
/// one.
#[derive(Clone, Debug, Deserialize, Eq, PartialEq, Serialize)]
#[expect(missing_docs, reason = "the other fields have clear names")]
pub enum OperatorCommand {
    /// Enroll a new key, or re-enroll a disabled one.
    Enroll(Box<Enrollment>),
    /// Change the policy of a key.
    Edit {
        key: PublicKeyHash,
        generation: u64,
        edit: Box<Edit>,
    },
    /// Stop signing with a key, but keep its watermarks.
    Disable { key: PublicKeyHash, generation: u64 },
    /// Resume signing with a disabled key.
    Enable { key: PublicKeyHash, generation: u64 },
    /// Close every level up to `level`.
    RaiseWatermark {
        key: PublicKeyHash,
        generation: u64,
        chain: ChainId,
        /// The message kind, or `None` for all kinds.
        kind: Option<Kind>,
        /// The last level to close.
        level: Level,
    },
    /// Activate a log format, which every voter must be able to read.
    Format { format: u16 },
    /// Set the target membership, which the leader then reaches step by step. Idempotent.
    ChangeNodes {
        /// The nodes to add. Each new node is assigned the next unused ID.
        join: Vec<Member>,
        /// The IDs of the nodes to remove.
        leave: BTreeSet<NodeId>,
    },
    /// Record a backup of the watermarks, so that nodes can warn when the next one is overdue.
    BackedUp {
        /// The index of the last log entry that the backup includes.
        entry: u64,
    },
    /// Record a cluster that this one has replaced, or progress in fencing its nodes. Idempotent.
    /// Since format 2.
    LostCluster {
        /// The ID of the lost cluster.
        id: ClusterId,
        /// The information to merge into the existing record.
        add: Box<LostCluster>,
        /// The highest levels that the lost cluster signed, which are closed in this cluster too.
        signed: Vec<(PublicKeyHash, ChainId, Level)>,
    },
}

impl Proposal {
    /// Returns the oldest log format that can express this proposal. The proposal is refused until
    /// the cluster has activated that format.
    ///
    /// **Invariant:** each proposal has a fixed format that doesn't follow [`FORMAT`]. An upgraded
    /// cluster must be able to activate the new format with a command in the old one.
    pub fn format(&self) -> u16 {
        match &self.action {
            Action::Advance(_) | Action::Record(_) | Action::Permit(_) => INITIAL_FORMAT,
            Action::AdvanceFor { .. } => REDUNDANT_BAKERS_FORMAT,
            Action::AdvanceDeterministic { .. } => AUTO_MODE_FORMAT,
            Action::Command(command) => command.format(),
        }
    }
}

impl Action {
    /// Returns the consensus message that this action asks to grant, if any.
    pub const fn advance(&self) -> Option<&Advance> {
        match self {
            Self::Advance(advance)
            | Self::AdvanceFor { advance, .. }
            | Self::AdvanceDeterministic { advance, .. } => Some(advance),
            Self::Record(_) | Self::Permit(_) | Self::Command(_) => None,
        }
    }
}

impl OperatorCommand {
    /// Returns the oldest format that can express this command.
    pub fn format(&self) -> u16 {
        match self {
            Self::Enroll(enrollment) if enrollment.policy.signatures == SignatureMode::Auto => {
                AUTO_MODE_FORMAT
            }
            Self::Edit { edit, .. } if edit.signatures == Some(SignatureMode::Auto) => {
                AUTO_MODE_FORMAT
            }
            Self::LostCluster { .. } => LOST_CLUSTER_FORMAT,
            Self::Enroll(_)
            | Self::Edit { .. }
            | Self::Disable { .. }
            | Self::Enable { .. }
            | Self::RaiseWatermark { .. }
            | Self::Format { .. }
            | Self::ChangeNodes { .. }
            | Self::BackedUp { .. } => INITIAL_FORMAT,
        }
    }

    /// Returns the key that the command changes, if there is one.
    pub fn key(&self) -> Option<PublicKeyHash> {
        match self {
            Self::Enroll(enrollment) => Some(enrollment.public_key.hash()),
            Self::Edit { key, .. }
            | Self::Disable { key, .. }
            | Self::Enable { key, .. }
            | Self::RaiseWatermark { key, .. } => Some(*key),
            Self::Format { .. }
            | Self::ChangeNodes { .. }
            | Self::BackedUp { .. }
            | Self::LostCluster { .. } => None,
        }
    }

    /// Returns whether the command must pass the rules in [`change`](crate::change). Disabling a
    /// key is exempt, because it opens and closes nothing, and must never be delayed.
    #[must_use]
    pub fn needs_review(&self) -> bool {
        !matches!(self, Self::Disable { .. }) && !self.affected_keys().is_empty()
    }

    /// Returns every key whose policy or watermarks the command can change.
    pub fn affected_keys(&self) -> Vec<PublicKeyHash> {
        if let Self::LostCluster { signed, .. } = self {
            return signed.iter().map(|(key, ..)| *key).collect();
        }
        self.key().into_iter().collect()
    }
}

/// Required by openraft, which includes entries in its diagnostics.
impl fmt::Display for Proposal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:?}", self.action)
    }
}

impl Advance {
    /// Creates the request to sign `message` with `key`.
    pub fn new(key: &PublicKey, message: &ConsensusMessage) -> Self {
        Self {
            key: key.hash(),
            chain: message.chain(),
            kind: message.kind(),
            level_round: message.level_round(),
            digest: message.digest(),
        }
    }
}

impl fmt::Display for OperatorCommand {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Enroll(enrollment) => write!(f, "enroll {}", enrollment.public_key.hash()),
            Self::Edit { key, .. } => write!(f, "edit {key}"),
            Self::Disable { key, .. } => write!(f, "disable {key}"),
            Self::Enable { key, .. } => write!(f, "enable {key}"),
            Self::RaiseWatermark {
                key, chain, level, ..
            } => {
                write!(
                    f,
                    "raise the watermarks of {key} on {chain} to level {level}"
                )
            }
            Self::Format { format } => write!(f, "activate log format {format}"),
            Self::ChangeNodes { join, leave } => {
                let join: Vec<_> = join.iter().map(|member| &member.address).collect();
                write!(f, "add nodes {join:?} and remove nodes {leave:?}")
            }
            Self::BackedUp { entry } => write!(f, "record a backup up to entry {entry}"),
            Self::LostCluster { id, add, .. } => {
                let nodes: Vec<_> = add
                    .nodes
                    .values()
                    .map(|node| &node.member.address)
                    .collect();
                let orders = add.orders.len();
                write!(
                    f,
                    "record lost cluster {id} with nodes {nodes:?} and {orders} fencing orders"
                )
            }
        }
    }
}

impl Serialize for Proposal {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        (self.format(), self.at_s, &self.action).serialize(serializer)
    }
}

impl<'de> Deserialize<'de> for Proposal {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let (_, at_s, action): (KnownFormat, u64, Action) = Deserialize::deserialize(deserializer)?;
        Ok(Self { at_s, action })
    }
}

/// A format number that deserializes only if this version supports it. This rejects a newer entry
/// before any field whose layout depends on the format is read.
#[derive(Deserialize)]
#[serde(try_from = "u16")]
struct KnownFormat;

impl TryFrom<u16> for KnownFormat {
    type Error = String;

    fn try_from(format: u16) -> Result<Self, String> {
        if (INITIAL_FORMAT..=FORMAT).contains(&format) {
            return Ok(Self);
        }
        Err(format!(
            "the proposal has format {format}, and this version reads up to {FORMAT}; \
             install the version of Quorate that wrote it"
        ))
    }
}
