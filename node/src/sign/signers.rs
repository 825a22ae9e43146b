//! Finds the signer for a request, or says why this node cannot sign.

use std::sync::Arc;

use raft_store::replica::{Permit, Released};
use rules::mutant::{self, Mutant};
use rules::state::SignatureMode;
use tezos::PublicKeyHash;
use tezos::message::ConsensusMessage;

use super::SignPath;
use super::context::RequestContext;
use crate::keys::{SignError, Signer};
use crate::request::reply::Failed;

impl SignPath {
    /// Checks that this node can sign `message`, before the watermark is raised in vain. A recorded
    /// signature needs no secret key.
    pub(super) fn check_can_sign(
        &self,
        message: &ConsensusMessage,
        context: &RequestContext<'_>,
    ) -> Result<(), Failed> {
        let mode = {
            let state = self.replica.state();
            let Some(key) = state.keys.get(&context.request.key()) else {
                return Ok(());
            };
            let watermark = key.watermarks.get(&(message.chain(), message.kind()));
            let recorded = watermark.and_then(|watermark| {
                watermark.signature_for(message.level_round(), message.digest())
            });
            if recorded.is_some() {
                return Ok(());
            }
            key.policy.signatures
        };
        self.signer(mode, context).map(drop)
    }

    /// Returns the mode to propose for the next message of an automatic key. Safety doesn't depend
    /// on this choice: outdated information can only cost the message in flight.
    pub(super) fn proposed_mode(&self, key: &PublicKeyHash) -> SignatureMode {
        let is_deterministic = self.is_automatic(key)
            && self.keyring.is_deterministic(key)
            && (self.cluster.peers_are_deterministic(key)
                || mutant::active(Mutant::KeystoreDecidesMode));
        if is_deterministic {
            SignatureMode::Deterministic
        } else {
            SignatureMode::Recorded
        }
    }

    fn is_automatic(&self, key: &PublicKeyHash) -> bool {
        self.replica
            .state()
            .keys
            .get(key)
            .is_some_and(|key| key.policy.signatures == SignatureMode::Auto)
    }

    pub(super) fn signer(
        &self,
        mode: SignatureMode,
        context: &RequestContext<'_>,
    ) -> Result<Arc<dyn Signer>, Failed> {
        let key = context.request.key();
        let signer = self
            .defers_to_peer(&key)
            .map_or_else(|| self.keyring.signer(&key, mode), Err);
        signer.map_err(|mut error| {
            // The keyring's advice to edit the key doesn't apply to an automatic one.
            if mode == SignatureMode::Deterministic
                && self.is_automatic(&key)
                && self.keyring.signer(&key, SignatureMode::Recorded).is_ok()
            {
                error.what =
                    "the key moved to an HSM or a device after this message was granted".to_owned();
            }
            self.cannot_sign(&error, context)
        })
    }

    /// Returns the failure of the device with this key, if that of another node is asked first.
    fn defers_to_peer(&self, key: &PublicKeyHash) -> Option<SignError> {
        let failure = self.keyring.device_failure(key)?;
        // The failure may be newer than the capabilities.
        let mut own = self.cluster.capabilities();
        own.add_devices(&self.keyring);
        if own.trial_keys.contains(key) {
            return None;
        }
        self.cluster.leaves_failed_keys(&own).then_some(SignError {
            restarting: true,
            ..failure
        })
    }

    /// Signs what a permit owns. A share cannot, but it has the proof of possession of its key.
    pub(super) async fn sign_permit(
        &self,
        permit: Permit,
        context: &RequestContext<'_>,
    ) -> Result<Released, Failed> {
        let key = context.request.key();
        if !self.keyring.is_shared(&key) {
            // Its signature is not recorded, and the signer need not be deterministic either.
            let released = self
                .signer(SignatureMode::Recorded, context)?
                .permit(permit)
                .await;
            return released.map_err(
                |error| match self.keyring.device_keys().contains_key(&key) {
                    // No other device is asked for an operation that one has got.
                    true => self.failed(key, &error, error.restarting),
                    false => self.cannot_sign(&error, context),
                },
            );
        }
        let share = self
            .keyring
            .shares(&key)
            .map_err(|error| self.cannot_sign(&error, context))?
            .pop();
        let proof = share.and_then(|share| permit.into_released(share.possession().clone()).ok());
        proof.ok_or_else(|| self.cannot_sign(&SignError::wrong_signature(), context))
    }

    pub(super) fn cannot_sign(&self, error: &SignError, context: &RequestContext<'_>) -> Failed {
        let key = context.request.key();
        // A healthy device that rightly refuses a message causes no transfer, so a retry wouldn't help.
        let may_transfer =
            !self.keyring.has_healthy_device(&key) && self.cluster.would_transfer(&key);
        self.failed(
            key,
            error,
            error.restarting || may_transfer || self.defers_to_peer(&key).is_some(),
        )
    }

    fn failed(&self, key: PublicKeyHash, error: &SignError, soon: bool) -> Failed {
        Failed::CannotSign {
            key,
            node: self.replica.node_id(),
            reason: error.to_string(),
            soon,
        }
    }
}
