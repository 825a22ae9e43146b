//! Public keys and signature verification.

use blst::BLST_ERROR;
use k256::ecdsa::signature::hazmat::PrehashVerifier as _;

use super::{COMPRESSED, POSSESSION_TAG, PublicKeyHash, REJECT_INFINITY, SIGNATURE_TAG};
use crate::encoding::{TextAndBinary as _, impl_curve_encodings};
use crate::{Curve, Digest, ParseError, Signature, hash};

/// A public key, `edpk...`, `sppk...`, `p2pk...` or `BLpk...`. It is always a valid point of its
/// curve.
#[derive(Clone, Debug, Eq, Ord, PartialEq, PartialOrd)]
pub struct PublicKey {
    curve: Curve,
    raw: Vec<u8>,
}

/// Proof that a signature was verified. Only [`PublicKey`]'s methods can construct one.
#[derive(Debug, Eq, PartialEq)]
pub struct Verified(());

/// The reason that a signature failed verification.
#[derive(Clone, Copy, Debug, Eq, PartialEq, thiserror::Error)]
pub enum VerifyError {
    /// The signature and the key have different curves.
    #[error("the signature uses {signature}, but the key uses {key}")]
    Curve {
        /// The curve of the key.
        key: Curve,
        /// The curve of the signature.
        signature: Curve,
    },
    /// The ECDSA signature has a high s. [`Signature::normalized`] returns it with a low s.
    #[error("the {0} signature is not normalized (high s)")]
    HighS(Curve),
    /// The signature was made with a different key, or for a different message.
    #[error("the signature does not match this key and message")]
    Mismatch,
}

impl PublicKey {
    /// Returns the curve, which determines the signature scheme.
    pub const fn curve(&self) -> Curve {
        self.curve
    }

    /// Returns the key's address, such as `tz1...`.
    pub fn hash(&self) -> PublicKeyHash {
        PublicKeyHash::new(self.curve, hash::blake2b_160(&self.raw))
    }

    /// Returns the key as Tezos writes it after the tag: 32 bytes (Ed25519), 33 (ECDSA, compressed)
    /// or 48 (BLS, compressed G1).
    pub const fn as_raw(&self) -> &[u8] {
        self.raw.as_slice()
    }

    /// Reads the raw bytes of a key.
    ///
    /// # Errors
    /// Returns an error if the length is wrong, or the bytes are not the canonical encoding of a
    /// point that a key can have. That excludes the point at infinity, points outside the
    /// prime-order group (BLS) and points of small order (Ed25519).
    pub fn from_raw(curve: Curve, bytes: &[u8]) -> Result<Self, ParseError> {
        if bytes.len() != curve.public_key_len() {
            return Err(ParseError::Length {
                what: Self::NAME,
                expected: curve.public_key_len(),
                found: bytes.len(),
            });
        }

        // Re-encoding the point rejects noncanonical input, which would give one key a second
        // address.
        let valid = match curve {
            Curve::Ed25519 => ed25519_dalek::VerifyingKey::try_from(bytes)
                .is_ok_and(|key| !key.is_weak() && key.to_edwards().compress().0 == *bytes),
            Curve::Secp256k1 => k256::ecdsa::VerifyingKey::from_sec1_bytes(bytes)
                .is_ok_and(|key| key.to_sec1_point(COMPRESSED).as_bytes() == bytes),
            Curve::P256 => p256::ecdsa::VerifyingKey::from_sec1_bytes(bytes)
                .is_ok_and(|key| key.to_sec1_point(COMPRESSED).as_bytes() == bytes),
            Curve::Bls12_381 => blst::min_pk::PublicKey::key_validate(bytes).is_ok(),
        };
        if !valid {
            return Err(ParseError::Invalid {
                what: Self::NAME,
                curve,
            });
        }

        Ok(Self {
            curve,
            raw: bytes.to_vec(),
        })
    }

    /// Verifies a signature of `message`. As in Octez, tz4 keys sign the message itself, while
    /// other keys sign its BLAKE2b-256 hash.
    ///
    /// ECDSA signatures must have a low s, even though Octez accepts a high s for tz3. A block's
    /// hash covers its signature, so releasing both forms would give one block two hashes. To check
    /// a signature from another signer, normalize it first.
    ///
    /// # Errors
    /// Returns an error if the signature does not verify.
    pub fn verify(&self, message: &[u8], signature: &Signature) -> Result<Verified, VerifyError> {
        self.check_form(signature)?;

        let key = self.as_raw();
        let raw = signature.as_raw();
        let Digest(digest) = &Digest::of(message);
        let result = match self.curve {
            Curve::Ed25519 => ed25519_dalek::VerifyingKey::try_from(key).and_then(|key| {
                key.verify_strict(digest, &ed25519_dalek::Signature::from_slice(raw)?)
            }),
            Curve::Secp256k1 => k256::ecdsa::VerifyingKey::from_sec1_bytes(key).and_then(|key| {
                key.verify_prehash(digest, &k256::ecdsa::Signature::from_slice(raw)?)
            }),
            Curve::P256 => p256::ecdsa::VerifyingKey::from_sec1_bytes(key).and_then(|key| {
                key.verify_prehash(digest, &p256::ecdsa::Signature::from_slice(raw)?)
            }),
            Curve::Bls12_381 => return self.verify_bls(message, SIGNATURE_TAG, signature),
        };

        match result {
            Ok(()) => Ok(Verified(())),
            Err(_) => Err(VerifyError::Mismatch),
        }
    }

    /// Verifies a tz4 key's [proof of possession](crate::possession) over `message`.
    ///
    /// # Errors
    /// Returns an error if the proof does not verify or this is not a tz4 key.
    pub fn verify_possession(
        &self,
        message: &[u8],
        proof: &Signature,
    ) -> Result<Verified, VerifyError> {
        self.check_form(proof)?;
        match self.curve {
            Curve::Bls12_381 => self.verify_bls(message, POSSESSION_TAG, proof),
            Curve::Ed25519 | Curve::Secp256k1 | Curve::P256 => Err(VerifyError::Mismatch),
        }
    }

    /// Checks that `signature` is on this key's curve and normalized.
    fn check_form(&self, signature: &Signature) -> Result<(), VerifyError> {
        if signature.curve() != self.curve {
            return Err(VerifyError::Curve {
                key: self.curve,
                signature: signature.curve(),
            });
        }
        if signature.has_high_s() {
            return Err(VerifyError::HighS(self.curve));
        }
        Ok(())
    }

    fn verify_bls(
        &self,
        message: &[u8],
        tag: &[u8],
        signature: &Signature,
    ) -> Result<Verified, VerifyError> {
        let key = blst::min_pk::PublicKey::from_bytes(&self.raw)
            .map_err(|_invalid| VerifyError::Mismatch)?;
        let signature = blst::min_pk::Signature::sig_validate(signature.as_raw(), REJECT_INFINITY)
            .map_err(|_invalid| VerifyError::Mismatch)?;

        // `sig_validate` and `from_raw` have already checked that both points are in their
        // subgroups.
        let check_subgroup = false;
        let result = signature.verify(check_subgroup, message, tag, &[], &key, check_subgroup);
        if result != BLST_ERROR::BLST_SUCCESS {
            return Err(VerifyError::Mismatch);
        }
        Ok(Verified(()))
    }
}

const fn prefix(curve: Curve) -> &'static [u8] {
    match curve {
        Curve::Ed25519 => &[0x0d, 0x0f, 0x25, 0xd9],
        Curve::Secp256k1 => &[0x03, 0xfe, 0xe2, 0x56],
        Curve::P256 => &[0x03, 0xb2, 0x8b, 0x7f],
        Curve::Bls12_381 => &[0x06, 0x95, 0x87, 0xcc],
    }
}

impl_curve_encodings!(PublicKey, "public key", prefix, "edpk, sppk, p2pk or BLpk");
