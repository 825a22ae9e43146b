//! The keystore for keys behind an upstream signer, such as octez-signer with a Ledger or Signatory
//! with a KMS. The upstream signer and whatever holds its keys are together called a *device*.
//!
//! A device is slow, handles one request at a time, and may refuse a message that it has already
//! signed. This has three consequences:
//!
//! - The cluster always records a device's signatures, so that a retry doesn't reach the device.
//! - A timeout doesn't cancel the request. The caller gets an error, but a late signature is cached
//!   for the next grant of the same message.
//! - Failing to sign a consensus message marks the key as failed, and `cluster/capabilities` picks
//!   the node whose device tries next. A valid consensus signature clears the mark, but time alone
//!   doesn't. Refusing an operation, or a message older than one that the device has signed,
//!   doesn't count as a failure.
//!
//! **Invariant:** safety never depends on the device's own watermark. A device receives only the
//! message in a grant or a permit, or a fixed health check.

pub mod listeners;
mod signer;
mod state;
mod transport;
mod upstream;

#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::mpsc::{Receiver, channel};
use std::time::Duration;

use tezos::{PublicKey, PublicKeyHash};
use tokio::runtime::Handle;
use tokio::sync::watch;

use self::signer::DeviceSigner;
use self::state::KeyState;
pub(crate) use self::state::TRIAL_AFTER;
pub use self::state::{AttemptOutcome, FailedAttempt};
pub use self::transport::{AuthorizedMessage, UpstreamError, UpstreamTransport, ask_public_key};
use self::upstream::Device;
use super::{Keystore, KeystoreProblems, KeystoreTiming, SignError, Signer};
use crate::tasks::Tasks;

/// The keys of one device. Dropping the keystore stops its health checks.
pub(super) struct DeviceKeystore {
    device: Arc<Device>,
    runtime: Handle,
    _tasks: Tasks,
}

impl DeviceKeystore {
    /// Starts the health checks, and notifies `changes` when a key's availability may have changed.
    pub(super) fn start(
        transport: Box<dyn UpstreamTransport>,
        keys: impl IntoIterator<Item = PublicKeyHash>,
        timeout: Duration,
        changes: watch::Sender<()>,
        tasks: Tasks,
    ) -> Self {
        let device = Arc::new(Device::new(transport, keys, timeout, changes));
        tasks.spawn("hardware signer", Arc::clone(&device).run_health_checks());

        Self {
            device,
            runtime: Handle::current(),
            _tasks: tasks,
        }
    }

    /// Returns every configured key, along with its failed or overdue attempt if it has one.
    pub(super) fn keys(&self) -> BTreeMap<PublicKeyHash, Option<FailedAttempt>> {
        let state = self.device.state.borrow();
        state
            .keys
            .keys()
            .map(|key| (*key, state.attempt(key)))
            .collect()
    }

    /// Returns the failed keys that pass their health checks and are due for another try.
    pub(super) fn trial_keys(&self) -> Vec<PublicKeyHash> {
        let state = self.device.state.borrow();
        state
            .keys
            .iter()
            .filter(|(hash, key)| state.ready_key(hash).is_some() && key.is_due_for_trial())
            .map(|(hash, _)| *hash)
            .collect()
    }

    pub(super) fn is_healthy(&self, key: &PublicKeyHash) -> bool {
        let state = self.device.state.borrow();
        state.ready_key(key).is_some() && state.attempt(key).is_none()
    }

    /// Returns the last signing error of a key that passes its health checks.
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
        let problem = self.device.problem(&state, key);
        if let Some(public_key) = state.ready_key(key) {
            // A key that has failed to sign still gets a signer, in case no other node can sign.
            return Ok(Arc::new(DeviceSigner::new(
                Arc::clone(&self.device),
                public_key.clone(),
            )));
        }

        Err(match problem {
            Some(error) => KeystoreProblems {
                errors: vec![error.message],
                warnings: Vec::new(),
                restarting: error.restarting,
            },
            None => KeystoreProblems::default(),
        })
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
        let mut errors: Vec<_> = state
            .keys
            .keys()
            .filter_map(|key| self.device.problem(&state, key))
            .map(|error| error.message)
            .collect();

        // An unreachable device reports the same error for every key.
        errors.dedup();
        KeystoreProblems {
            errors,
            ..KeystoreProblems::default()
        }
    }

    fn clear_failures(&self) -> Result<(), String> {
        self.device
            .update_and_notify(|state| state.keys.values_mut().for_each(KeyState::clear_failure));
        Ok(())
    }

    fn refresh(&self) -> Receiver<()> {
        let (done, receiver) = channel();
        let device = Arc::clone(&self.device);
        let keys = self.keys();

        self.runtime.spawn(async move {
            for key in keys.into_keys() {
                device.check(&device.lock_queue().await, key).await;
            }
            done.send(()).ok();
        });
        receiver
    }

    fn timing(&self) -> KeystoreTiming {
        self.device.state.borrow().timing
    }

    fn name(&self) -> String {
        self.device.name()
    }
}
