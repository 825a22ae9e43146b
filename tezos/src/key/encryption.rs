//! Encrypts and decrypts secret keys with a password, as Octez's wallet does.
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

use super::encrypted::{EncryptedSecretKey, SALT_LEN, TAG_LEN};
use super::secret::{RandomnessError, SecretKey};
use crate::Curve;

const PBKDF2_ROUNDS: u32 = 32_768;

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
