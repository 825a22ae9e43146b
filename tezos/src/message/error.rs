//! The error type for decoding messages. Its text is sent to the baker, and ends up in the baker's
//! log.

use super::OperationName;
use super::header::Kind;
use super::protocols::PROTOCOLS;
use crate::Curve;

// The magic bytes that Quorate recognizes, but never signs.
const EMMY_BLOCK_MAGIC: u8 = 0x01;
const EMMY_ENDORSEMENT_MAGIC: u8 = 0x02;
const AUTHENTICATION_MAGIC: u8 = 0x04;
const MICHELINE_MAGIC: u8 = 0x05;

/// The reason that a message is malformed or unsupported. Offsets count from the magic byte.
#[derive(Clone, Debug, Eq, PartialEq, thiserror::Error)]
#[expect(missing_docs, reason = "the error texts describe the fields")]
pub enum DecodeError {
    /// The message is empty.
    #[error("can't sign empty data")]
    Empty,
    /// The message ends within a field.
    #[error("the message is truncated in the {field} at byte {offset}: {missing} byte(s) missing")]
    Truncated {
        field: &'static str,
        offset: usize,
        missing: usize,
    },
    /// The message continues after its last field.
    #[error("the message should end at byte {offset}, but is {count} byte(s) longer")]
    Trailing { offset: usize, count: usize },
    /// The magic byte identifies a type of message that Quorate doesn't sign.
    #[error("magic byte 0x{magic:02X} not allowed: {reason}")]
    Magic { magic: u8, reason: String },
    /// The operation tag doesn't match the magic byte.
    #[error("tag {tag} is not a valid {expected} tag in {PROTOCOLS}")]
    ConsensusTag { tag: u8, expected: Kind },
    /// A preattestation or attestation uses the layout for a different curve.
    #[error("tag {tag} is for {signers} keys, but this key is {curve}")]
    ConsensusCurve {
        tag: u8,
        signers: &'static str,
        curve: Curve,
    },
    /// A block's fitness doesn't have the Tenderbake layout.
    #[error("the fitness does not match {PROTOCOLS}: its {field} at byte {offset} {problem}")]
    Fitness {
        field: &'static str,
        offset: usize,
        problem: String,
    },
    /// A field has an invalid value.
    #[error("the {field} at byte {offset} {problem}")]
    Field {
        field: &'static str,
        offset: usize,
        problem: String,
    },
    /// Two fields contradict each other.
    #[error("{0}")]
    Inconsistent(String),
    /// The list of operations is empty.
    #[error("the operation has no content")]
    NoContent,
    /// The operation is recognized, but Quorate doesn't sign it.
    #[error("operation tag {tag} is {name}, which Quorate does not sign")]
    OperationRefused { tag: u8, name: &'static str },
    /// The operation tag isn't recognized.
    #[error("operation tag {tag} is unknown; this version supports {PROTOCOLS}")]
    OperationUnknown { tag: u8 },
    /// The operation belongs to a stateful account, or creates one.
    #[error(
        "Quorate does not sign for stateful accounts, because such a signature can replace the \
         account's keys; sign this operation with another wallet"
    )]
    StatefulAccount,
    /// The operation contains a key or address of an unsupported type, such as `tz7`.
    #[error("the {field} at byte {offset} is a {key_type} key, which Quorate does not support")]
    UnsupportedKey {
        field: &'static str,
        offset: usize,
        key_type: &'static str,
    },
    /// A batch contains an operation that can't be batched.
    #[error("{name} cannot be batched, but the message contains {count} operations")]
    NotAlone { name: OperationName, count: usize },
}

impl DecodeError {
    /// Returns whether the message could be valid in a newer protocol, in which case upgrading
    /// Quorate might help.
    ///
    /// A changed layout can cause almost any error, so this excludes only empty messages and those
    /// that we recognize and refuse on purpose.
    pub const fn may_need_newer_protocol(&self) -> bool {
        if let Self::Magic { magic, .. } = self {
            return !matches!(
                *magic,
                EMMY_BLOCK_MAGIC | EMMY_ENDORSEMENT_MAGIC | AUTHENTICATION_MAGIC | MICHELINE_MAGIC
            );
        }
        !matches!(
            self,
            Self::Empty
                | Self::OperationRefused { .. }
                | Self::StatefulAccount
                | Self::UnsupportedKey { .. }
                | Self::NotAlone { .. }
        )
    }

    pub(super) fn unsupported_magic(magic: u8) -> Self {
        let obsolete = "obsolete since protocol 012; this version supports";
        let reason = match magic {
            EMMY_BLOCK_MAGIC => format!("an Emmy block, {obsolete} {PROTOCOLS}"),
            EMMY_ENDORSEMENT_MAGIC => format!("an Emmy endorsement, {obsolete} {PROTOCOLS}"),
            AUTHENTICATION_MAGIC => "a signer authentication request".to_owned(),
            MICHELINE_MAGIC => "packed Micheline".to_owned(),
            _ => format!("expected 0x03, 0x11, 0x12 or 0x13, as in {PROTOCOLS}"),
        };
        Self::Magic { magic, reason }
    }

    pub(super) fn field(field: &'static str, offset: usize, problem: impl Into<String>) -> Self {
        Self::Field {
            field,
            offset,
            problem: problem.into(),
        }
    }

    pub(super) fn length(field: &'static str, offset: usize, found: usize, expected: &str) -> Self {
        Self::field(
            field,
            offset,
            format!("has {found} bytes; expected {expected}"),
        )
    }

    pub(super) fn unknown(field: &'static str, offset: usize, found: u8, known: &str) -> Self {
        Self::field(field, offset, format!("is {found}; expected {known}"))
    }
}
