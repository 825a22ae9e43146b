//! Proofs of possession, which show that the owner of a tz4 key has its secret.

use crate::{Curve, Digest, PublicKey};

/// The message of a proof of possession: the 48 bytes of a raw public key. That is the signing key,
/// or another tz4 key in the request (`bls_pk`).
///
/// It has its own domain separation tag, so a proof is never the signature of a consensus message.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct ProofOfPossession {
    proved: PublicKey,
    digest: Digest,
}

impl ProofOfPossession {
    /// Creates the message that `own` signs to prove possession of itself or of `bls_pk_override`.
    /// Only tz4 keys have one.
    #[must_use]
    pub fn new(own: &PublicKey, bls_pk_override: Option<PublicKey>) -> Option<Self> {
        let proved = bls_pk_override.unwrap_or_else(|| own.clone());
        let are_bls = [own, &proved]
            .iter()
            .all(|key| key.curve() == Curve::Bls12_381);
        let digest = Digest::of(proved.as_raw());
        are_bls.then_some(Self { proved, digest })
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
