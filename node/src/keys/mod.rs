//! The secret keys of this node.
//!
//! A [`Signer`] signs only the message that a grant or a permit owns. A [`Keystore`] has signers, and
//! perhaps shares of keys that no node has.
//!
//! **Invariant:** no function signs bytes that a caller chooses. Functions that take a message and
//! a key are private to the signer that took the message out of a grant or a permit.
//!
//! # To add a kind of keystore
//!
//! 1. Write a file like `token.rs`, which implements `Signer` and `Keystore`. `is_deterministic` must return
//!    `false`, unless every node always makes the same signature. A signer must give up after `sign_timeout`. While it
//!    cannot sign, `Keystore::signer` must return an error, so that another node becomes the leader.
//! 2. Add its settings to `Table` in `node/src/config/keystore/mod.rs` and to `deploy/node.toml`. Add a variant to
//!    `Backend` and `KeystoreConfig`, and read it in `Table::check`, which also lists the settings that other kinds
//!    must not have. Then run `make reference`.
//! 3. Start it in `Keyring::start`, in `keyring/mod.rs`. The compiler then shows the other places.

pub mod credential;
pub mod delivery;
pub mod device;
mod error;
pub mod file;
pub mod file_lock;
mod file_store;
mod keyring;
pub(crate) mod memory;
pub mod password;
pub mod pin;
pub mod sealed;
mod sealed_store;
pub mod share;
pub mod share_file;
pub mod shared_keys;
mod timing;
pub mod token;

#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::mpsc::{self, Receiver};

use futures_util::future::BoxFuture;
use raft_store::replica::{Grant, Permit, Released, Signed};
use serde::{Deserialize, Serialize};
use tezos::printed::read_some_line;
use tezos::{PublicKey, PublicKeyHash};

use crate::config::KeystoreConfig;
pub use error::SignError;
pub use keyring::{Keyring, no_bakers};
use share::Share;
pub use timing::KeystoreTiming;

/// A secret key.
pub trait Signer: Send + Sync {
    /// Signs the message that the grant owns, and checks the signature against the enrolled key. An
    /// error uses up the grant too.
    fn sign(&self, grant: Grant) -> BoxFuture<'static, Result<Signed, SignError>>;

    /// Signs the message that the permit owns, likewise.
    fn permit(&self, permit: Permit) -> BoxFuture<'static, Result<Released, SignError>>;

    /// Returns the public key.
    fn public_key(&self) -> &PublicKey;
}

/// Signers by public key hash.
type Signers = BTreeMap<PublicKeyHash, Arc<dyn Signer>>;

/// A source of secret keys. The provided methods suit a keystore that is always ready.
pub trait Keystore: Send + Sync {
    /// Returns the signer of a key, or why there may be none.
    ///
    /// # Errors
    /// Returns what [`Self::problems`] does.
    fn signer(&self, key: &PublicKeyHash) -> Result<Arc<dyn Signer>, KeystoreProblems>;

    /// Returns whether this keystore produces one signature per message, identical on every node.
    /// Only such a signature can be released without recording it first.
    fn is_deterministic(&self) -> bool;

    /// Returns the shares of a key, the newest last.
    fn shares(&self, _key: &PublicKeyHash) -> Vec<Arc<Share>> {
        Vec::new()
    }

    /// Returns the keys that can sign now, alone or with other nodes.
    fn public_keys(&self) -> Vec<PublicKey>;

    /// Returns which keys cannot sign, and why.
    fn problems(&self) -> KeystoreProblems {
        KeystoreProblems::default()
    }

    /// Allows to try a rejected PIN once more, at the next [`Self::refresh`], or a device that has failed.
    fn try_again(&self) -> Result<(), String> {
        Ok(())
    }

    /// Opens the keystore again to find new keys. The receiver gets a value when that has succeeded
    /// or failed.
    fn refresh(&self) -> Receiver<()> {
        let (done, receiver) = mpsc::channel();
        done.send(()).ok();
        receiver
    }

    /// Returns how long the keystore takes to sign.
    fn timing(&self) -> KeystoreTiming {
        KeystoreTiming::default()
    }

    /// Returns a name for messages.
    fn name(&self) -> String;
}

/// Whether one node can sign with one key.
#[derive(Clone, Debug, Deserialize, Eq, PartialEq, Serialize)]
pub struct KeyStatus {
    /// The key.
    pub key: PublicKeyHash,
    /// Whether the node signs the same message the same way each time. None if it cannot use the
    /// secret key now.
    pub deterministic: Option<bool>,
    /// Why the node cannot sign with the key as it is enrolled.
    #[serde(deserialize_with = "read_some_line")]
    pub error: Option<String>,
}

/// Why keys of a keystore cannot sign.
#[derive(Clone, Debug, Default, Eq, PartialEq)]
pub struct KeystoreProblems {
    /// Errors of a keystore, or of keys in the configuration.
    pub errors: Vec<String>,
    /// Errors of other keys in a keystore.
    pub warnings: Vec<String>,
    /// Whether the keystore worked a moment ago, so it may be restarting.
    pub restarting: bool,
}

impl KeystoreProblems {
    fn extend(&mut self, other: Self) {
        self.errors.extend(other.errors);
        self.warnings.extend(other.warnings);
        self.restarting |= other.restarting;
    }
}

/// Returns the files of all keystores that have a key or a share, also those of an interrupted import.
pub fn secret_files(
    keystores: &[KeystoreConfig],
) -> impl Iterator<Item = (PublicKeyHash, PathBuf)> {
    let files = keystores
        .iter()
        .filter_map(KeystoreConfig::dir)
        .flat_map(std::fs::read_dir)
        .flatten()
        .flatten();
    files.filter_map(|file| {
        Some((
            file.path().file_prefix()?.to_str()?.parse().ok()?,
            file.path(),
        ))
    })
}

/// Returns those that are no shares.
pub fn whole_key_files(
    keystores: &[KeystoreConfig],
) -> impl Iterator<Item = (PublicKeyHash, PathBuf)> {
    secret_files(keystores).filter(|(_, path)| {
        !path
            .file_name()
            .unwrap_or_default()
            .to_string_lossy()
            .contains(".share")
    })
}
