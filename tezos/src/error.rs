//! Errors of reading keys, hashes, signatures and other values.

use crate::Curve;

/// A text or bytes are not the expected value (`what`).
///
/// **Invariant:** no variant contains the text, because it may be a secret.
#[derive(Clone, Debug, Eq, PartialEq, thiserror::Error)]
#[expect(missing_docs, reason = "the error texts describe the fields")]
pub enum ParseError {
    /// The text or the bytes do not have the form of the value.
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
    /// The bytes are not a point or number that such a key or signature can have.
    #[error("these bytes are not a {curve} {what}")]
    Invalid { what: &'static str, curve: Curve },
    /// This version does not know the curve.
    #[error("{what} has the curve tag {tag}, this version knows 0 (tz1) to 3 (tz4)")]
    CurveTag { what: &'static str, tag: u8 },
    /// The number is too large.
    #[error("{what} {value} is above {most}")]
    Range {
        what: &'static str,
        value: u32,
        most: u32,
    },
    /// There is no such name.
    #[error("unknown {what}: use one of {known}")]
    UnknownName {
        what: &'static str,
        known: &'static str,
    },
    /// There is no such code.
    #[error("{code} is the code of no {what}")]
    UnknownCode { what: &'static str, code: u8 },
    /// The secret key is encrypted, and a plain one is needed.
    #[error("this secret key is encrypted: it needs its password")]
    Encrypted,
}
