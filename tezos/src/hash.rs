//! The BLAKE2b hashes that identify messages and public keys.

use std::fmt;
use std::str::FromStr;

use blake2::digest::consts::{U20, U32};
use blake2::{Blake2b, Digest as _};

use crate::ParseError;
use crate::encoding::{TextAndBinary, exact_array, impl_serde};

/// The BLAKE2b-256 hash of a whole message, written as lowercase hexadecimal.
#[derive(Clone, Copy, Debug, Eq, Ord, PartialEq, PartialOrd)]
pub struct Digest(pub [u8; 32]);

impl Digest {
    /// Returns the digest of `message`.
    pub fn of(message: &[u8]) -> Self {
        Self(Blake2b::<U32>::digest(message).into())
    }

    /// Returns the raw hash, which is what tz1, tz2 and tz3 keys sign.
    pub const fn as_bytes(&self) -> &[u8; 32] {
        &self.0
    }
}

/// Returns the BLAKE2b-160 hash of a raw public key.
pub(crate) fn blake2b_160(raw: &[u8]) -> [u8; 20] {
    Blake2b::<U20>::digest(raw).into()
}

impl fmt::Display for Digest {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&hex::encode(self.0))
    }
}

impl FromStr for Digest {
    type Err = ParseError;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let malformed = ParseError::Form {
            what: Self::NAME,
            problem: "is not 64 lower-case hexadecimal digits",
        };

        // Reject uppercase digits, so that each digest has exactly one text encoding.
        if text.bytes().any(|byte| byte.is_ascii_uppercase()) {
            return Err(malformed);
        }

        let mut bytes = [0; 32];
        hex::decode_to_slice(text, &mut bytes).map_err(|_not_64_digits| malformed)?;
        Ok(Self(bytes))
    }
}

impl TextAndBinary for Digest {
    const NAME: &'static str = "digest";

    fn to_binary(&self) -> Vec<u8> {
        self.0.to_vec()
    }

    fn from_binary(bytes: &[u8]) -> Result<Self, ParseError> {
        exact_array(Self::NAME, bytes).map(Self)
    }
}

impl_serde!(Digest);
