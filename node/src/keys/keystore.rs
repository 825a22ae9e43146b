//! The traits that every type of keystore implements.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::mpsc::{self, Receiver};

use futures_util::future::BoxFuture;
use raft_store::replica::{Grant, Permit, Released, Signed};
use tezos::{PublicKey, PublicKeyHash};

use super::error::SignError;
use super::share::Share;
use super::timing::KeystoreTiming;
use crate::exit::ExitError;

/// A handle to one secret key.
pub trait Signer: Send + Sync {
    /// Signs the message in `grant`, and checks the signature against the enrolled key. The grant
    /// is consumed even if signing fails.
    fn sign(&self, grant: Grant) -> BoxFuture<'static, Result<Signed, SignError>>;

    /// Like [`Self::sign`], but for a generic operation, a proof of possession or a fencing order.
    fn sign_with_permit(&self, permit: Permit) -> BoxFuture<'static, Result<Released, SignError>>;

    fn public_key(&self) -> &PublicKey;
}

pub(super) type Signers = BTreeMap<PublicKeyHash, Arc<dyn Signer>>;

/// A source of secret keys. The provided methods suit a keystore that is always ready.
pub trait Keystore: Send + Sync {
    /// Returns the signer for `key`, or any problems that could explain why it is unavailable.
    fn signer(&self, key: &PublicKeyHash) -> Result<Arc<dyn Signer>, KeystoreProblems>;

    /// Returns whether this keystore produces one signature per message, identical on every node.
    /// Only such a signature can be released without recording it first.
    fn is_deterministic(&self) -> bool;

    /// Returns the shares of a threshold key, from oldest to newest.
    fn shares(&self, _key: &PublicKeyHash) -> Vec<Arc<Share>> {
        Vec::new()
    }

    /// Returns the keys that can sign now, alone or with other nodes.
    fn public_keys(&self) -> Vec<PublicKey>;

    /// Returns which keys cannot sign, and why.
    fn problems(&self) -> KeystoreProblems {
        KeystoreProblems::default()
    }

    /// Forgets rejected PINs and device failures, so that the next [`Self::refresh`] retries them.
    fn clear_failures(&self) -> Result<(), String> {
        Ok(())
    }

    /// Starts reopening the keystore to pick up new keys. The receiver is notified when that has
    /// finished, successfully or not.
    fn refresh(&self) -> Receiver<()> {
        let (done, receiver) = mpsc::channel();
        done.send(()).ok();
        receiver
    }

    /// Checks that the files from which the keystore loaded its secrets are still intact.
    fn verify_files(&self) -> Result<(), ExitError> {
        Ok(())
    }

    /// Returns how long the keystore takes to sign.
    fn timing(&self) -> KeystoreTiming {
        KeystoreTiming::default()
    }

    /// Describes the keystore for use in error messages.
    fn name(&self) -> String;
}

/// Why some or all of a keystore's keys can't sign.
#[derive(Clone, Debug, Default, Eq, PartialEq)]
pub struct KeystoreProblems {
    /// Problems with the keystore itself, or with keys that the configuration names.
    pub errors: Vec<String>,
    /// Problems with keys that were merely discovered in the keystore.
    pub warnings: Vec<String>,
    /// Whether the keystore may just be restarting, in which case a retry could succeed.
    pub restarting: bool,
}

impl KeystoreProblems {
    pub(super) fn extend(&mut self, other: Self) {
        self.errors.extend(other.errors);
        self.warnings.extend(other.warnings);
        self.restarting |= other.restarting;
    }
}
