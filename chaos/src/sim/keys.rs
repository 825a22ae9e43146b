//! The fixed test keys, which save generating keys for every run.
//!
//! These secret keys are public. Never bake with them.

use std::sync::{Arc, LazyLock};

use k256::ecdsa::signature::hazmat::RandomizedPrehashSigner as _;
use tezos::{Curve, Digest, PublicKey, SecretKey, Signature};

use super::rng::SimRng;

/// A key that can sign either like a key file or like an HSM.
pub struct KeyPair {
    secret: SecretKey,
    randomized: Option<RandomizedKey>,
}

/// A secret key that signs differently each time, as most HSMs do with ECDSA.
enum RandomizedKey {
    Secp256k1(k256::ecdsa::SigningKey),
    P256(p256::ecdsa::SigningKey),
}

impl KeyPair {
    pub const fn public(&self) -> &PublicKey {
        self.secret.public_key()
    }

    pub const fn secret(&self) -> &SecretKey {
        &self.secret
    }

    /// Returns whether an HSM signs the same message differently each time.
    #[must_use]
    pub const fn signs_randomly_in_hsm(&self) -> bool {
        self.randomized.is_some()
    }

    /// Signs deterministically, as a key file does.
    #[must_use]
    pub fn sign(&self, message: &[u8]) -> Signature {
        self.secret.sign(message)
    }

    /// Signs as an HSM does: with a random nonce, if the curve has one.
    #[must_use]
    pub fn sign_in_hsm(&self, message: &[u8], rng: &mut SimRng) -> Signature {
        self.randomized
            .as_ref()
            .and_then(|key| key.sign(message, rng))
            .unwrap_or_else(|| self.secret.sign(message))
    }
}

impl RandomizedKey {
    fn sign(&self, message: &[u8], rng: &mut SimRng) -> Option<Signature> {
        let digest = Digest::of(message);
        match self {
            Self::Secp256k1(key) => {
                let signature: k256::ecdsa::Signature = key
                    .sign_prehash_with_rng(rng.inner_mut(), digest.as_bytes())
                    .ok()?;
                Signature::from_raw(Curve::Secp256k1, &signature.to_bytes()).ok()
            }
            Self::P256(key) => {
                let signature: p256::ecdsa::Signature = key
                    .sign_prehash_with_rng(rng.inner_mut(), digest.as_bytes())
                    .ok()?;
                Signature::from_raw(Curve::P256, &signature.to_bytes()).ok()
            }
        }
    }
}

impl std::fmt::Debug for KeyPair {
    fn fmt(&self, out: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(out, "Pair({})", self.public().hash())
    }
}

/// Returns a test key. Each of the sets 0 to 2 contains one key per curve.
#[must_use]
pub fn pair(curve: Curve, set: usize) -> Option<Arc<KeyPair>> {
    KEYS.iter()
        .filter(|pair| pair.public().curve() == curve)
        .nth(set)
        .cloned()
}

/// Returns the key with which redundant baker 1, 2 or 3 authenticates its requests.
#[must_use]
pub fn authorized_key(client: u64) -> Option<Arc<KeyPair>> {
    pair(Curve::Ed25519, client.checked_sub(1)?.try_into().ok()?)
}

static KEYS: LazyLock<Vec<Arc<KeyPair>>> = LazyLock::new(|| {
    ENCODED_KEYS
        .iter()
        .filter_map(|text| parse_key(text))
        .map(Arc::new)
        .collect()
});

fn parse_key(text: &str) -> Option<KeyPair> {
    let secret = SecretKey::parse(text).ok()?;
    let decoded = bs58::decode(text).into_vec().ok()?;
    // The scalar lies between a 4-byte prefix and the checksum, which `parse` has verified.
    let scalar = decoded.get(4..36)?;

    let randomized = match secret.public_key().curve() {
        Curve::Ed25519 | Curve::Bls12_381 => None,
        Curve::Secp256k1 => Some(RandomizedKey::Secp256k1(
            k256::ecdsa::SigningKey::from_slice(scalar).ok()?,
        )),
        Curve::P256 => Some(RandomizedKey::P256(
            p256::ecdsa::SigningKey::from_slice(scalar).ok()?,
        )),
    };
    Some(KeyPair { secret, randomized })
}

/// SHA-256 of `quorate simulation <prefix> <set>`, in base58check.
const ENCODED_KEYS: [&str; 12] = [
    "edsk3uucfGwwRtThBTbGQNVC9LJ92hahZPuKSe7MBeA4aE6EtpEwKw",
    "BLsk2CJUxyrmySecKusqjgygShcAMLsGFMu1dn4C2khJhdkvegobP6",
    "edsk49N98MEqXNkedew5Q5gV5pegT84yUxZdmHphQcQBAVi5TqEkvu",
    "BLsk3KhJfTL6AA4xJztWPx3ML8oViyfDPMRmp1nGMYrbddj8fCEwQN",
    "edsk2gBGKhSDFKiN89bwMZNcQmg9WPQnDaQdc8fMJWDyStYmfacnVS",
    "BLsk1kuBdsVBWsQDchprd4TWAWBG1kFGsnW6G3Nmgqd4nmAk1K6HWS",
    "spsk2Fy19QHBjNt3e1uP33avXDNuniw9MRpdQs7Uk9WP3UAZnw3EkH",
    "p2sk3qGvds6D5MdTERB2gsynECCBK2aeZifmigTrorf5sYa9HubEzx",
    "spsk23MwweRrZN1eSSqddbBLGALp3cgZVpf4WjPsrDwwgjWvwuodya",
    "p2sk2ovAUQcnMwBvBTNVMuV72aCatrDDTQquAj4HWrm7VMDoJPUYT3",
    "spsk218K2rX3BpdAC1rvyHfqJqxxUa6KLhq8pwwC6GPMUoZuAYHqaM",
    "p2sk3RQV7P85VmVcM1pzCkwrtEVM5ZoSzLyzr5QPNtS7LYhtwGtA5r",
];

#[cfg(test)]
mod tests {
    use super::*;
    use crate::sim::rng::RngStream;

    #[test]
    fn every_curve_has_three_keys_that_sign_in_an_hsm() {
        let mut rng = SimRng::new(1, RngStream::Signer, 0);
        for curve in [
            Curve::Ed25519,
            Curve::Secp256k1,
            Curve::P256,
            Curve::Bls12_381,
        ] {
            for set in 0..3 {
                let pair = pair(curve, set).unwrap();
                let first = pair.sign_in_hsm(b"\x13message", &mut rng);
                let second = pair.sign_in_hsm(b"\x13message", &mut rng);
                assert_eq!(first != second, pair.signs_randomly_in_hsm(), "{curve}");

                for signature in [first, second, pair.sign(b"\x13message")] {
                    let signature = signature.normalized();
                    pair.public().verify(b"\x13message", &signature).unwrap();
                }
            }
        }
    }
}
