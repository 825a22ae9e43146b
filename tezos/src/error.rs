//! The error type for parsing keys, hashes, signatures and other values.

use crate::Curve;

/// The input isn't a valid value of the expected type, which the `what` field names.
///
/// **Invariant:** no variant contains the input text, because it may be a secret.
#[derive(Clone, Debug, Eq, PartialEq, thiserror::Error)]
#[expect(missing_docs, reason = "the error texts describe the fields")]
pub enum ParseError {
    /// The input is malformed, for example because its prefix or checksum is wrong.
    #[error("{what} {problem}")]
    Form {
        what: &'static str,
        problem: &'static str,
    },
    /// The value has the wrong size.
    #[error("{what} has {found} bytes, not {expected}")]
    Length {
        what: &'static str,
        expected: usize,
        found: usize,
    },
    /// The bytes aren't a valid point or scalar for the curve.
    #[error("invalid {curve} {what}")]
    Invalid { what: &'static str, curve: Curve },
    /// This version does not know the curve.
    #[error("{what} has unknown curve tag {tag}; expected 0 (tz1) to 3 (tz4)")]
    CurveTag { what: &'static str, tag: u8 },
    /// The key or address is of a type that Tezos has and Quorate doesn't, such as `tz7`.
    #[error("Quorate does not support {key_type} keys, only tz1, tz2, tz3 and tz4")]
    Unsupported { key_type: &'static str },
    /// The number is too large.
    #[error("{what} {value} exceeds the maximum of {most}")]
    Range {
        what: &'static str,
        value: u32,
        most: u32,
    },
    /// The text doesn't name any variant of an enum.
    #[error("unknown {what}: use one of {known}")]
    UnknownName {
        what: &'static str,
        known: &'static str,
    },
    /// The byte isn't the code of any variant of an enum.
    #[error("unknown {what} code {code}")]
    UnknownCode { what: &'static str, code: u8 },
    /// An unencrypted secret key was expected, but the key is encrypted.
    #[error("this secret key is encrypted and requires a password")]
    Encrypted,
}

impl ParseError {
    pub(crate) const fn malformed(label: &'static str, problem: &'static str) -> Self {
        Self::Form {
            what: label,
            problem,
        }
    }
}
