//! Encrypted secret keys, in the format of Octez's wallet.

use crate::encoding::{TextAndBinary as _, exact_array, impl_curve_encodings};
use crate::{Curve, ParseError};

pub(super) const SALT_LEN: usize = 8;
pub(super) const TAG_LEN: usize = 16;
const SECRET_LEN: usize = 32;

/// An encrypted secret key: `encrypted:edesk...`, `spesk`, `p2esk` or `BLesk`.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct EncryptedSecretKey {
    pub(super) curve: Curve,
    /// The salt, the tag and the ciphertext.
    pub(super) raw: Vec<u8>,
}

impl EncryptedSecretKey {
    /// Returns the curve of the key.
    pub const fn curve(&self) -> Curve {
        self.curve
    }

    fn from_raw(curve: Curve, raw: &[u8]) -> Result<Self, ParseError> {
        let raw: [u8; SALT_LEN + TAG_LEN + SECRET_LEN] = exact_array(Self::NAME, raw)?;
        Ok(Self {
            curve,
            raw: raw.to_vec(),
        })
    }

    const fn as_raw(&self) -> &[u8] {
        self.raw.as_slice()
    }
}

const fn prefix(curve: Curve) -> &'static [u8] {
    match curve {
        Curve::Ed25519 => &[0x07, 0x5a, 0x3c, 0xb3, 0x29],
        Curve::Secp256k1 => &[0x09, 0xed, 0xf1, 0xae, 0x96],
        Curve::P256 => &[0x09, 0x30, 0x39, 0x73, 0xab],
        Curve::Bls12_381 => &[0x02, 0x05, 0x1e, 0x35, 0x19],
    }
}

impl_curve_encodings!(
    EncryptedSecretKey,
    "encrypted secret key",
    prefix,
    "edesk, spesk, p2esk or BLesk",
    scheme = "encrypted:"
);
