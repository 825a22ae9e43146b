//! Changes a token, and decides what follows from an error.
//!
//! | the error is | the change is |
//! |---|---|
//! | a refusal | not tried again |
//! | a crash or a timeout | undone in a new process |
//! | any other failure | undone in a new process, and tried again there |
//!
//! **Invariant:** only objects with a random id of this change are deleted. A name of the operator proves
//! nothing: some modules show no keys while their device is away, so the name of an old key may look free.

use std::time::Duration;

use serde::de::DeserializeOwned;
use tokio::time::sleep;

use super::Ceremony;
use crate::error::Permanence;
use crate::parent::module_lock::ModuleLock;
use crate::protocol::{HsmRequest, SealingKind};
use crate::{HsmError, HsmErrorKind};

/// How often a change is tried.
const ATTEMPTS_MAX: u32 = 3;

/// The pause after a failure. It grows with each try.
const PAUSE: Duration = Duration::from_millis(100);

impl Ceremony {
    /// Creates the strongest sealing key that the token has. Trying shows more than its list of mechanisms.
    /// Returns its kind, and the errors of the stronger ones.
    pub(super) async fn create_sealing_key(&mut self, label: &str) -> Result<String, HsmError> {
        let mut summary = HsmError::unusable("");
        let mut errors = Vec::new();
        for kind in SealingKind::ALL {
            let request = |id| HsmRequest::CreateSealingKey {
                label: label.to_owned(),
                id,
                kind,
            };
            match self.try_change::<()>(request, &[]).await {
                Ok(()) if errors.is_empty() => return Ok(kind.to_string()),
                Ok(()) => return Ok(format!("{kind}, after {}", errors.join(", "))),
                Err(error) if error.permanence == Permanence::Outage => {
                    return Err(with_retry_advice(error));
                }
                // Some tokens have no clear code for what they lack, so an unclear one counts if it stays.
                Err(error) => {
                    errors.push(format!("{kind} failed ({error})"));
                    if summary.is_refusal() {
                        summary = error;
                    }
                }
            }
        }
        summary.what = format!("no sealing key was created: {}", errors.join(", "));
        Err(with_retry_advice(summary))
    }

    /// Sends a request that changes the token. `request` gets a random id for new objects.
    pub(super) async fn change<T: DeserializeOwned>(
        &mut self,
        request: impl Fn(Vec<u8>) -> HsmRequest,
        secret: &[u8],
    ) -> Result<T, HsmError> {
        self.try_change(request, secret)
            .await
            .map_err(with_retry_advice)
    }

    async fn try_change<T: DeserializeOwned>(
        &mut self,
        request: impl Fn(Vec<u8>) -> HsmRequest,
        secret: &[u8],
    ) -> Result<T, HsmError> {
        let id = crate::child::random_bytes::<16>()?.to_vec();
        let mut before: Option<HsmError> = None;
        let mut tries = 1;
        loop {
            let error = match self.call_exclusively(request(id.clone()), secret).await {
                Ok(done) => return Ok(done),
                Err(error) => error,
            };
            if error.is_refusal() || error.is_pin_error() {
                // For example, the name is taken by the rest of the try before.
                return Err(match before {
                    Some(before) => error.context(format!("at the next try after \"{before}\"")),
                    None => error,
                });
            }
            sleep(PAUSE.saturating_mul(tries)).await;
            self.undo(&id).await.map_err(|failed| HsmError {
                // No other kind of key may follow: it would log in again after a failed login.
                permanence: Permanence::Outage,
                ..failed.context(format!("{error}, and a part of a key may be left"))
            })?;
            let is_stuck = matches!(error.kind, HsmErrorKind::Process | HsmErrorKind::TimedOut);
            if is_stuck || tries == ATTEMPTS_MAX {
                return Err(error);
            }
            before = Some(error);
            tries = tries.saturating_add(1);
        }
    }

    /// Deletes the objects with this id in a new process. tpm2-pkcs11 stores the halves of a key separately,
    /// and shows a single one only to other processes.
    async fn undo(&mut self, id: &[u8]) -> Result<(), HsmError> {
        self.restart().await?;
        let id = id.to_vec();
        self.call_exclusively(HsmRequest::Discard { id }, &[]).await
    }

    pub(super) async fn call_exclusively<T: DeserializeOwned>(
        &self,
        request: HsmRequest,
        secret: &[u8],
    ) -> Result<T, HsmError> {
        let lock = ModuleLock::open(&self.config, &self.pins).await;
        let _lock = lock.lock_exclusive().await;
        self.call(request, secret).await
    }
}

/// Adds what to do about a failure. After a failed login, another try could lock the token.
fn with_retry_advice(mut error: HsmError) -> HsmError {
    let is_login = error.is_pin_error() || error.kind == HsmErrorKind::LoginUnclear;
    if !is_login && !error.is_refusal() && error.kind != HsmErrorKind::Unusable {
        error
            .what
            .push_str("; this may be temporary, so check the HSM and try again");
    }
    error
}
