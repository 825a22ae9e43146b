//! The two messages that copy a key from one token to another. Neither holds a secret.

use serde::{Deserialize, Serialize};
use sha2::{Digest as _, Sha256};
use tezos::PublicKey;

use crate::KeyName;

/// The format of [`CopyRequest`] and [`WrappedKey`].
pub(crate) const FORMAT: u32 = 1;

/// A request for a key, in the form of an RSA public key whose private half is on the target token.
///
/// An attacker who substitutes their own request receives the key, so operators must compare
/// fingerprints.
#[derive(Clone, Debug, Deserialize, Eq, PartialEq, Serialize)]
#[serde(deny_unknown_fields)]
pub struct CopyRequest {
    pub format: u32,
    /// `CKA_ID` of the RSA key pair, in hex.
    pub id: String,
    /// The modulus, in hex.
    pub modulus: String,
    /// The public exponent, in hex.
    pub exponent: String,
}

impl CopyRequest {
    /// Returns a SHA-256 of the modulus and the exponent, in groups that people can read aloud.
    pub fn fingerprint(&self) -> String {
        let mut hash = Sha256::new();
        hash.update(b"quorate copy request 1\n");
        hash.update(self.modulus.as_bytes());
        hash.update(b"\n");
        hash.update(self.exponent.as_bytes());

        let groups: Vec<String> = hash.finalize().chunks(4).map(hex::encode).collect();
        groups.join("-")
    }
}

/// A private key, encrypted with an AES key, which is encrypted with the key of a [`CopyRequest`].
#[derive(Clone, Debug, Deserialize, Eq, PartialEq, Serialize)]
#[serde(deny_unknown_fields)]
pub struct WrappedKey {
    pub format: u32,
    /// The fingerprint of the request that it answers.
    pub request: String,
    /// The name of the key in the token that sent it.
    pub name: KeyName,
    pub public_key: PublicKey,
    /// The AES key under `CKM_RSA_PKCS_OAEP` with SHA-1, in hex.
    pub wrapping_key: String,
    /// The private key, PKCS#8 under `CKM_AES_KEY_WRAP_PAD`, in hex.
    pub private_key: String,
}
