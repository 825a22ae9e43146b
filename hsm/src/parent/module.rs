//! A PKCS#11 module that signs.

use std::collections::BTreeMap;
use std::sync::{Arc, mpsc as std_mpsc};

use parking_lot::Mutex;
use tezos::{PublicKeyHash, Signature};
use tokio::sync::{mpsc, watch};
use tokio::task::JoinHandle;
use tokio::time::{Instant, timeout_at};

use super::connection::Connection;
use super::status::{KnownKeys, ModuleStatus};
use super::supervisor::{Supervisor, SupervisorCommand, mark_working};
use super::{CachedPinStore, PinStore as _, SharedPinStore, TokenConfig};
use crate::{HsmError, HsmErrorKind};

/// How often a request is tried. Each try may create a signature.
const ATTEMPTS_MAX: usize = 3;

/// A request with this share of the timeout left is late only if the module hangs.
const NEARLY_ALL: f64 = 0.9;

/// A PKCS#11 module that signs. Dropping it ends its process.
#[derive(Debug)]
pub struct Module {
    config: Arc<TokenConfig>,
    pins: Arc<CachedPinStore>,
    status: watch::Sender<ModuleStatus>,
    connection: watch::Receiver<Option<Arc<Connection>>>,
    commands: mpsc::UnboundedSender<SupervisorCommand>,
    /// The number of the connection that made the last signature of each key.
    signed_by: Mutex<BTreeMap<PublicKeyHash, u64>>,
    task: JoinHandle<()>,
}

impl Module {
    /// Starts a module, and keeps it running. Needs a tokio runtime.
    pub fn start(config: TokenConfig, pins: SharedPinStore) -> Self {
        let (config, pins) = (Arc::new(config), Arc::new(CachedPinStore::new(pins)));
        let loading = HsmError::new(HsmErrorKind::Process, "the module is being loaded");
        let status = watch::Sender::new(ModuleStatus {
            error: Some(loading.clone()),
            ..ModuleStatus::default()
        });
        let (current, connection) = watch::channel(None);
        let (commands, received) = mpsc::unbounded_channel();
        let supervisor = Supervisor {
            known: KnownKeys::new(&config.keys),
            config: Arc::clone(&config),
            pins: Arc::clone(&pins),
            status: status.clone(),
            connection: current,
            commands: received,
            connections: 0,
            report_at: Instant::now(),
            last_error: loading,
            waiting: Vec::new(),
        };
        Self {
            config,
            pins,
            status,
            connection,
            commands,
            signed_by: Mutex::default(),
            task: tokio::spawn(supervisor.run()),
        }
    }

    /// Returns the configuration.
    pub fn config(&self) -> &TokenConfig {
        &self.config
    }

    /// Returns the status, and notifies of changes.
    pub fn status(&self) -> watch::Receiver<ModuleStatus> {
        self.status.subscribe()
    }

    /// Signs a digest.
    ///
    /// After an error it reconnects and signs again, so there may be more signatures than the one
    /// that it returns. The caller must never release two signatures of one message.
    pub async fn sign(&self, key: PublicKeyHash, digest: [u8; 32]) -> Result<Signature, HsmError> {
        let (now, timeout) = (Instant::now(), self.config.timeouts.sign);
        let deadline = now.checked_add(timeout).unwrap_or(now);
        let mut after = None;
        let mut tries = ATTEMPTS_MAX;
        loop {
            let connection = self.connection(after, deadline).await?;
            let Some(found) = connection.keys.get(&key) else {
                return Err(HsmError::unusable(format!("the token does not have {key}")));
            };
            after = Some(connection.number);
            let permit = Arc::clone(&connection.permits).acquire_owned();
            let permit = match timeout_at(deadline, permit).await {
                Ok(Ok(permit)) => permit,
                // The connection has failed meanwhile.
                Ok(Err(_closed)) => continue,
                Err(_elapsed) => return Err(busy()),
            };
            // After waiting for a permit, the rest of the time may be too short for a signature.
            // Then the module hangs only if it needs more than the full timeout, which `check`
            // notices.
            let left = deadline.saturating_duration_since(Instant::now());
            let timeout = match left < timeout.mul_f64(NEARLY_ALL) {
                true => timeout,
                false => left,
            };
            let signature = connection.sign(found, &digest, timeout, permit);
            let error = match timeout_at(deadline, signature).await {
                Ok(Ok(signature)) => {
                    self.signed_by.lock().insert(key, connection.number);
                    mark_working(&self.status);
                    return Ok(signature);
                }
                Ok(Err(error)) => error,
                Err(_elapsed) => connection.process.overdue().ok_or_else(busy)?,
            };
            self.reconnect(connection.number, error.clone());
            tries = tries.saturating_sub(1);
            if Instant::now() >= deadline || tries == 0 {
                return Err(error);
            }
        }
    }

    /// Reports that the last signature of a key was invalid. Replaces the process that made it, if
    /// that is still running. Then each key must sign a challenge again.
    pub fn report_bad_signature(&self, key: PublicKeyHash) {
        let number = self.signed_by.lock().get(&key).copied();
        let current = || Some(self.connection.borrow().as_ref()?.number);
        let number = number.or_else(current).unwrap_or_default();
        let what = format!("the token made an invalid signature with {key}");
        self.reconnect(number, HsmError::new(HsmErrorKind::Device, what));
    }

    /// Allows to try a rejected PIN once more, at the next [`Self::refresh`].
    pub fn retry_pins(&self) -> Result<(), String> {
        self.pins.clear_rejected()
    }

    /// Opens the token again to find new keys. Requests wait meanwhile. Does nothing while another
    /// process logs in to the token or creates a key.
    ///
    /// The receiver gets a value once [`Self::status`] has the result.
    pub fn refresh(&self) -> std_mpsc::Receiver<()> {
        let (done, receiver) = std_mpsc::channel();
        // The supervisor runs as long as this value exists.
        self.commands.send(SupervisorCommand::Refresh(done)).ok();
        receiver
    }

    fn reconnect(&self, number: u64, error: HsmError) {
        let command = SupervisorCommand::Reconnect(number, error);
        self.commands.send(command).ok();
    }

    /// Returns a connection that is newer than `after`.
    ///
    /// A new request fails immediately while there is none, so that another node can sign it. A
    /// request that has been tried may have been signed already, so it waits until the deadline.
    async fn connection(
        &self,
        after: Option<u64>,
        deadline: Instant,
    ) -> Result<Arc<Connection>, HsmError> {
        let mut connection = self.connection.clone();
        let mut status = self.status();
        let is_newer = |connection: &Option<Arc<Connection>>| {
            connection.as_ref().map(|connection| connection.number) > after
        };
        let has_failed = |status: &ModuleStatus| {
            let error = status.error.as_ref();
            error.is_some_and(|error| after.is_none() || error.is_pin_error())
        };
        let found = timeout_at(deadline, async {
            tokio::select! {
                biased;
                found = connection.wait_for(is_newer) => found.ok().and_then(|found| found.clone()),
                _ = status.wait_for(has_failed) => None,
            }
        });
        if let Ok(Some(connection)) = found.await {
            return Ok(connection);
        }
        let error = self.status.borrow().error.clone();
        Err(error.unwrap_or_else(|| {
            HsmError::new(HsmErrorKind::Process, "the token is being opened again")
        }))
    }
}

impl Drop for Module {
    fn drop(&mut self) {
        self.task.abort();
    }
}

fn busy() -> HsmError {
    let what = "the token was busy with other requests until the timeout";
    HsmError::new(HsmErrorKind::TimedOut, what)
}
