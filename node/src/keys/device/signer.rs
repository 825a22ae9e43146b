//! Signs grants and permits with one of a [device](crate::keys::device)'s keys.
//!
//! A device handles one request at a time, and may refuse a message that it has already signed, so
//! the latest consensus signatures are cached. Failing to sign a grant marks the key as *failed*,
//! which lets another node's device take over.

use std::sync::Arc;

use futures_util::FutureExt as _;
use futures_util::future::BoxFuture;
use raft_store::replica::{Grant, Permit, Released, Signed};
use raft_store::runtime;
use tezos::{Digest, Kind, LevelRound, PublicKey, Signature};
use tokio::time::Instant;

use super::state::{AttemptOutcome, CachedSignature, FailedAttempt, Position};
use super::transport::{AuthorizedMessage, UpstreamError};
use super::upstream::{Device, QueueGuard};
use crate::keys::{SignError, Signer};

#[derive(Clone)]
pub(super) struct DeviceSigner {
    device: Arc<Device>,
    key: PublicKey,
}

impl DeviceSigner {
    pub(super) fn new(device: Arc<Device>, key: PublicKey) -> Self {
        Self { device, key }
    }

    async fn sign_grant(self, grant: Grant) -> Result<Signed, SignError> {
        let device = &self.device;
        let hash = self.key.hash();
        let request = ConsensusRequest::new(&self.key, &grant);

        // Read the state only at the front of the queue, because the request ahead of us may be
        // signing this very message.
        let guard = self.wait_in_queue().await?;
        let is_outdated = self.has_signed_after(request.position);
        let cached = self.cached_signature(&request);

        let is_fresh = cached.is_none();
        let response = match cached {
            Some(signature) => Ok(signature),
            None => self.send(guard, grant.message(), Some(request)).await,
        };
        let signature = match response {
            Ok(signature) => signature,
            // The device is only enforcing its own watermark, so don't mark the key as failed.
            Err(error @ UpstreamError::Refused { .. }) if is_outdated => {
                return Err(SignError::new(format!(
                    "{} refused {} after signing a later message ({error}); no action is needed",
                    device.name(),
                    request.describe()
                )));
            }
            Err(error) => {
                return Err(SignError {
                    restarting: matches!(error, UpstreamError::NoResponse(_)),
                    ..self.record_failure(&request, &error.to_string())
                });
            }
        };

        match grant.into_signed(signature) {
            Ok(signed) => {
                // A cached signature says nothing about the device's current health.
                if is_fresh {
                    device.record_signature(hash);
                }
                Ok(signed)
            }
            Err(invalid) => {
                // Evict the signature first, because no failure is recorded for a cached message.
                device.update_and_notify(|state| {
                    state.key_mut(hash).cache.remove(&request.kind);
                });
                Err(self.record_failure(&request, &invalid.to_string()))
            }
        }
    }

    async fn sign_permit(self, permit: Permit) -> Result<Released, SignError> {
        if permit.is_proof() {
            return Err(SignError::new(
                "the key is in a device; create the proof of possession with the device's own \
                 tools",
            ));
        }

        // A failure here is final. If the operation is waiting for a button press, retrying on
        // another node would block that node's device as well.
        let guard = self.wait_in_queue().await?;
        let signature = self
            .send(guard, permit.message(), None)
            .await
            .map_err(|error| {
                SignError::new(format!(
                    "{} did not sign the operation ({error}); most devices sign only consensus \
                     messages",
                    self.device.name()
                ))
            })?;

        permit
            .into_released(signature)
            .map_err(|_wrong| SignError::wrong_signature())
    }

    /// Waits for earlier requests to finish, as long as the device remains reachable.
    async fn wait_in_queue(&self) -> Result<QueueGuard, SignError> {
        self.device
            .unless_unreachable(self.device.lock_queue())
            .await
            .map_err(|error| SignError {
                message: format!("{} is not responding ({error})", self.device.name()),
                restarting: true,
            })
    }

    fn has_signed_after(&self, position: Position) -> bool {
        let state = self.device.state.borrow();
        state
            .keys
            .get(&self.key.hash())
            .is_some_and(|key| key.has_signed_after(position))
    }

    /// Returns the device's earlier signature for exactly this message. The cache can't bypass the
    /// watermark or the verification, because its signatures leave only through a new grant.
    fn cached_signature(&self, request: &ConsensusRequest) -> Option<Signature> {
        let state = self.device.state.borrow();
        let key = state.keys.get(&self.key.hash())?;
        key.cache
            .get(&request.kind)
            .filter(|cached| cached.message == request.attempt.message)
            .map(|cached| cached.signature.clone())
    }

    /// Requests a signature from the device. `consensus` is `None` for a generic operation.
    async fn send(
        &self,
        guard: QueueGuard,
        message: &[u8],
        consensus: Option<ConsensusRequest>,
    ) -> Result<Signature, UpstreamError> {
        let signer = self.clone();
        let message = AuthorizedMessage(message.to_vec());

        // The request gets its own task, so that it continues, and keeps the queue locked, after
        // the caller has given up.
        let task = runtime::spawn(async move {
            let device = &signer.device;
            let attempt = consensus.map(|request| request.attempt);
            device.state.send_modify(|state| state.pending = attempt);

            // The result must be recorded before `exchange` announces the end of an outage.
            // Otherwise, a late device would look failed for a moment and could lose leadership.
            let response = device
                .exchange(&guard, signer.sign_and_cache(&message, consensus))
                .await;

            device.state.send_modify(|state| state.pending = None);
            response
        });

        self.device
            .unless_unreachable(task)
            .await?
            .map_err(|error| UpstreamError::NoResponse(error.to_string()))?
    }

    async fn sign_and_cache(
        &self,
        message: &AuthorizedMessage,
        consensus: Option<ConsensusRequest>,
    ) -> Result<Signature, UpstreamError> {
        let started = Instant::now();
        let signature = self.device.transport.sign(&self.key, message).await?;
        let Some(request) = consensus else {
            return Ok(signature);
        };

        // The caller verifies a timely signature, but has stopped waiting for a late one.
        let is_late_and_valid = started.elapsed() >= self.device.timeout
            && self.key.verify(message.bytes(), &signature).is_ok();

        let cached = CachedSignature {
            message: request.attempt.message,
            signature: signature.clone(),
        };
        self.device.state.send_modify(|state| {
            state.timing.record_signature(started);
            let key = state.key_mut(self.key.hash());
            key.record_position(request.position);
            key.cache.insert(request.kind, cached);
        });
        if is_late_and_valid {
            self.device.record_signature(self.key.hash());
        }

        Ok(signature)
    }

    /// Marks the key as failed, and returns the error for the caller.
    fn record_failure(&self, request: &ConsensusRequest, reason: &str) -> SignError {
        let hash = self.key.hash();
        let message = format!(
            "{} did not sign {} ({reason}); check its device, which Quorate will retry \
             automatically (`quorate key reload` on that node clears this error without a retry)",
            self.device.name(),
            request.describe()
        );

        tracing::warn!(key = %hash, "{message}");
        self.device.update_and_notify(|state| {
            state
                .key_mut(hash)
                .record_failure(request.attempt, message.clone());
        });
        SignError::new(message)
    }
}

impl Signer for DeviceSigner {
    fn sign(&self, grant: Grant) -> BoxFuture<'static, Result<Signed, SignError>> {
        self.clone().sign_grant(grant).boxed()
    }

    fn sign_with_permit(&self, permit: Permit) -> BoxFuture<'static, Result<Released, SignError>> {
        self.clone().sign_permit(permit).boxed()
    }

    fn public_key(&self) -> &PublicKey {
        &self.key
    }
}

/// Identifies a consensus message that is sent to the device.
#[derive(Clone, Copy)]
struct ConsensusRequest {
    kind: Kind,
    level_round: LevelRound,
    /// Orders the message relative to those of other kinds.
    position: Position,
    /// What this node reports to its peers if the device doesn't sign in time.
    attempt: FailedAttempt,
}

impl ConsensusRequest {
    fn new(key: &PublicKey, grant: &Grant) -> Self {
        let kind = grant.consensus().kind();
        let level_round = grant.consensus().level_round();
        Self {
            kind,
            level_round,
            position: Position::new(grant.consensus().chain(), level_round, kind),
            attempt: FailedAttempt {
                entry: grant.entry().index,
                message: Digest::of(&[&key.hash().to_bytes(), grant.message()].concat()),
                // A placeholder. `DeviceState::attempt` fills in the actual outcome.
                outcome: AttemptOutcome::Failed,
            },
        }
    }

    fn describe(&self) -> String {
        let LevelRound { level, round } = self.level_round;
        format!("{} {level}/{round}", self.kind)
    }
}
