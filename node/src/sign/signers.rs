//! Signs with this node's keystores, and decides whether a keystore failure is worth retrying.
//!
//! A *signature mode* says whether a signature is committed before it is released (`Recorded`), or
//! needn't be because every node would produce the same one (`Deterministic`). A *trial* is another
//! attempt with a [device](crate::keys::device) that has failed. Setting `restarting` on an error
//! marks it as transient, so that the request is retried.

use std::sync::Arc;

use raft_store::replica::{Grant, Permit, Released, Replica, Signed};
use rules::mutant::{self, Mutant};
use rules::state::SignatureMode;
use tezos::PublicKeyHash;
use tezos::message::ConsensusMessage;

use crate::cluster::Cluster;
use crate::keys::{Keyring, SignError, Signer};
use crate::request::reply::Failed;

/// Selects a signer from the keyring, taking into account what the other nodes can sign with.
#[derive(Debug)]
pub(super) struct Signers {
    cluster: Cluster,
    replica: Replica,
    keyring: Arc<Keyring>,
}

impl Signers {
    pub(super) fn new(cluster: &Cluster, replica: &Replica, keyring: &Arc<Keyring>) -> Self {
        Self {
            cluster: cluster.clone(),
            replica: replica.clone(),
            keyring: Arc::clone(keyring),
        }
    }

    /// Checks that this node could sign `message`, so that the watermark isn't raised for nothing.
    pub(super) fn check_can_sign(
        &self,
        key: PublicKeyHash,
        message: &ConsensusMessage,
    ) -> Result<(), Failed> {
        // The state must be unlocked before `signer` reads it again.
        let mode = {
            let state = self.replica.state();
            // An unknown key is left for the rules to refuse when the entry is applied.
            let Some(enrolled) = state.keys.get(&key) else {
                return Ok(());
            };

            // Replaying a recorded signature doesn't need the secret key.
            if let Some(watermark) = enrolled.watermarks.get(&(message.chain(), message.kind()))
                && watermark
                    .signature_for(message.level_round(), message.digest())
                    .is_some()
            {
                return Ok(());
            }
            enrolled.policy.signatures
        };

        self.signer(key, mode)?;
        Ok(())
    }

    /// Returns the signature mode to propose for the next message of a key in `auto` mode. Safety
    /// doesn't depend on this choice: outdated information can only cost the message in flight.
    pub(super) fn proposed_mode(&self, key: &PublicKeyHash) -> SignatureMode {
        let is_deterministic = self.is_automatic(key) && self.keyring.is_deterministic(key);
        if mutant::active(Mutant::KeystoreDecidesMode) && is_deterministic {
            return SignatureMode::Deterministic;
        }

        if is_deterministic && self.cluster.peers_are_deterministic(key) {
            SignatureMode::Deterministic
        } else {
            SignatureMode::Recorded
        }
    }

    pub(super) async fn sign_grant(
        &self,
        key: PublicKeyHash,
        grant: Grant,
    ) -> Result<Signed, Failed> {
        let result = self.signer(key, grant.signature_mode())?.sign(grant).await;
        result.map_err(|error| self.cannot_sign(key, &error))
    }

    pub(super) async fn sign_permit(
        &self,
        key: PublicKeyHash,
        permit: Permit,
    ) -> Result<Released, Failed> {
        if self.keyring.share_ring().has_only_share(&key) {
            return self.release_stored_proof(key, permit);
        }

        // Nothing is recorded for a permit. `Recorded` is just the mode that accepts any keystore.
        let result = self
            .signer(key, SignatureMode::Recorded)?
            .sign_with_permit(permit)
            .await;
        result.map_err(|error| {
            if self.keyring.device_keys().contains_key(&key) {
                // An operation that has reached one device doesn't fail over to another.
                self.failure(key, &error, error.restarting)
            } else {
                self.cannot_sign(key, &error)
            }
        })
    }

    /// Fulfills a permit for a threshold key. Shares can't sign permits, but each one includes the
    /// proof of possession that was created when the key was split.
    fn release_stored_proof(&self, key: PublicKeyHash, permit: Permit) -> Result<Released, Failed> {
        let newest_share = self
            .keyring
            .share_ring()
            .shares(&key)
            .map_err(|error| self.cannot_sign(key, &error))?
            .pop();

        newest_share
            .and_then(|share| {
                permit
                    .into_released(share.proof_of_possession().clone())
                    .ok()
            })
            .ok_or_else(|| self.cannot_sign(key, &SignError::wrong_signature()))
    }

    fn signer(&self, key: PublicKeyHash, mode: SignatureMode) -> Result<Arc<dyn Signer>, Failed> {
        let result = match self.failure_deferred_to_peer(&key) {
            Some(error) => Err(error),
            None => self.keyring.signer(&key, mode),
        };

        result.map_err(|mut error| {
            // The keyring would advise changing the key's mode, which is wrong for an `auto` key.
            if mode == SignatureMode::Deterministic
                && self.is_automatic(&key)
                && self.keyring.signer(&key, SignatureMode::Recorded).is_ok()
            {
                error.message =
                    "the key moved to an HSM or a device after this message was granted".to_owned();
            }
            self.cannot_sign(key, &error)
        })
    }

    fn is_automatic(&self, key: &PublicKeyHash) -> bool {
        self.replica
            .state()
            .keys
            .get(key)
            .is_some_and(|enrolled| enrolled.policy.signatures == SignatureMode::Auto)
    }

    /// Returns the last failure of the local hardware signer for `key`, if another node's device
    /// should be tried before this one is used again.
    ///
    /// A device may refuse a message that it has already seen, so a retry belongs on another one.
    /// The local device is used anyway if it is due for a trial, or if no peer's device is a better
    /// choice, so that one device is always left to try.
    fn failure_deferred_to_peer(&self, key: &PublicKeyHash) -> Option<SignError> {
        let failure = self.keyring.device_failure(key)?;

        // The cluster's copy of our capabilities may predate the failure.
        let mut capabilities = self.cluster.capabilities();
        capabilities.add_devices(&self.keyring);

        let is_due_for_trial = capabilities.trial_keys.contains(key);
        if is_due_for_trial || !self.cluster.should_withdraw_failed_keys(&capabilities) {
            return None;
        }
        Some(SignError {
            restarting: true,
            ..failure
        })
    }

    /// Converts a keystore error to a failure, which is transient if the keystore is restarting or
    /// another node is about to take over.
    pub(super) fn cannot_sign(&self, key: PublicKeyHash, error: &SignError) -> Failed {
        // A healthy device that rightly refuses a message causes no leadership transfer, so a retry
        // wouldn't help.
        let may_transfer =
            !self.keyring.has_healthy_device(&key) && self.cluster.would_transfer(&key);
        let is_transient =
            error.restarting || may_transfer || self.failure_deferred_to_peer(&key).is_some();

        self.failure(key, error, is_transient)
    }

    fn failure(&self, key: PublicKeyHash, error: &SignError, is_transient: bool) -> Failed {
        Failed::CannotSign {
            key,
            node: self.replica.node_id(),
            reason: error.to_string(),
            is_transient,
        }
    }
}
