//! Finds the signer for a request, or says why this node cannot sign.

use std::sync::Arc;

use raft_store::replica::{Permit, Released};
use rules::state::SignatureMode;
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
            let recorded =
                watermark.and_then(|watermark| watermark.signature_for(message.level_round(), message.digest()));
            if recorded.is_some() {
                return Ok(());
            }
            key.policy.signatures
        };
        self.signer(mode, context).map(drop)
    }

    pub(super) fn signer(&self, mode: SignatureMode, context: &RequestContext<'_>) -> Result<Arc<dyn Signer>, Failed> {
        let signer = self.keyring.signer(&context.request.key(), mode);
        signer.map_err(|error| self.cannot_sign(&error, context))
    }

    /// Signs what a permit owns. A share cannot, but it has the proof of possession of its key.
    pub(super) async fn sign_permit(
        &self,
        permit: Permit,
        context: &RequestContext<'_>,
    ) -> Result<Released, SignError> {
        let key = context.request.key();
        if !self.keyring.is_shared(&key) {
            // Its signature is not recorded, and the signer need not be deterministic either.
            let signer = self.keyring.signer(&key, SignatureMode::Recorded)?;
            return signer.permit(permit).await;
        }
        let share = self.keyring.shares(&key)?.pop();
        let proof = share.and_then(|share| permit.into_released(share.possession().clone()).ok());
        proof.ok_or_else(SignError::wrong_signature)
    }

    pub(super) fn cannot_sign(&self, error: &SignError, context: &RequestContext<'_>) -> Failed {
        let key = context.request.key();
        Failed::CannotSign {
            key,
            node: self.replica.node_id(),
            reason: error.to_string(),
            soon: error.restarting || self.cluster.would_transfer(&key),
        }
    }
}
