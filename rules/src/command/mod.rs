//! The entries of the Raft log.
//!
//! Nodes propose [`Advance`], [`Record`] and [`PermitRequest`] for signing requests, and
//! [`OperatorCommand`] for operators. bincode goes by position: only append variants here.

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

pub use key::{Edit, Enrollment, ImportedWatermark};
pub use outcome::{ApplyOutcome, LimitedItem, Refusal};

use crate::lost_cluster::LostCluster;
use crate::member::Member;
use crate::state::SignatureMode;

/// The newest format of entries that this version reads and applies.
pub const FORMAT: u16 = 4;

/// The first format with [`SignatureMode::Auto`].
pub const AUTO_FORMAT: u16 = 4;

/// The first format that tells the bakers of a key apart.
pub const BAKERS_FORMAT: u16 = 3;

/// The maximum number of imported watermarks in one [`Enrollment`].
pub const IMPORTS_MAX: usize = 1024;

/// The maximum number of authorized keys of one key.
pub const AUTHORIZED_KEYS_MAX: usize = 64;

/// An entry of the log.
///
/// Its serialized form starts with its format, so that an older version refuses it instead of
/// misreading it (R36).
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct Proposal {
    /// The clock of the proposing leader, in seconds since 1970. It limits how fast levels rise,
    /// and never allows anything at or below a high watermark (R16).
    pub at_s: u64,
    /// What to do.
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
    /// Raise a high watermark of a key that has several authorized keys. Since format 3.
    AdvanceFor {
        /// The authorized key that has signed the request.
        baker: PublicKeyHash,
        /// The request.
        advance: Advance,
    },
    /// Raise a high watermark, and propose releasing the signature without a record. The proposal
    /// counts only for an automatic key's first entry at a level and round. Since format 4.
    AdvanceDeterministic {
        /// The authorized key that has signed the request, if the key has several.
        baker: Option<PublicKeyHash>,
        /// The request.
        advance: Advance,
    },
}

/// A request to raise the high watermark of a key, chain and kind.
#[derive(Clone, Debug, Deserialize, Eq, PartialEq, Serialize)]
pub struct Advance {
    /// The key that is to sign.
    pub key: PublicKeyHash,
    /// The chain of the message.
    pub chain: ChainId,
    /// The kind of the message.
    pub kind: Kind,
    /// The level and round of the message.
    pub level_round: LevelRound,
    /// The digest of the whole message.
    pub digest: Digest,
}

/// A signature to record with the high watermark that an earlier [`Advance`] set.
#[derive(Clone, Debug, Deserialize, Eq, PartialEq, Serialize)]
pub struct Record {
    /// The advance whose message was signed.
    pub advance: Advance,
    /// The signature. The proposing node has verified it.
    pub signature: Signature,
}

/// A request to sign an operation or a proof of possession.
#[derive(Clone, Debug, Deserialize, Eq, PartialEq, Serialize)]
pub struct PermitRequest {
    /// The key that is to sign.
    pub key: PublicKeyHash,
    /// The digest of the whole message.
    pub digest: Digest,
    /// What the policy of the key is checked against.
    pub subject: PermitSubject,
}

/// What the policy of a key is checked against.
#[derive(Clone, Debug, Deserialize, Eq, PartialEq, Serialize)]
pub enum PermitSubject {
    /// A message with one or more operations.
    Operation {
        /// The names of the operations.
        names: BTreeSet<OperationName>,
        /// The ballots among them.
        ballots: BTreeSet<Ballot>,
    },
    /// A BLS proof of possession.
    Possession,
}

/// An operator's command. It names the generation of the key that the operator saw, and is refused
/// if the key has changed since. So it is safe to repeat, and never applied late.
#[derive(Clone, Debug, Deserialize, Eq, PartialEq, Serialize)]
#[expect(missing_docs, reason = "the other fields have clear names")]
pub enum OperatorCommand {
    /// Enroll a new key, or a disabled one again.
    Enroll(Box<Enrollment>),
    /// Change the policy of a key.
    Edit {
        key: PublicKeyHash,
        generation: u64,
        /// The changes.
        edit: Box<Edit>,
    },
    /// Stop signing with a key. Its watermarks stay.
    Disable { key: PublicKeyHash, generation: u64 },
    /// Sign with a disabled key again.
    Enable { key: PublicKeyHash, generation: u64 },
    /// Close every level up to `level`.
    RaiseWatermark {
        key: PublicKeyHash,
        generation: u64,
        chain: ChainId,
        /// One kind, or all if there is none.
        kind: Option<Kind>,
        /// The last level to close.
        level: Level,
    },
    /// Allow entries of this format. Every voter must be able to read it.
    Format { format: u16 },
    /// Add and remove nodes. The leader then changes the membership, step by step. Both lists name
    /// the goal, so the command is safe to repeat.
    ChangeNodes {
        /// The nodes that will belong to the cluster. Each new one gets the next id.
        join: Vec<Member>,
        /// The nodes that will not.
        leave: BTreeSet<u64>,
    },
    /// Remember that the watermarks were backed up, so that nodes can warn if that was long ago.
    BackedUp {
        /// The last entry that the backup covers.
        entry: u64,
    },
    /// Remember a cluster whose keys this one has recovered, and which of its nodes have stopped.
    /// This adds to what is known already, so the command is safe to repeat. Since format 2.
    LostCluster {
        /// Its id.
        id: [u8; 16],
        /// What to add.
        add: Box<LostCluster>,
        /// Up to which levels its nodes have signed. These levels are closed in this cluster too.
        signed: Vec<(PublicKeyHash, ChainId, Level)>,
    },
}

impl Proposal {
    /// Returns the format that introduced this proposal. It is refused until the cluster has agreed
    /// on that format.
    ///
    /// **Invariant:** this is a number, never [`FORMAT`]. After an upgrade, the nodes agree on a
    /// new format with commands of the old one.
    pub fn format(&self) -> u16 {
        match &self.action {
            Action::Advance(_) | Action::Record(_) | Action::Permit(_) => 1,
            Action::AdvanceFor { .. } => BAKERS_FORMAT,
            Action::AdvanceDeterministic { .. } => AUTO_FORMAT,
            Action::Command(command) => command.format(),
        }
    }
}

impl Action {
    /// Returns its request to raise a high watermark, if it is one.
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
                AUTO_FORMAT
            }
            Self::Edit { edit, .. } if edit.signatures == Some(SignatureMode::Auto) => AUTO_FORMAT,
            Self::LostCluster { .. } => 2,
            Self::Enroll(_)
            | Self::Edit { .. }
            | Self::Disable { .. }
            | Self::Enable { .. }
            | Self::RaiseWatermark { .. }
            | Self::Format { .. }
            | Self::ChangeNodes { .. }
            | Self::BackedUp { .. } => 1,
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
}

/// Only for openraft's log.
impl fmt::Display for Proposal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:?}", self.action)
    }
}

impl Advance {
    /// Creates the request for a message.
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
            Self::Format { format } => write!(f, "use format {format}"),
            Self::ChangeNodes { join, leave } => {
                let join: Vec<_> = join.iter().map(|member| &member.address).collect();
                write!(f, "add nodes {join:?} and remove nodes {leave:?}")
            }
            Self::BackedUp { entry } => write!(f, "remember a backup up to entry {entry}"),
            Self::LostCluster { id, add, .. } => {
                let nodes: Vec<_> = add
                    .nodes
                    .values()
                    .map(|node| &node.member.address)
                    .collect();
                let (id, orders) = (hex::encode(id), add.orders.len());
                write!(
                    f,
                    "remember the nodes {nodes:?} and {orders} signed orders to stop the lost cluster {id}"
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

/// The format of a proposal. It is checked before anything is read whose layout depends on it.
#[derive(Deserialize)]
#[serde(try_from = "u16")]
struct KnownFormat;

impl TryFrom<u16> for KnownFormat {
    type Error = String;

    fn try_from(format: u16) -> Result<Self, String> {
        if (1..=FORMAT).contains(&format) {
            return Ok(Self);
        }
        Err(format!(
            "the proposal has format {format}, and this version reads up to {FORMAT}; \
             install the version of Quorate that wrote it"
        ))
    }
}
