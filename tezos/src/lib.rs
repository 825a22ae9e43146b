//! Tezos keys, hashes and signatures, and a strict decoder for the [messages](message) that bakers
//! sign.
//!
//! **Invariant:** this crate uses no clock, file, socket or async runtime, so the same input always
//! produces the same result. The only exceptions are [`SecretKey::generate`],
//! [`SecretKey::encrypt`] and [`Sharing::split`], which use the system's random number generator.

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
