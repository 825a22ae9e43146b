//! Tezos keys, hashes and signatures, and a strict decoder for the [messages](message) that bakers
//! sign.
//!
//! **Invariant:** this crate uses no clock, file, socket or async runtime, so the same input always
//! produces the same result. The only exceptions are [`SecretKey::generate`],
//! [`SecretKey::encrypt`] and [`Sharing::split`], which use the system's random number generator.
//!
//! # Example
//!
//! Decode an attestation, read the fields that its high watermark depends on, and verify its
//! signature:
//!
//! ```
//! use tezos::message::SignableMessage;
//! use tezos::{ChainId, Kind, PublicKey, Signature};
//!
//! fn main() -> Result<(), Box<dyn std::error::Error>> {
//!     let key: PublicKey = "edpkvRhA1pR2GU3UtUy7qkUj4ZHae6Mv84khijPVhrHXiFAg9raMFD".parse()?;
//!     let bytes = hex::decode(concat!(
//!         "13",       // magic byte
//!         "7a06a770", // chain
//!         "ddfe266ea42be73c4d13abe26df8fea81f42392392429941ec15e0c70d6fb0c1", // branch
//!         "15",       // operation tag
//!         "0000",     // committee slot
//!         "00000009", // level
//!         "00000000", // round
//!         "49ab853809e3249d119e69cc847d384e68491ece2696b2fed6cf6f29d763ca40", // payload hash
//!     ))?;
//!
//!     // The decoder needs the curve, because tz4 keys attest in a different layout.
//!     let message = SignableMessage::decode(key.curve(), bytes)?;
//!     let SignableMessage::Consensus(attestation) = message else {
//!         return Err("expected a consensus message".into());
//!     };
//!     assert_eq!(attestation.kind(), Kind::Attestation);
//!     assert_eq!(attestation.chain(), ChainId::MAINNET);
//!     assert_eq!(attestation.level_round().level.get(), 9);
//!
//!     let signature: Signature =
//!         "edsigtwWHsHuf1cuTn78YNV6GWCL8NiNyFjm32DCzxcx3AnyUobzPwT8ijDzSkkJByJCiCBEdUvG9RxgVeW2DVM3cQ6RzdwPzr3"
//!             .parse()?;
//!     key.verify(attestation.bytes(), &signature)?;
//!     assert!(key.verify(b"another message", &signature).is_err());
//!     Ok(())
//! }
//! ```

#![warn(missing_docs, clippy::missing_errors_doc)]

pub mod authentication;
mod base58;
mod chain;
mod coded_enum;
mod curve;
mod encoding;
mod error;
mod hash;
mod key;
mod level_round;
pub mod message;
mod mutez;
pub mod possession;
pub mod sanitize;
mod signature;
pub mod user_input;

pub use chain::ChainId;
pub use curve::{Curve, TextPrefixes};
pub use error::ParseError;
pub use hash::Digest;
pub use key::{
    DecryptError, EncryptedSecretKey, PublicKey, PublicKeyHash, RandomnessError, SecretKey,
    Sharing, SharingError, SplitNumber, Verified, VerifyError,
};
pub use level_round::{Level, LevelRound, Round};
pub use message::{Ballot, Kind, OperationName};
pub use mutez::Mutez;
pub use signature::Signature;
