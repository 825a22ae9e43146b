//! Encrypted secret keys, in the format of Octez's wallet.
//!
//! The data is 8 bytes of salt, then a NaCl secretbox (16 bytes of Poly1305 tag, 32 of XSalsa20
//! ciphertext) with an all-zero nonce. Its key is PBKDF2-HMAC-SHA512 of the password and the salt,
//! 32,768 rounds, 32 bytes (Octez, `src/lib_signer_backends/encrypted.ml`). The zero nonce is safe
//! because every key has its own salt.

use poly1305::Poly1305;
use poly1305::universal_hash::KeyInit as _;
use salsa20::XSalsa20;
use salsa20::cipher::{KeyIvInit as _, StreamCipher as _};
use sha2::Sha512;
use subtle::ConstantTimeEq as _;
use zeroize::Zeroizing;

use super::{RandomnessError, SecretKey};
use crate::encoding::{TextAndBinary as _, exact_array, impl_curve_encodings};
use crate::{Curve, ParseError};

const PBKDF2_ROUNDS: u32 = 32_768;
const SALT_LEN: usize = 8;
const TAG_LEN: usize = 16;
const SECRET_LEN: usize = 32;

/// An encrypted secret key: `encrypted:edesk...`, `spesk`, `p2esk` or `BLesk`.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct EncryptedSecretKey {
    curve: Curve,
    /// The salt, the tag and the ciphertext.
    raw: Vec<u8>,
}

/// An encrypted key could not be decrypted.
#[derive(Clone, Copy, Debug, Eq, PartialEq, thiserror::Error)]
pub enum DecryptError {
    /// The password is wrong or the ciphertext is corrupt. The two cases are indistinguishable.
    #[error("wrong password for this {0} key, or the key was altered")]
    Password(Curve),
    /// The password is right, but the data is not a secret key of this curve.
    #[error("the password is correct, but the decrypted data is not a valid {0} secret key")]
    NotAKey(Curve),
}

impl EncryptedSecretKey {
    /// Returns the curve of the key.
    pub const fn curve(&self) -> Curve {
        self.curve
    }

    /// Decrypts the key. This blocks for tens of milliseconds.
    ///
    /// # Errors
    /// Returns an error if the password is wrong or the data is not a key.
    pub fn decrypt(&self, password: &[u8]) -> Result<SecretKey, DecryptError> {
        let (salt, sealed) = self.raw.split_at(SALT_LEN);
        let (tag, ciphertext) = sealed.split_at(TAG_LEN);

        let (mut cipher, mac) = secretbox(password, salt);
        if !bool::from(mac.compute_unpadded(ciphertext).as_slice().ct_eq(tag)) {
            return Err(DecryptError::Password(self.curve));
        }

        let mut secret = Zeroizing::new(ciphertext.to_vec());
        cipher.apply_keystream(&mut secret);
        SecretKey::from_raw(self.curve, &secret)
            .map_err(|_not_a_scalar| DecryptError::NotAKey(self.curve))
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

impl SecretKey {
    /// Encrypts the key with a random salt. This blocks for tens of milliseconds.
    ///
    /// # Errors
    /// Returns an error if the system's random number generator fails.
    pub fn encrypt(&self, password: &[u8]) -> Result<EncryptedSecretKey, RandomnessError> {
        let mut salt = [0; SALT_LEN];
        getrandom::fill(&mut salt).map_err(RandomnessError::Source)?;

        let (mut cipher, mac) = secretbox(password, &salt);
        let mut sealed = self.to_raw();
        cipher.apply_keystream(sealed.as_mut_slice());
        let tag = mac.compute_unpadded(sealed.as_slice());

        let curve = self.public_key().curve();
        let raw = [&salt, tag.as_slice(), sealed.as_slice()].concat();
        Ok(EncryptedSecretKey { curve, raw })
    }
}

/// Derives the cipher and MAC of a NaCl secretbox from a password.
fn secretbox(password: &[u8], salt: &[u8]) -> (XSalsa20, Poly1305) {
    let mut key = Zeroizing::new([0; 32]);
    pbkdf2::pbkdf2_hmac::<Sha512>(password, salt, PBKDF2_ROUNDS, key.as_mut_slice());
    let mut cipher = XSalsa20::new((&*key).into(), &[0; 24].into());

    // The MAC key is the first 32 bytes of the keystream, and the message uses the rest.
    let mut mac_key = Zeroizing::new([0; 32]);
    cipher.apply_keystream(mac_key.as_mut_slice());
    let mac = Poly1305::new((&*mac_key).into());
    (cipher, mac)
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
