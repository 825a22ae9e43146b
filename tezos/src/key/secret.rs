//! Generates, parses and signs with secret keys that are held in memory.

use std::fmt;

use k256::ecdsa::signature::hazmat::PrehashSigner;
use zeroize::Zeroizing;

use super::{COMPRESSED, EncryptedSecretKey, POSSESSION_TAG, PublicKey, SIGNATURE_TAG};
use crate::{Curve, Digest, ParseError, Signature, base58};

/// A secret key. Signing is deterministic on every curve.
///
/// **Invariant:** the secret is zeroized on drop, and only [`SecretKey::reveal`] and
/// [`SecretKey::to_raw`] expose it. The type is neither `Clone` nor serializable, and its `Debug`
/// output shows only the address.
pub struct SecretKey {
    // Boxed, so that moving the key leaves no copies on the stack.
    secret: Box<Secret>,
    public: PublicKey,
}

enum Secret {
    Ed25519(ed25519_dalek::SigningKey),
    Secp256k1(k256::ecdsa::SigningKey),
    P256(p256::ecdsa::SigningKey),
    Bls12_381(blst::min_pk::SecretKey),
}

/// The system's random number generator didn't provide usable bytes.
#[derive(Clone, Copy, Debug, thiserror::Error)]
pub enum RandomnessError {
    /// The generator failed.
    #[error("the system's random number generator failed: {0}")]
    Source(getrandom::Error),
    /// The bytes are out of range for a secret key. This happens by chance to one seed in 2^32 for
    /// P-256, and one in 2^128 for secp256k1.
    #[error("the generated random bytes are not a valid secret key; try again")]
    Unusable,
}

/// The Base58Check prefix of the 64-byte `edsk` encoding, which includes the public key.
const ED25519_PAIR_PREFIX: &[u8] = &[0x2b, 0xf6, 0x4e, 0x07];

impl SecretKey {
    const NAME: &str = "secret key";

    /// Creates a random key.
    ///
    /// # Errors
    /// Returns an error if the system's random number generator fails.
    pub fn generate(curve: Curve) -> Result<Self, RandomnessError> {
        let mut seed = Zeroizing::new([0; 32]);
        getrandom::fill(seed.as_mut_slice()).map_err(RandomnessError::Source)?;

        let key = match curve {
            Curve::Bls12_381 => blst::min_pk::SecretKey::key_gen(seed.as_slice(), &[])
                .map_err(|_too_short| invalid(curve))
                .and_then(|key| Self::from_secret(Secret::Bls12_381(key))),
            Curve::Ed25519 | Curve::Secp256k1 | Curve::P256 => {
                Self::from_raw(curve, seed.as_slice())
            }
        };
        key.map_err(|_too_large| RandomnessError::Unusable)
    }

    /// Reads an unencrypted secret key: `edsk...` (32 or 64 bytes), `spsk...`, `p2sk...` or
    /// `BLsk...`, with or without `unencrypted:` before it.
    ///
    /// # Errors
    /// Returns an error if the text is not an unencrypted secret key.
    pub fn parse(text: &str) -> Result<Self, ParseError> {
        if text.starts_with("encrypted:") || text.parse::<EncryptedSecretKey>().is_ok() {
            return Err(ParseError::Encrypted);
        }

        let text = text.trim_prefix("unencrypted:");
        let decoded = base58::decode(Self::NAME, text)?;
        if let Some(pair) = decoded.strip_prefix(ED25519_PAIR_PREFIX) {
            let key = pair
                .try_into()
                .ok()
                .and_then(|pair| ed25519_dalek::SigningKey::from_keypair_bytes(pair).ok())
                .ok_or_else(|| invalid(Curve::Ed25519))?;
            return Self::from_secret(Secret::Ed25519(key));
        }

        for curve in Curve::ALL {
            if let Some(raw) = decoded.strip_prefix(prefix(*curve)) {
                return Self::from_raw(*curve, raw);
            }
        }

        Err(ParseError::malformed(
            Self::NAME,
            "does not start with edsk, spsk, p2sk or BLsk",
        ))
    }

    /// Reads 32 bytes: an Ed25519 seed, a big-endian ECDSA scalar, or a *little-endian* BLS scalar,
    /// as in Octez.
    pub(super) fn from_raw(curve: Curve, raw: &[u8]) -> Result<Self, ParseError> {
        let secret = match curve {
            Curve::Ed25519 => raw
                .try_into()
                .ok()
                .map(|seed| Secret::Ed25519(ed25519_dalek::SigningKey::from_bytes(seed))),
            Curve::Secp256k1 => k256::ecdsa::SigningKey::from_slice(raw)
                .ok()
                .map(Secret::Secp256k1),
            Curve::P256 => p256::ecdsa::SigningKey::from_slice(raw)
                .ok()
                .map(Secret::P256),
            Curve::Bls12_381 => {
                let mut big_endian = Zeroizing::new(raw.to_vec());
                big_endian.reverse();
                blst::min_pk::SecretKey::from_bytes(&big_endian)
                    .ok()
                    .map(Secret::Bls12_381)
            }
        };

        Self::from_secret(secret.ok_or_else(|| invalid(curve))?)
    }

    fn from_secret(secret: Secret) -> Result<Self, ParseError> {
        let secret = Box::new(secret);
        let (curve, raw) = match &*secret {
            Secret::Ed25519(key) => (Curve::Ed25519, key.verifying_key().to_bytes().to_vec()),
            Secret::Secp256k1(key) => {
                let point = key.verifying_key().to_sec1_point(COMPRESSED);
                (Curve::Secp256k1, point.as_bytes().to_vec())
            }
            Secret::P256(key) => {
                let point = key.verifying_key().to_sec1_point(COMPRESSED);
                (Curve::P256, point.as_bytes().to_vec())
            }
            Secret::Bls12_381(key) => (Curve::Bls12_381, key.sk_to_pk().compress().to_vec()),
        };

        let public = PublicKey::from_raw(curve, &raw)?;
        Ok(Self { secret, public })
    }

    /// Copies the secret into separate memory and derives its public key again.
    ///
    /// # Errors
    /// Returns an error if memory corruption has made the secret invalid.
    pub fn duplicate(&self) -> Result<Self, ParseError> {
        Self::from_raw(self.public.curve(), self.to_raw().as_slice())
    }

    /// Returns the public key, which was derived when this key was created.
    pub const fn public_key(&self) -> &PublicKey {
        &self.public
    }

    /// Signs a message. For tz1 to tz3 keys this signs its BLAKE2b-256 hash (ECDSA with the nonce
    /// of RFC 6979 and a low s), for tz4 keys the message itself.
    #[must_use]
    pub fn sign(&self, message: &[u8]) -> Signature {
        let digest = Digest::of(message);
        let raw = match &*self.secret {
            Secret::Ed25519(key) => {
                use ed25519_dalek::Signer as _;
                key.sign(digest.as_bytes()).to_bytes().to_vec()
            }
            Secret::Secp256k1(key) => {
                let signature: k256::ecdsa::Signature = sign_rfc6979(key, digest);
                signature.to_bytes().to_vec()
            }
            Secret::P256(key) => {
                let signature: p256::ecdsa::Signature = sign_rfc6979(key, digest);
                signature.to_bytes().to_vec()
            }
            // The proof-of-possession scheme prepends nothing, so the augmentation is empty.
            Secret::Bls12_381(key) => key.sign(message, SIGNATURE_TAG, &[]).compress().to_vec(),
        };

        Signature::new(self.public.curve(), raw).normalized()
    }

    /// Signs the `message` of a [proof of possession](crate::possession) in the scheme for BLS
    /// proofs. Returns `None` unless this is a tz4 key.
    #[must_use]
    pub fn prove_possession(&self, message: &[u8]) -> Option<Signature> {
        match &*self.secret {
            Secret::Bls12_381(key) => {
                let proof = key.sign(message, POSSESSION_TAG, &[]).compress();
                Some(Signature::new(Curve::Bls12_381, proof))
            }
            Secret::Ed25519(_) | Secret::Secp256k1(_) | Secret::P256(_) => None,
        }
    }

    /// Returns the address and size of the secret, so that the caller can lock it into RAM.
    pub fn memory(&self) -> (*const u8, usize) {
        let address: *const Secret = &raw const *self.secret;
        (address.cast(), size_of::<Secret>())
    }

    /// Returns the secret key as text, as Octez exports it.
    pub fn reveal(&self) -> Zeroizing<String> {
        base58::encode_secret(prefix(self.public.curve()), self.to_raw().as_slice())
    }

    /// Returns the 32 bytes of the secret: an Ed25519 seed, a big-endian ECDSA scalar, or a
    /// little-endian BLS scalar.
    pub fn to_raw(&self) -> Zeroizing<[u8; 32]> {
        match &*self.secret {
            Secret::Ed25519(key) => Zeroizing::new(key.to_bytes()),
            Secret::Secp256k1(key) => Zeroizing::new(key.to_bytes().into()),
            Secret::P256(key) => Zeroizing::new(key.to_bytes().into()),
            Secret::Bls12_381(key) => {
                let mut raw = Zeroizing::new(key.to_bytes());
                raw.reverse();
                raw
            }
        }
    }
}

const fn prefix(curve: Curve) -> &'static [u8] {
    match curve {
        Curve::Ed25519 => &[0x0d, 0x0f, 0x3a, 0x07],
        Curve::Secp256k1 => &[0x11, 0xa2, 0xe0, 0xc9],
        Curve::P256 => &[0x10, 0x51, 0xee, 0xbd],
        Curve::Bls12_381 => &[0x03, 0x96, 0xc0, 0x28],
    }
}

const fn invalid(curve: Curve) -> ParseError {
    ParseError::Invalid {
        what: SecretKey::NAME,
        curve,
    }
}

/// Signs `digest` with the nonce of RFC 6979 (SHA-256, no additional data).
#[expect(
    clippy::expect_used,
    reason = "RFC 6979 draws nonces until one gives a signature"
)]
fn sign_rfc6979<S>(key: &impl PrehashSigner<S>, digest: Digest) -> S {
    key.sign_prehash(digest.as_bytes())
        .expect("every 32-byte digest has a signature")
}

impl fmt::Debug for SecretKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "SecretKey(of {})", self.public.hash())
    }
}
