//! Stores this node's secret keys and signs with them.
//!
//! The [`Keyring`] looks a key up across the node's [`Keystore`]s. It returns a [`Signer`] for a
//! full key, or this node's shares of a threshold key. There are four types of keystore:
//!
//! | Module | Where the keys are |
//! |---|---|
//! | `file_store` | Files encrypted with a password |
//! | `sealed_store` | Files encrypted by an HSM or a TPM |
//! | [`token`] | Inside an HSM |
//! | [`device`] | Behind an upstream signer |
//!
//! **Invariant:** callers can't choose the bytes to sign. Any function that signs raw bytes is
//! private to the keystore that took them from a grant or a permit.
//!
//! # Adding a keystore type
//!
//! 1. Implement `Signer` and `Keystore`, using `token.rs` as a model. `is_deterministic` must
//!    return `false` unless every node always produces the same signature, and a signer must give
//!    up after `sign_timeout`. While the keystore can't sign, `Keystore::signer` must return an
//!    error so that leadership moves to another node.
//! 2. Add its settings to `RawKeystore` in `node/src/config/keystore.rs` and to
//!    `deploy/node.toml`. Add a variant to `Backend` and `KeystoreConfig`, parse it in
//!    `RawKeystore::check`, and extend `Backend::unsupported_settings`. Then run `make reference`.
//! 3. Start it from [`Keyring::start`]. The compiler will point out the remaining places.

pub mod credential;
pub mod delivery;
pub mod device;
mod error;
pub mod file;
pub mod file_lock;
mod file_store;
mod keyring;
mod keystore;
pub(crate) mod memory;
mod mlock;
pub mod password;
pub mod pin;
mod private_file;
mod scan;
pub mod sealed;
mod sealed_store;
pub mod share;
pub mod share_file;
pub mod threshold_keys;
mod timing;
pub mod token;

#[cfg(test)]
mod tests;

pub use error::SignError;
pub use keyring::{KeyStatus, Keyring, PastFailures, ShareRing, no_authorized_key_message};
pub use keystore::{Keystore, KeystoreProblems, Signer};
pub use scan::{scan_full_key_files, secret_files};
pub use timing::KeystoreTiming;
