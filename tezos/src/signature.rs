//! The encoding and normalization of signatures on all four curves.

use crate::encoding::{TextAndBinary as _, impl_curve_encodings};
use crate::{Curve, ParseError, base58};

/// A well-formed signature, written as `edsig...`, `spsig1...`, `p2sig...` or `BLsig...`.
///
/// Use [`PublicKey::verify`](crate::PublicKey::verify) to check it against a key and a message.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct Signature {
    curve: Curve,
    raw: Vec<u8>,
}

/// The Base58Check prefix of a generic signature (`sig...`), which doesn't identify its curve.
const GENERIC_PREFIX: &[u8] = &[0x04, 0x82, 0x2b];

impl Signature {
    /// Returns the curve of the signing key.
    pub const fn curve(&self) -> Curve {
        self.curve
    }

    /// Returns the raw bytes: 64 (ECDSA: r then s, big-endian), or 96 (BLS: compressed G2).
    pub const fn as_raw(&self) -> &[u8] {
        self.raw.as_slice()
    }

    /// Reads the raw bytes of a signature.
    ///
    /// # Errors
    /// Returns an error if the length is wrong, or if r or s of an ECDSA signature is out of range.
    pub fn from_raw(curve: Curve, bytes: &[u8]) -> Result<Self, ParseError> {
        let valid = match curve {
            Curve::Ed25519 => bytes.len() == 64,
            Curve::Secp256k1 => k256::ecdsa::Signature::from_slice(bytes).is_ok(),
            Curve::P256 => p256::ecdsa::Signature::from_slice(bytes).is_ok(),
            Curve::Bls12_381 => bytes.len() == 96,
        };
        if !valid {
            return Err(ParseError::Invalid {
                what: Self::NAME,
                curve,
            });
        }

        Ok(Self::new(curve, bytes))
    }

    /// Wraps bytes that are already known to be well formed.
    pub(crate) fn new(curve: Curve, raw: impl Into<Vec<u8>>) -> Self {
        Self {
            curve,
            raw: raw.into(),
        }
    }

    /// Parses a signature whose curve is known. Unlike `FromStr`, this also accepts the generic
    /// `sig...` encoding, which exists for every curve except BLS.
    ///
    /// # Errors
    /// Returns an error if the text isn't a signature on `curve`.
    pub fn parse(curve: Curve, text: &str) -> Result<Self, ParseError> {
        let decoded = base58::decode(Self::NAME, text)?;

        if let Some(raw) = decoded.strip_prefix(prefix(curve)) {
            return Self::from_raw(curve, raw);
        }
        if curve != Curve::Bls12_381
            && let Some(raw) = decoded.strip_prefix(GENERIC_PREFIX)
        {
            return Self::from_raw(curve, raw);
        }

        Err(ParseError::malformed(
            Self::NAME,
            wrong_prefix_message(curve),
        ))
    }

    /// Converts an ECDSA signature to its low-s form, and returns other signatures unchanged.
    ///
    /// Both (r, s) and (r, n - s) are valid ECDSA signatures. Because a block's hash covers its
    /// signature, releasing both would give one block two hashes.
    pub fn normalized(self) -> Self {
        let low = match self.curve {
            Curve::Secp256k1 => k256::ecdsa::Signature::from_slice(&self.raw)
                .map(|signature| signature.normalize_s().to_bytes().to_vec()),
            Curve::P256 => p256::ecdsa::Signature::from_slice(&self.raw)
                .map(|signature| signature.normalize_s().to_bytes().to_vec()),
            Curve::Ed25519 | Curve::Bls12_381 => return self,
        };

        let raw = low.unwrap_or(self.raw);
        Self { raw, ..self }
    }

    pub(crate) fn has_high_s(&self) -> bool {
        self.clone().normalized() != *self
    }
}

const fn prefix(curve: Curve) -> &'static [u8] {
    match curve {
        Curve::Ed25519 => &[0x09, 0xf5, 0xcd, 0x86, 0x12],
        Curve::Secp256k1 => &[0x0d, 0x73, 0x65, 0x13, 0x3f],
        Curve::P256 => &[0x36, 0xf0, 0x2c, 0x34],
        Curve::Bls12_381 => &[0x28, 0xab, 0x40, 0xcf],
    }
}

const fn wrong_prefix_message(curve: Curve) -> &'static str {
    match curve {
        Curve::Ed25519 => "does not start with edsig or sig",
        Curve::Secp256k1 => "does not start with spsig1 or sig",
        Curve::P256 => "does not start with p2sig or sig",
        Curve::Bls12_381 => "does not start with BLsig",
    }
}

impl_curve_encodings!(
    Signature,
    "signature",
    prefix,
    "edsig, spsig1, p2sig or BLsig"
);
