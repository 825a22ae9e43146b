//! Proofs of possession, which show that the owner of a key has its secret.
//!
//! There are two forms. The plain [`ProofOfPossession`] exists only for tz4 keys, and covers only a
//! public key. `reveal` takes it, and so does the registration of a consensus or companion key up to
//! protocol 026. From 027 on, registering any key takes a [`RegistrationProof`] instead.

use crate::encoding::TextAndBinary as _;
use crate::{ChainId, Curve, Digest, PublicKey, PublicKeyHash};

/// The message that a plain proof of possession signs: a raw 48-byte public key. This is normally the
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

/// The message with which a key agrees to be the consensus or companion key of one delegate on one
/// chain (Octez, `consensus_key_proof_message` in `operation_repr.ml`).
///
/// A tz4 key signs it with [`prove_possession`](crate::SecretKey::prove_possession), and any other
/// key with [`sign`](crate::SecretKey::sign).
///
/// **Invariant:** the message starts with a fixed label, whose first byte isn't the magic byte of
/// any other message. A proof can therefore never serve as a block, a vote or an operation.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct RegistrationProof {
    bytes: Vec<u8>,
    digest: Digest,
}

impl RegistrationProof {
    const LABEL: &[u8] = b"Tezos consensus key";

    /// Creates the message that lets `delegate` register `key` on `chain`.
    #[must_use]
    pub fn new(key: &PublicKey, chain: ChainId, delegate: PublicKeyHash) -> Self {
        let bytes = [
            Self::LABEL,
            chain.as_bytes(),
            &delegate.to_bytes(),
            &key.to_binary(),
        ]
        .concat();

        let digest = Digest::of(&bytes);
        Self { bytes, digest }
    }

    /// Returns the BLAKE2b-256 hash of the message.
    pub const fn digest(&self) -> Digest {
        self.digest
    }

    /// Returns the bytes to sign.
    pub fn bytes(&self) -> &[u8] {
        &self.bytes
    }
}
