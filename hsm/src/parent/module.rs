//! Signs with a token's keys, retrying across reconnects.
//!
//! A background [`Supervisor`] owns the connection. Requests use whichever connection it has
//! published last, and report failures back to it.
//!
//! A missed deadline can mean that the token is *busy* or *hung*. Replacing the process cures a
//! hang, but would turn mere load into an outage. A request therefore has two time limits: the
//! caller's deadline, which includes queuing for a session, and a hang timeout, which starts once
//! the request has a session. Of the two, only the hang timeout, which `Process::overdue` reports,
//! causes a reconnect.

use std::collections::BTreeMap;
use std::pin::Pin;
use std::sync::{Arc, mpsc as std_mpsc};
use std::time::Duration;

use parking_lot::Mutex;
use tezos::{PublicKeyHash, Signature};
use tokio::sync::{mpsc, watch};
use tokio::task::AbortHandle;
use tokio::time::{Instant, timeout_at};

use super::connection::Connection;
use super::status::{ModuleStatus, mark_working};
use super::supervisor::{Supervisor, SupervisorCommand};
use super::{CachedPinStore, PinStore as _, SharedPinStore, TokenConfig};
use crate::{HsmError, HsmErrorKind};

const ATTEMPTS_MAX: usize = 3;

/// The fraction of the timeout that must remain for a missed deadline to count as a hang.
const HANG_THRESHOLD: f64 = 0.9;

/// A handle to a supervised PKCS#11 module. Dropping it kills the module process.
#[derive(Debug)]
pub struct Module {
    config: Arc<TokenConfig>,
    pins: Arc<CachedPinStore>,
    status: watch::Sender<ModuleStatus>,
    connection: watch::Receiver<Option<Arc<Connection>>>,
    commands: mpsc::UnboundedSender<SupervisorCommand>,
    /// The number of the connection that made the last signature of each key.
    signed_by: Mutex<BTreeMap<PublicKeyHash, u64>>,
    task: AbortHandle,
}

impl Module {
    /// Starts connecting in the background. Must be called within a tokio runtime.
    pub fn start(config: TokenConfig, pins: SharedPinStore) -> Self {
        Self::start_with(config, pins, |supervisor| {
            tokio::spawn(supervisor).abort_handle()
        })
    }

    /// Like [`Self::start`], but lets the caller spawn the background task and watch it for panics.
    pub fn start_with(
        config: TokenConfig,
        pins: SharedPinStore,
        spawn: impl FnOnce(Pin<Box<dyn Future<Output = ()> + Send>>) -> AbortHandle,
    ) -> Self {
        let config = Arc::new(config);
        let pins = Arc::new(CachedPinStore::new(pins));
        let (commands, receiver) = mpsc::unbounded_channel();
        let supervisor = Supervisor::new(Arc::clone(&config), Arc::clone(&pins), receiver);

        Self {
            config,
            pins,
            status: supervisor.status(),
            connection: supervisor.connection(),
            commands,
            signed_by: Mutex::default(),
            task: spawn(Box::pin(supervisor.run())),
        }
    }

    pub fn config(&self) -> &TokenConfig {
        &self.config
    }

    pub fn status(&self) -> watch::Receiver<ModuleStatus> {
        self.status.subscribe()
    }

    /// Signs a digest, reconnecting and retrying after errors until the signing timeout expires.
    ///
    /// A failed attempt may still have produced a signature, so the token can sign more than once.
    /// The caller must never release two signatures for one message.
    pub async fn sign(&self, key: PublicKeyHash, digest: [u8; 32]) -> Result<Signature, HsmError> {
        let now = Instant::now();
        let deadline = now.checked_add(self.config.timeouts.sign).unwrap_or(now);
        let mut last_connection = None;
        let mut attempts_left = ATTEMPTS_MAX;

        loop {
            let connection = self.wait_for_connection(last_connection, deadline).await?;
            let Some(public_key) = connection.keys.get(&key) else {
                return Err(HsmError::unusable(format!("the token does not have {key}")));
            };
            // A retry must wait for a newer connection, because the supervisor may not have
            // withdrawn the failed one yet.
            last_connection = Some(connection.number);

            let permits = Arc::clone(&connection.permits);
            let permit = match timeout_at(deadline, permits.acquire_owned()).await {
                Ok(Ok(permit)) => permit,
                // The connection failed while we were queued, which doesn't count as an attempt.
                Ok(Err(_closed)) => continue,
                Err(_elapsed) => return Err(busy()),
            };

            let request = connection.sign(public_key, &digest, self.hang_timeout(deadline), permit);
            let error = match timeout_at(deadline, request).await {
                Ok(Ok(signature)) => {
                    self.signed_by.lock().insert(key, connection.number);
                    mark_working(&self.status);
                    return Ok(signature);
                }
                Ok(Err(error)) => error,
                Err(_elapsed) => match connection.process.overdue() {
                    Some(error) => error,
                    None => return Err(busy()),
                },
            };

            self.reconnect(connection.number, error.clone());
            attempts_left = attempts_left.saturating_sub(1);
            if Instant::now() >= deadline || attempts_left == 0 {
                return Err(error);
            }
        }
    }

    /// Returns how long the module can work on a request before it is considered hung.
    fn hang_timeout(&self, deadline: Instant) -> Duration {
        let full = self.config.timeouts.sign;
        let remaining = deadline.saturating_duration_since(Instant::now());

        // A request that has spent much of its time queued could miss its deadline on a healthy
        // module. Allow the full timeout then, and leave it to the health check to notice a hang.
        if remaining < full.mul_f64(HANG_THRESHOLD) {
            full
        } else {
            remaining
        }
    }

    /// Reports that the latest signature by `key` was invalid.
    ///
    /// If the process that produced it is still in use, it is replaced, and every key has to pass
    /// its challenge again.
    pub fn report_bad_signature(&self, key: PublicKeyHash) {
        // Blame the connection that signed, or several concurrent reports would each replace
        // another process. Numbers start at 1, so the supervisor ignores the fallback of 0.
        let signed_by = self.signed_by.lock().get(&key).copied();
        let number = signed_by
            .or_else(|| Some(self.connection.borrow().as_ref()?.number))
            .unwrap_or_default();

        let message = format!("the token produced an invalid signature for {key}");
        self.reconnect(number, HsmError::new(HsmErrorKind::Device, message));
    }

    /// Forgets the rejected PINs, so that the next [`Self::refresh`] tries again.
    pub fn retry_pins(&self) -> Result<(), String> {
        self.pins.clear_rejected()
    }

    /// Reopens the token to pick up new keys, which briefly delays requests. This is skipped while
    /// another process is logging in or creating a key.
    ///
    /// The receiver is notified once [`Self::status`] reflects the result.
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

    /// Waits for a connection with a higher number than `after`, which is `None` for a new request.
    ///
    /// A new request fails as soon as the status shows an error, so that another node can take
    /// over. A retry may already have been signed, so it waits until the deadline unless the PIN is
    /// at fault.
    async fn wait_for_connection(
        &self,
        after: Option<u64>,
        deadline: Instant,
    ) -> Result<Arc<Connection>, HsmError> {
        let mut connection = self.connection.clone();
        let mut status = self.status();
        let is_new_request = after.is_none();
        let is_newer = |connection: &Option<Arc<Connection>>| {
            let Some(connection) = connection else {
                return false;
            };
            after.is_none_or(|number| connection.number > number)
        };
        let has_failed = |status: &ModuleStatus| {
            status
                .error
                .as_ref()
                .is_some_and(|error| is_new_request || error.is_pin_error())
        };

        // The supervisor publishes a connection before it clears the error, so prefer the
        // connection if both branches are ready.
        let found = timeout_at(deadline, async {
            tokio::select! {
                biased;
                newer = connection.wait_for(is_newer) => newer.ok()?.clone(),
                _ = status.wait_for(has_failed) => None,
            }
        });
        if let Ok(Some(connection)) = found.await {
            return Ok(connection);
        }

        let error = self.status.borrow().error.clone();
        Err(error
            .unwrap_or_else(|| HsmError::new(HsmErrorKind::Process, "reconnecting to the token")))
    }
}

impl Drop for Module {
    fn drop(&mut self) {
        self.task.abort();
    }
}

fn busy() -> HsmError {
    let message = "timed out while the token was busy with other requests";
    HsmError::new(HsmErrorKind::TimedOut, message)
}
