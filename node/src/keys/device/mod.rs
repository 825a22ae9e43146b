//! Keys behind another signer on this machine, which has them in a device or a KMS. Both are called a device here.
//!
//! A device is slow, takes one request at a time, and refuses a message that it has signed. So:
//!
//! - its signatures are always recorded, and a repeated request does not reach it;
//! - no request is cancelled. After the time limit the caller gets an error, and a late signature is kept for the next
//!   grant of that message;
//! - a consensus message that fails marks the key as failed, and `cluster/capabilities` chooses whose device is asked
//!   next. A valid consensus signature clears the mark, but time alone doesn't. Refusing an operation, or a message
//!   older than one that the device has signed, is no failure.
//!
//! **Invariant:** the watermark of a device decides nothing for us. It gets only the message of a grant or a permit, or
//! a fixed check.

pub mod listeners;
mod state;
mod wire;

#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::pin::pin;
use std::sync::Arc;
use std::sync::mpsc::{Receiver, channel};
use std::time::Duration;

use futures_util::FutureExt as _;
use futures_util::future::BoxFuture;
use raft_store::replica::{Grant, Permit, Released, Signed};
use raft_store::runtime;
use tezos::{Digest, Kind, PublicKey, PublicKeyHash, Signature};
use tokio::runtime::Handle;
use tokio::sync::{Mutex, OwnedMutexGuard, watch};
use tokio::task::JoinSet;
use tokio::time::{Instant, timeout};

pub(crate) use self::state::TRIAL_AFTER;
pub use self::state::{Answer, Attempt};
use self::state::{DeviceState, KeyState, Position, RESPONSE_TIME_MAX};
pub use self::wire::{Allowed, Wire, WireError, ask_public_key};
use super::{Keystore, KeystoreProblems, KeystoreTiming, SignError, Signer};

/// The keystore of one signer.
pub(super) struct DeviceKeystore {
    device: Arc<Device>,
    runtime: Handle,
    _checker: JoinSet<()>,
}

struct Device {
    wire: Box<dyn Wire>,
    /// The time limit of a request, from when it is sent.
    limit: Duration,
    queue: Arc<Mutex<()>>,
    state: watch::Sender<DeviceState>,
    changes: watch::Sender<()>,
}

/// The right to send a request.
type QueueGuard = OwnedMutexGuard<()>;

impl DeviceKeystore {
    /// Starts the checks. Notifies `changes` when a key may have come or gone.
    pub(super) fn start(
        wire: Box<dyn Wire>,
        keys: impl IntoIterator<Item = PublicKeyHash>,
        limit: Duration,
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
        let device = Arc::new(Device {
            wire,
            limit,
            queue: Arc::default(),
            state,
            changes,
        });
        let mut checker = JoinSet::new();
        checker.spawn(runtime::within(Arc::clone(&device).run_health_checks()));
        Self {
            device,
            runtime: Handle::current(),
            _checker: checker,
        }
    }

    /// Returns each key, with its [`DeviceState::attempt`].
    pub(super) fn keys(&self) -> BTreeMap<PublicKeyHash, Option<Attempt>> {
        let state = self.device.state.borrow();
        state
            .keys
            .keys()
            .map(|key| (*key, state.attempt(key)))
            .collect()
    }

    /// Returns the keys that pass their checks, and whose failure is old enough for another try.
    pub(super) fn trial_keys(&self) -> Vec<PublicKeyHash> {
        let state = self.device.state.borrow();
        let due = state
            .keys
            .iter()
            .filter(|(hash, key)| state.ready_key(hash).is_some() && key.is_due_for_trial());
        due.map(|(hash, _)| *hash).collect()
    }

    pub(super) fn is_healthy(&self, key: &PublicKeyHash) -> bool {
        let state = self.device.state.borrow();
        state.ready_key(key).is_some() && state.attempt(key).is_none()
    }

    /// Describes the failure of a key that is ready.
    pub(super) fn failure(&self, key: &PublicKeyHash) -> Option<SignError> {
        let state = self.device.state.borrow();
        state
            .ready_key(key)
            .and_then(|_| self.device.problem(&state, key))
    }
}

impl Keystore for DeviceKeystore {
    fn signer(&self, key: &PublicKeyHash) -> Result<Arc<dyn Signer>, KeystoreProblems> {
        let state = self.device.state.borrow();
        match (state.ready_key(key), self.device.problem(&state, key)) {
            (Some(key), _) => Ok(Arc::new(DeviceSigner {
                device: Arc::clone(&self.device),
                key: key.clone(),
            })),
            (None, Some(SignError { what, restarting })) => Err(KeystoreProblems {
                errors: vec![what],
                warnings: Vec::new(),
                restarting,
            }),
            (None, None) => Err(KeystoreProblems::default()),
        }
    }

    fn is_deterministic(&self) -> bool {
        false
    }

    fn public_keys(&self) -> Vec<PublicKey> {
        let state = self.device.state.borrow();
        state
            .keys
            .keys()
            .filter_map(|key| state.ready_key(key))
            .cloned()
            .collect()
    }

    fn problems(&self) -> KeystoreProblems {
        let state = self.device.state.borrow();
        let mut errors = Vec::from_iter(
            state
                .keys
                .keys()
                .filter_map(|key| Some(self.device.problem(&state, key)?.what)),
        );
        errors.dedup();
        KeystoreProblems {
            errors,
            ..KeystoreProblems::default()
        }
    }

    fn try_again(&self) -> Result<(), String> {
        self.device
            .change(|state| state.keys.values_mut().for_each(KeyState::clear_failure));
        Ok(())
    }

    fn refresh(&self) -> Receiver<()> {
        let ((done, result), device, keys) = (channel(), Arc::clone(&self.device), self.keys());
        self.runtime.spawn(async move {
            for key in keys.into_keys() {
                device.check(&device.lock_queue().await, key).await;
            }
            done.send(()).ok();
        });
        result
    }

    fn timing(&self) -> KeystoreTiming {
        self.device.state.borrow().timing
    }

    fn name(&self) -> String {
        self.device.name()
    }
}

impl Device {
    fn name(&self) -> String {
        format!("the signer at {}", self.wire)
    }

    fn change(&self, change: impl FnOnce(&mut DeviceState)) {
        self.state.send_modify(change);
        self.changes.send_replace(());
    }

    fn record_signature(&self, hash: PublicKeyHash) {
        let had_failed = self
            .state
            .borrow()
            .keys
            .get(&hash)
            .is_some_and(|key| key.failure().is_some());
        self.state
            .send_modify(|state| state.key(hash).record_signature());
        if had_failed {
            tracing::info!(key = %hash, "{} is signing again", self.name());
        }
    }

    /// Says what is wrong with a key, and what to do.
    fn problem(&self, state: &DeviceState, hash: &PublicKeyHash) -> Option<SignError> {
        let key = state.keys.get(hash)?;
        let (what, restarting) = match (&state.silent, &key.last_check) {
            (Some((since, why)), _) => (
                format!("does not answer ({why}); it is stopped, or its device is slow or hung"),
                since.elapsed() < RESPONSE_TIME_MAX,
            ),
            (None, None) => ("is not checked yet".to_owned(), true),
            (None, Some(Ok(_))) => return key.failure().map(|failure| SignError::new(&failure.what)),
            (None, Some(Err(WireError::Refused { status: Some(401), .. }))) => (
                "wants signed requests; turn that off there, because Quorate checks those of your baker".to_owned(),
                false,
            ),
            (None, Some(Err(WireError::Refused { status: Some(404), .. }))) => {
                (format!("cannot use {hash}; unlock its device, and check that it has this key"), false)
            }
            (None, Some(Err(error @ WireError::Refused { status: Some(403), .. }))) => {
                let next = "check that its configuration lists the key and allows failing_noop, and that it can access its vault";
                (format!("failed its check of {hash} ({error}); {next}"), false)
            }
            (None, Some(Err(error))) => {
                let next = "plug in and unlock the device with this key, and see devices.md";
                (format!("failed its check of {hash} ({error}); {next}"), false)
            }
        };
        Some(SignError {
            what: format!("{} {what}", self.name()),
            restarting,
        })
    }

    async fn lock_queue(&self) -> QueueGuard {
        Arc::clone(&self.queue).lock_owned().await
    }

    /// Sends a request, and notes whether the signer answers in time.
    async fn exchange<T>(
        &self,
        _: &QueueGuard,
        request: impl Future<Output = Result<T, WireError>>,
    ) -> Result<T, WireError> {
        let (mut request, late) = (pin!(request), || {
            format!("nothing within {} ms", self.limit.as_millis())
        });
        let started = Instant::now();
        let answer = match timeout(self.limit, &mut request).await {
            Ok(answer) => answer,
            Err(_elapsed) => {
                self.change(|state| {
                    state.set_silent(Some(late()));
                    state.timing.overdue_request = Some(started);
                });
                let answer = timeout(RESPONSE_TIME_MAX.saturating_sub(self.limit), request).await;
                answer.unwrap_or_else(|_elapsed| Err(WireError::Silent(late())))
            }
        };
        let silent = if let Err(WireError::Silent(why)) = &answer {
            Some(why.clone())
        } else {
            None
        };
        if silent.is_some() || self.state.borrow().silent.is_some() {
            self.change(|state| {
                state.set_silent(silent);
                state.timing.overdue_request = None;
            });
        }
        answer
    }

    /// Does some work, unless the signer is silent before its end.
    async fn unless_unreachable<T>(&self, work: impl Future<Output = T>) -> Result<T, WireError> {
        let mut state = self.state.subscribe();
        let silent = async {
            state
                .wait_for(|state| state.silent.is_some())
                .await
                .ok()?
                .silent
                .clone()
        };
        tokio::select! {
            biased;
            Some((_, why)) = silent => Err(WireError::Silent(why)),
            done = work => Ok(done),
        }
    }

    async fn run_health_checks(self: Arc<Self>) {
        let mut state = self.state.subscribe();
        loop {
            // First, because the request in progress may make a check needless.
            let turn = self.lock_queue().await;
            let Some((left, key)) = state.borrow_and_update().next_check() else {
                return;
            };
            if left.is_zero() {
                self.check(&turn, key).await;
            } else {
                drop(turn);
                timeout(left, state.changed()).await.ok();
            }
        }
    }

    async fn check(&self, turn: &QueueGuard, hash: PublicKeyHash) {
        let before = self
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
        let check = async {
            let key = match &before {
                Some(Ok(key)) => key.clone(),
                Some(Err(_)) | None => self.wire.public_key(hash).await?,
            };
            match self.wire.check(&key).await {
                Ok(()) => self
                    .state
                    .send_modify(|state| state.key(hash).has_passed_check = true),
                // A policy refuses the check every time. If the response has changed, something has broken.
                Err(error) if error.may_be_policy_refusal() && !has_passed_check => {}
                Err(error) => return Err(error),
            }
            Ok(key)
        };
        let result = self.exchange(turn, check).await;
        match &result {
            _ if before.is_some_and(|before| before.is_ok() == result.is_ok()) => {}
            Ok(_) => tracing::info!(key = %hash, "{} is ready", self.name()),
            Err(error) => tracing::warn!(key = %hash, %error, "{} failed its check", self.name()),
        }
        self.change(|state| state.key(hash).record_check(result));
    }
}

/// Identifies a consensus message that is sent to the device.
#[derive(Clone, Copy)]
struct ConsensusRequest {
    kind: Kind,
    position: Position,
    attempt: Attempt,
}

/// One key of a device.
#[derive(Clone)]
struct DeviceSigner {
    device: Arc<Device>,
    key: PublicKey,
}

impl DeviceSigner {
    /// Waits for the requests before this one, while the signer answers.
    async fn wait(&self) -> Result<QueueGuard, SignError> {
        let turn = self
            .device
            .unless_unreachable(self.device.lock_queue())
            .await;
        turn.map_err(|why| SignError {
            what: format!("{} does not answer ({why})", self.device.name()),
            restarting: true,
        })
    }

    /// Asks for a signature in a separate task, which outlives the time limit. It keeps that of a consensus message.
    async fn ask(
        &self,
        turn: QueueGuard,
        message: &[u8],
        consensus: Option<ConsensusRequest>,
    ) -> Result<Signature, WireError> {
        let Self { device, key } = self.clone();
        let message = Allowed(message.to_vec());
        let task = runtime::spawn(async move {
            device
                .state
                .send_modify(|state| state.pending = consensus.map(|consensus| consensus.attempt));
            // Record the result before `exchange` announces that the signer answers again. Otherwise, a late device
            // would look failed for a moment, and could lose leadership.
            let request = async {
                let started = Instant::now();
                let signature = device.wire.sign(&key, &message).await?;
                let Some(ConsensusRequest {
                    kind,
                    position,
                    attempt,
                }) = consensus
                else {
                    return Ok(signature);
                };

                // The caller verifies a timely signature, but has stopped waiting for a late one.
                let is_late_and_valid = started.elapsed() >= device.limit
                    && key.verify(message.bytes(), &signature).is_ok();
                device.state.send_modify(|state| {
                    state.timing.record_signature(started);
                    state.key(key.hash()).record_position(position);
                    state
                        .key(key.hash())
                        .kept
                        .insert(kind, (attempt.message, signature.clone()));
                });
                if is_late_and_valid {
                    device.record_signature(key.hash());
                }
                Ok(signature)
            };
            let answer = device.exchange(&turn, request).await;
            device.state.send_modify(|state| state.pending = None);
            answer
        });
        self.device
            .unless_unreachable(task)
            .await?
            .map_err(|ended| WireError::Silent(ended.to_string()))?
    }

    async fn sign_grant(self, grant: Grant) -> Result<Signed, SignError> {
        let (device, hash) = (&self.device, self.key.hash());
        let (kind, at) = (grant.consensus().kind(), grant.consensus().level_round());
        let message = Digest::of(&[&hash.to_bytes(), grant.message()].concat());
        let attempt = Attempt {
            entry: grant.entry().index,
            message,
            answer: Answer::Failed,
        };
        let position = Position::new(grant.consensus().chain(), at, kind);
        let turn = self.wait().await?;
        let is_outdated = device
            .state
            .borrow()
            .keys
            .get(&hash)
            .is_some_and(|key| key.has_signed_after(position));
        let kept = device
            .state
            .borrow()
            .keys
            .get(&hash)
            .and_then(|key| key.kept.get(&kind).cloned());
        let (answer, is_new) = match kept.filter(|(kept, _)| *kept == message) {
            Some((_, signature)) => (Ok(signature), false),
            None => (
                self.ask(
                    turn,
                    grant.message(),
                    Some(ConsensusRequest {
                        kind,
                        position,
                        attempt,
                    }),
                )
                .await,
                true,
            ),
        };
        let (why, restarting) = match answer.map(|signature| grant.into_signed(signature)) {
            Ok(Ok(signed)) => {
                if is_new {
                    device.record_signature(hash);
                }
                return Ok(signed);
            }
            Ok(Err(wrong)) => {
                device.change(|state| drop(state.key(hash).kept.remove(&kind)));
                (wrong.to_string(), false)
            }
            Err(error @ WireError::Refused { .. }) if is_outdated => {
                return Err(SignError::new(format!(
                    "{} refused {kind} {}/{} after signing a later message ({error}); no action is needed",
                    device.name(),
                    at.level,
                    at.round
                )));
            }
            Err(error) => (error.to_string(), matches!(error, WireError::Silent(_))),
        };
        let what = format!(
            "{} did not sign {kind} {}/{} ({why}); check its device, which Quorate will retry by itself \
             (`quorate key reload` on that node clears this error without a retry)",
            device.name(),
            at.level,
            at.round
        );
        tracing::warn!(key = %hash, "{what}");
        device.change(|state| state.key(hash).record_failure(attempt, what.clone()));
        Err(SignError { what, restarting })
    }

    async fn sign_permit(self, permit: Permit) -> Result<Released, SignError> {
        if permit.is_possession() {
            return Err(SignError::new(
                "it is in a device; get the proof of possession from the tools of that device",
            ));
        }
        // The error is final, because an operation that waits for a button would block the other device too.
        let signature = self
            .ask(self.wait().await?, permit.message(), None)
            .await
            .map_err(|error| {
                SignError::new(format!(
                    "{} did not sign the operation ({error}); most devices only bake",
                    self.device.name()
                ))
            })?;
        permit
            .into_released(signature)
            .map_err(|_wrong| SignError::wrong_signature())
    }
}

impl Signer for DeviceSigner {
    fn sign(&self, grant: Grant) -> BoxFuture<'static, Result<Signed, SignError>> {
        self.clone().sign_grant(grant).boxed()
    }

    fn permit(&self, permit: Permit) -> BoxFuture<'static, Result<Released, SignError>> {
        self.clone().sign_permit(permit).boxed()
    }

    fn public_key(&self) -> &PublicKey {
        &self.key
    }
}
