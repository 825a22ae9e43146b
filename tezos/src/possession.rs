//! Proofs of possession, which show that the owner of a tz4 key has its secret.

use crate::{Curve, Digest, PublicKey};

/// The message that a proof of possession signs: a raw 48-byte public key. This is normally the
/// signer's own key, but a request can name another tz4 key (`bls_pk`).
///
/// Proofs use their own domain separation tag, so they can't serve as ordinary signatures.
/// That doesn't make a proof for another key harmless, because it defeats the defense against
/// rogue keys that aggregate signatures rely on.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct ProofOfPossession {
    proved: PublicKey,
    digest: Digest,
}

impl ProofOfPossession {
    /// Creates the message for a proof by `signer`, covering `bls_pk_override` or else the signer's
    /// own key. Returns `None` unless both are tz4 keys.
    #[must_use]
    pub fn new(signer: &PublicKey, bls_pk_override: Option<PublicKey>) -> Option<Self> {
        let proved = bls_pk_override.unwrap_or_else(|| signer.clone());
        if signer.curve() != Curve::Bls12_381 || proved.curve() != Curve::Bls12_381 {
            return None;
        }

        let digest = Digest::of(proved.as_raw());
        Some(Self { proved, digest })
    }

    /// Returns the BLAKE2b-256 hash of the message.
    pub const fn digest(&self) -> Digest {
        self.digest
    }

    /// Returns the 48 bytes to sign.
    pub const fn bytes(&self) -> &[u8] {
        self.proved.as_raw()
    }
}
