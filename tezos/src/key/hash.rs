//! Public key hashes, the addresses by which Tezos and the signer API refer to keys.

use crate::encoding::{TextAndBinary as _, exact_array, impl_curve_encodings};
use crate::{Curve, ParseError};

/// A public key hash, `tz1...` to `tz4...`: the curve and the BLAKE2b-160 hash of the raw public
/// key.
#[derive(Clone, Copy, Debug, Eq, Ord, PartialEq, PartialOrd)]
pub struct PublicKeyHash {
    curve: Curve,
    hash: [u8; 20],
}

impl PublicKeyHash {
    /// The length of the binary encoding, in bytes.
    pub const LEN: usize = 21;

    pub(crate) const fn new(curve: Curve, hash: [u8; 20]) -> Self {
        Self { curve, hash }
    }

    fn from_raw(curve: Curve, raw: &[u8]) -> Result<Self, ParseError> {
        let hash = exact_array(Self::NAME, raw)?;
        Ok(Self { curve, hash })
    }

    const fn as_raw(&self) -> &[u8] {
        &self.hash
    }

    /// Returns the curve of the key.
    pub const fn curve(&self) -> Curve {
        self.curve
    }

    /// Returns the Tezos binary encoding: the curve's tag followed by the 20-byte hash.
    pub fn to_bytes(&self) -> [u8; Self::LEN] {
        let mut bytes = [self.curve.code(); Self::LEN];
        let (_tag, hash) = bytes.split_at_mut(1);
        hash.copy_from_slice(&self.hash);
        bytes
    }

    /// Parses the Tezos binary encoding.
    ///
    /// # Errors
    /// Returns an error if the curve's tag is unknown. That includes the types of keys that Quorate
    /// doesn't support, such as tz7.
    pub fn from_bytes(bytes: &[u8; Self::LEN]) -> Result<Self, ParseError> {
        Self::from_binary(bytes)
    }
}

const fn prefix(curve: Curve) -> &'static [u8] {
    match curve {
        Curve::Ed25519 => &[0x06, 0xa1, 0x9f],
        Curve::Secp256k1 => &[0x06, 0xa1, 0xa1],
        Curve::P256 => &[0x06, 0xa1, 0xa4],
        Curve::Bls12_381 => &[0x06, 0xa1, 0xa6],
    }
}

impl_curve_encodings!(
    PublicKeyHash,
    "public key hash",
    prefix,
    "tz1, tz2, tz3 or tz4"
);
