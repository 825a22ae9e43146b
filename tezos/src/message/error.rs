//! Errors of decoding a message. The baker gets their texts.

use super::{Kind, OperationName, PROTOCOLS};
use crate::Curve;

/// The message cannot be signed by this version.
#[derive(Clone, Debug, Eq, PartialEq, thiserror::Error)]
#[expect(missing_docs, reason = "the error texts describe the fields")]
pub enum DecodeError {
    /// There are no bytes.
    #[error("can't sign empty data")]
    Empty,
    /// The message ends within a field.
    #[error("the message ends in its {field} at byte {offset}, short by {missing}")]
    Truncated {
        field: &'static str,
        offset: usize,
        missing: usize,
    },
    /// The message continues after its last field.
    #[error("the message should end at byte {offset} and is longer by {count}")]
    Trailing { offset: usize, count: usize },
    /// The first byte is that of a message which is never signed.
    #[error("magic byte 0x{magic:02X} not allowed: {reason}")]
    Magic { magic: u8, reason: String },
    /// The tag is not one of the kind that the magic byte stands for.
    #[error("tag {tag} is no {expected} in any protocol this version knows ({PROTOCOLS})")]
    ConsensusTag { tag: u8, expected: Kind },
    /// A preattestation or attestation has the layout of another kind of key.
    #[error("tag {tag} is for {signers} keys, and this key is {curve}")]
    ConsensusCurve {
        tag: u8,
        signers: &'static str,
        curve: Curve,
    },
    /// The fitness is not that of a known protocol.
    #[error("the fitness is not that of {PROTOCOLS}: its {field} at byte {offset} {problem}")]
    Fitness {
        field: &'static str,
        offset: usize,
        problem: String,
    },
    /// A field has a wrong value.
    #[error("the {field} at byte {offset} {problem}")]
    Field {
        field: &'static str,
        offset: usize,
        problem: String,
    },
    /// Two fields do not fit together.
    #[error("{0}")]
    Inconsistent(String),
    /// There are no operations.
    #[error("the operation has no content")]
    NoContent,
    /// This version never signs the operation.
    #[error("operation tag {tag} is {name}, which is never signed here")]
    OperationRefused { tag: u8, name: &'static str },
    /// This version does not know the operation.
    #[error("operation tag {tag} is unknown: this version knows the operations of {PROTOCOLS}")]
    OperationUnknown { tag: u8 },
    /// The message has other operations beside one that must be alone.
    #[error("{name} must be alone in its message, which has {count} operations")]
    NotAlone { name: OperationName, count: usize },
}

impl DecodeError {
    /// Returns whether a later protocol could have such a message. The others are known, and never signed.
    pub const fn may_be_new(&self) -> bool {
        let is_old = matches!(
            self,
            Self::Magic {
                magic: 1 | 2 | 4 | 5,
                ..
            }
        );
        !is_old
            && !matches!(
                self,
                Self::Empty | Self::OperationRefused { .. } | Self::NotAlone { .. }
            )
    }

    pub(super) fn field(field: &'static str, offset: usize, problem: impl Into<String>) -> Self {
        Self::Field {
            field,
            offset,
            problem: problem.into(),
        }
    }

    pub(super) fn length(field: &'static str, offset: usize, found: usize, expected: &str) -> Self {
        Self::field(field, offset, format!("has {found} bytes, not {expected}"))
    }

    pub(super) fn unknown(field: &'static str, offset: usize, found: u8, known: &str) -> Self {
        Self::field(
            field,
            offset,
            format!("is {found}, this version knows {known}"),
        )
    }
}
