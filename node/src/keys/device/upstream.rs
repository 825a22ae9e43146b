//! Queues the requests to one upstream signer, and tracks whether it is reachable and healthy.
//!
//! An [outage](super::state) lasts from a request that gets no timely response until the next
//! response. During one, signing requests fail immediately, and only health checks reach the
//! signer.
//!
//! A request has two time limits. After `Device::timeout`, its caller gives up so that another node
//! can sign. The request itself keeps the queue locked until `RESPONSE_TIME_MAX`, because the
//! device may still be working on it. Signing callers have no timer of their own: `exchange`
//! declares the outage, and `unless_unreachable` then releases them all, including those that are
//! still queued.

use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use status::manual;
use tezos::PublicKeyHash;
use tokio::sync::{Mutex, OwnedMutexGuard, watch};
use tokio::time::{Instant, timeout};

use super::state::{DeviceState, KeyState, RESPONSE_TIME_MAX};
use super::transport::{UpstreamError, UpstreamTransport};
use crate::keys::SignError;

/// Exclusive permission to send a request to the device.
pub(super) type QueueGuard = OwnedMutexGuard<()>;

/// An upstream signer, shared by all of its keys and by the health check task.
pub(super) struct Device {
    pub(super) transport: Box<dyn UpstreamTransport>,
    /// How long a caller waits for a response, not counting the time in the queue.
    pub(super) timeout: Duration,
    /// tokio's mutex is fair, so requests reach the device in order of arrival.
    queue: Arc<Mutex<()>>,
    pub(super) state: watch::Sender<DeviceState>,
    changes: watch::Sender<()>,
}

impl Device {
    pub(super) fn new(
        transport: Box<dyn UpstreamTransport>,
        keys: impl IntoIterator<Item = PublicKeyHash>,
        timeout: Duration,
        changes: watch::Sender<()>,
    ) -> Self {
        let keys = keys
            .into_iter()
            .map(|key| (key, KeyState::default()))
            .collect();
        let state = watch::Sender::new(DeviceState {
            keys,
            ..DeviceState::default()
        });
        Self {
            transport,
            timeout,
            queue: Arc::default(),
            state,
            changes,
        }
    }

    pub(super) fn name(&self) -> String {
        format!("the signer at {}", self.transport)
    }

    /// Updates the state, and tells the node that the set of usable keys may have changed.
    pub(super) fn update_and_notify(&self, update: impl FnOnce(&mut DeviceState)) {
        self.state.send_modify(update);
        self.changes.send_replace(());
    }

    /// Records that a key has produced a valid consensus signature, which clears its failure.
    pub(super) fn record_signature(&self, hash: PublicKeyHash) {
        let had_failed = self
            .state
            .borrow()
            .keys
            .get(&hash)
            .is_some_and(|key| key.failure().is_some());
        self.state
            .send_modify(|state| state.key_mut(hash).record_signature());

        if had_failed {
            tracing::info!(key = %hash, "{} is signing again", self.name());
        }
    }

    /// Describes what is wrong with a key and how to fix it, if anything is.
    pub(super) fn problem(&self, state: &DeviceState, hash: &PublicKeyHash) -> Option<SignError> {
        let key = state.keys.get(hash)?;
        if let Some(outage) = &state.outage {
            let problem = format!(
                "is not responding ({}); check that it is running and that its device is not slow \
                 or hung",
                outage.reason
            );
            return Some(SignError {
                message: format!("{} {problem}", self.name()),
                restarting: outage.since.elapsed() < RESPONSE_TIME_MAX,
            });
        }

        match &key.last_check {
            None => Some(SignError {
                message: format!("{} has not been checked yet", self.name()),
                restarting: true,
            }),
            Some(Err(cause)) => {
                let problem = describe_failed_check(hash, cause);
                Some(SignError::new(format!("{} {problem}", self.name())))
            }
            Some(Ok(_)) => key
                .failure()
                .map(|failure| SignError::new(&failure.description)),
        }
    }

    pub(super) async fn lock_queue(&self) -> QueueGuard {
        Arc::clone(&self.queue).lock_owned().await
    }

    /// Runs `request`, and records whether the device responded in time.
    pub(super) async fn exchange<T>(
        &self,
        _guard: &QueueGuard,
        request: impl Future<Output = Result<T, UpstreamError>>,
    ) -> Result<T, UpstreamError> {
        let mut request = pin!(request);
        let started = Instant::now();
        let response = match timeout(self.timeout, &mut request).await {
            Ok(response) => response,
            Err(_elapsed) => {
                // Declaring an outage releases the callers that wait in `unless_unreachable`.
                let reason = format!("timed out after {} ms", self.timeout.as_millis());
                self.update_and_notify(|state| {
                    state.set_outage(Some(reason.clone()));
                    state.timing.overdue_request = Some(started);
                });

                // Keep waiting, because the device may still sign and would then refuse a retry.
                timeout(RESPONSE_TIME_MAX.saturating_sub(self.timeout), request)
                    .await
                    .unwrap_or(Err(UpstreamError::NoResponse(reason)))
            }
        };

        // Any response ends an outage, even a refusal.
        let outage = match &response {
            Err(UpstreamError::NoResponse(reason)) => Some(reason.clone()),
            Ok(_) | Err(UpstreamError::Refused { .. }) => None,
        };
        if outage.is_some() || self.state.borrow().outage.is_some() {
            self.update_and_notify(|state| {
                state.set_outage(outage);
                state.timing.overdue_request = None;
            });
        }

        response
    }

    /// Awaits `work`, but gives up as soon as the device is considered unreachable.
    pub(super) async fn unless_unreachable<T>(
        &self,
        work: impl Future<Output = T>,
    ) -> Result<T, UpstreamError> {
        let mut updates = self.state.subscribe();
        let outage = async {
            let state = updates
                .wait_for(|state| state.outage.is_some())
                .await
                .ok()?;
            state.outage.clone()
        };

        // Check for an outage first, so that no request starts during one even with a free queue.
        tokio::select! {
            biased;
            Some(outage) = outage => Err(UpstreamError::NoResponse(outage.reason)),
            output = work => Ok(output),
        }
    }

    pub(super) async fn run_health_checks(self: Arc<Self>) {
        let mut state = self.state.subscribe();
        loop {
            // Wait for the queue before consulting the schedule, because a request in progress may
            // succeed and make the check unnecessary.
            let guard = self.lock_queue().await;
            let Some((delay, key)) = state.borrow_and_update().next_check() else {
                return;
            };

            if delay.is_zero() {
                self.check(&guard, key).await;
            } else {
                drop(guard);
                timeout(delay, state.changed()).await.ok();
            }
        }
    }

    /// Runs one health check for a key and records the result.
    pub(super) async fn check(&self, guard: &QueueGuard, hash: PublicKeyHash) {
        let previous = self
            .state
            .borrow()
            .keys
            .get(&hash)
            .and_then(|key| key.last_check.clone());
        let has_passed_check = self
            .state
            .borrow()
            .keys
            .get(&hash)
            .is_some_and(|key| key.has_passed_check);

        let request = async {
            let key = match &previous {
                Some(Ok(key)) => key.clone(),
                Some(Err(_)) | None => self.transport.public_key(hash).await?,
            };
            match self.transport.check(&key).await {
                Ok(()) => self
                    .state
                    .send_modify(|state| state.key_mut(hash).has_passed_check = true),
                // A policy would refuse the check every time. If the check used to pass, something
                // has broken instead.
                Err(error) if error.may_be_policy_refusal() && !has_passed_check => {}
                Err(error) => return Err(error),
            }
            Ok(key)
        };
        let result = self.exchange(guard, request).await;

        let has_changed = previous.is_none_or(|previous| previous.is_ok() != result.is_ok());
        if has_changed {
            match &result {
                Ok(_) => tracing::info!(key = %hash, "{} is ready", self.name()),
                Err(error) => {
                    tracing::warn!(key = %hash, %error, "{} failed its health check", self.name())
                }
            }
        }
        self.update_and_notify(|state| state.key_mut(hash).record_check(result));
    }
}

/// Completes a sentence that starts with the device's name.
fn describe_failed_check(hash: &PublicKeyHash, error: &UpstreamError) -> String {
    match error.http_status() {
        Some(401) => "requires request authentication; disable it on that signer, because Quorate \
                      authenticates your baker's requests itself"
            .to_owned(),
        Some(404) => {
            format!("cannot use {hash}; unlock its device, and check that it has this key")
        }
        Some(403) => format!(
            "failed its health check for {hash} ({error}); check that its configuration lists the \
             key and allows failing_noop, and that it can access its vault"
        ),
        _ => format!(
            "failed its health check for {hash} ({error}); plug in and unlock the device that \
             holds this key (see {})",
            manual::page("hardware-signers")
        ),
    }
}
