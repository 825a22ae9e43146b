//! A connection to a token: a module process that has logged in and found the keys.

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

/// A connection that can sign.
#[derive(Debug)]
pub(super) struct Connection {
    /// Counts the connections: an error of an earlier one says nothing about this one.
    pub(super) number: u64,
    pub(super) process: Arc<Process>,
    pub(super) token: Token,
    pub(super) keys: BTreeMap<PublicKeyHash, PublicKey>,
    /// One permit for each session. So no request waits for another one in the module, and one that
    /// is late hangs. Closed after an error.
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
        let response = self.process.send(request, digest, timeout, Some(permit));
        let (_, signature) = response.await?;
        curve::signature(key.curve(), &signature)
    }

    /// Checks the session and the keys. If all sessions are busy, the requests themselves are the
    /// check.
    pub(super) async fn check(&self, timeout: Duration) -> Result<(), HsmError> {
        if let Some(error) = self.process.overdue() {
            return Err(error);
        }
        if let Ok(permit) = Arc::clone(&self.permits).try_acquire_owned() {
            let request = HsmRequest::Check;
            let response = self.process.send(request, &[], timeout, Some(permit));
            response.await?;
        }
        Ok(())
    }
}

/// Connects in `process`. If that fails, connects in a new process.
pub(super) async fn connect(
    process: Option<Arc<Process>>,
    config: Arc<TokenConfig>,
    pins: Arc<CachedPinStore>,
) -> Result<(Arc<Process>, Token, Vec<FoundKey>), HsmError> {
    let pins: SharedPinStore = pins;
    if let Some(process) = process {
        let again = async {
            let token = find_token(&process, &config).await?;
            find_keys(&process, token, &config, &pins).await
        };
        match again.await {
            Ok((token, found)) => return Ok((process, token, found)),
            Err(error) => {
                process.kill();
                if error.is_pin_error() {
                    return Err(error);
                }
            }
        }
    }
    let (process, token) = load(&config, &pins).await?;
    let (token, found) = find_keys(&process, token, &config, &pins).await?;
    Ok((Arc::new(process), token, found))
}

/// Starts a process that has loaded the module and found the token. It is killed when it is dropped.
pub(super) async fn load(
    config: &TokenConfig,
    pins: &SharedPinStore,
) -> Result<(Process, Token), HsmError> {
    let _lock = ModuleLock::open(config, pins).await.lock_shared().await;
    let process = Process::start(&config.launch).await?;
    let token = find_token(&process, config).await?;
    Ok((process, token))
}

async fn find_keys(
    process: &Process,
    token: Token,
    config: &TokenConfig,
    pins: &SharedPinStore,
) -> Result<(Token, Vec<FoundKey>), HsmError> {
    let token = log_in(process, token, config, pins).await?;
    let request = HsmRequest::FindKeys {
        wanted: config.keys.iter().map(|key| key.name.clone()).collect(),
        sessions: config.sessions,
    };
    let found = process.call(request, &[], config.timeouts.connect).await?;
    Ok((token, found))
}

/// Loads the module and finds the token.
pub(super) async fn find_token(process: &Process, config: &TokenConfig) -> Result<Token, HsmError> {
    let request = HsmRequest::Open {
        module: config.module.clone(),
        token: config.token.clone(),
    };
    process.call(request, &[], config.timeouts.connect).await
}
