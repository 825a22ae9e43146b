//! Public, secret, encrypted and threshold keys, compatible with Octez.

mod encrypted;
mod encryption;
mod hash;
mod public;
mod scalar;
mod secret;
mod sharing;

pub use encrypted::EncryptedSecretKey;
pub use encryption::DecryptError;
pub use hash::PublicKeyHash;
pub use public::{PublicKey, Verified, VerifyError};
pub use secret::{RandomnessError, SecretKey};
pub use sharing::{Sharing, SharingError, SplitNumber};

/// The domain separation tag of BLS signatures in the proof-of-possession scheme (Octez,
/// `bls12_381_signature.ml`, `MinPk.Pop`).
const SIGNATURE_TAG: &[u8] = b"BLS_SIG_BLS12381G2_XMD:SHA-256_SSWU_RO_POP_";

/// The domain separation tag of BLS proofs of possession. It differs from [`SIGNATURE_TAG`], so a
/// proof never verifies as a signature, or vice versa.
const POSSESSION_TAG: &[u8] = b"BLS_POP_BLS12381G2_XMD:SHA-256_SSWU_RO_POP_";

// Names for the boolean arguments of `to_sec1_point` and `sig_validate`.
const COMPRESSED: bool = true;
const REJECT_INFINITY: bool = true;
