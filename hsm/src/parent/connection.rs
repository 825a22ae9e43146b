//! Establishes a connection to a token: starts a [module process](crate), logs in and finds the
//! keys.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use tezos::{PublicKey, PublicKeyHash, Signature};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

use super::login::log_in;
use super::module_lock::ModuleLock;
use super::process::Process;
use super::{CachedPinStore, SharedPinStore, TokenConfig};
use crate::protocol::HsmRequest;
use crate::{FoundKey, HsmError, Token, curve};

/// A logged-in module process that is ready to sign.
#[derive(Debug)]
pub(super) struct Connection {
    /// Starts at 1 and increases with each reconnect, so that stale errors can be ignored.
    pub(super) number: u64,
    pub(super) process: Arc<Process>,
    pub(super) token: Token,
    pub(super) keys: BTreeMap<PublicKeyHash, PublicKey>,
    /// One permit per session, closed when the connection fails. Requests queue here rather than
    /// inside the module, so a late response indicates a hang and not just load.
    pub(super) permits: Arc<Semaphore>,
}

impl Connection {
    pub(super) async fn sign(
        &self,
        key: &PublicKey,
        digest: &[u8],
        timeout: Duration,
        permit: OwnedSemaphorePermit,
    ) -> Result<Signature, HsmError> {
        let request = HsmRequest::Sign { key: key.hash() };
        let (_, signature) = self
            .process
            .send(request, digest, timeout, Some(permit))
            .await?;
        curve::signature(key.curve(), &signature)
    }

    /// Runs a health check.
    pub(super) async fn check(&self, timeout: Duration) -> Result<(), HsmError> {
        // This comes first because hung requests keep their permits, even after their callers have
        // given up. The early return is then the only way to tell a hang from load.
        if let Some(error) = self.process.overdue() {
            return Err(error);
        }

        // If every session is busy, the requests in flight will reveal any failure.
        if let Ok(permit) = Arc::clone(&self.permits).try_acquire_owned() {
            self.process
                .send(HsmRequest::Check, &[], timeout, Some(permit))
                .await?;
        }
        Ok(())
    }
}

/// The result of [`connect`], whose keys the supervisor has yet to accept.
pub(super) struct OpenedToken {
    pub(super) process: Arc<Process>,
    pub(super) token: Token,
    pub(super) keys: Vec<FoundKey>,
}

/// Connects to the token, reusing `process` if possible and starting a new one otherwise.
pub(super) async fn connect(
    process: Option<Arc<Process>>,
    config: Arc<TokenConfig>,
    pins: Arc<CachedPinStore>,
) -> Result<OpenedToken, HsmError> {
    let pins: SharedPinStore = pins;

    if let Some(process) = process {
        match reopen(&process, &config, &pins).await {
            Ok(opened) => return Ok(opened),
            Err(error) => {
                process.kill();
                // A new process can recover from a broken module, but not from a bad PIN.
                if error.is_pin_error() {
                    return Err(error);
                }
            }
        }
    }

    // This can be a second login after an ambiguous failure above. `log_in` keeps count of those,
    // and declines if the PIN must not be tried again yet.
    let (process, token) = load(&config, &pins).await?;
    log_in_and_find_keys(Arc::new(process), token, &config, &pins).await
}

/// Starts a module process and finds the token, without logging in.
pub(super) async fn load(
    config: &TokenConfig,
    pins: &SharedPinStore,
) -> Result<(Process, Token), HsmError> {
    // Loading a module while another process generates a key can make the generation fail.
    let _lock = ModuleLock::open(config, pins).await.lock_shared().await;
    let process = Process::start(&config.launch).await?;
    let token = process.open_token(config).await?;
    Ok((process, token))
}

async fn reopen(
    process: &Arc<Process>,
    config: &TokenConfig,
    pins: &SharedPinStore,
) -> Result<OpenedToken, HsmError> {
    let token = process.open_token(config).await?;
    log_in_and_find_keys(Arc::clone(process), token, config, pins).await
}

async fn log_in_and_find_keys(
    process: Arc<Process>,
    token: Token,
    config: &TokenConfig,
    pins: &SharedPinStore,
) -> Result<OpenedToken, HsmError> {
    let token = log_in(&process, token, config, pins).await?;

    let request = HsmRequest::FindKeys {
        wanted: config.keys.iter().map(|key| key.name.clone()).collect(),
        sessions: config.sessions,
    };
    // The frame's secret part is empty, because this request carries no PIN or key.
    let keys = process.call(request, &[], config.timeouts.connect).await?;
    Ok(OpenedToken {
        process,
        token,
        keys,
    })
}
