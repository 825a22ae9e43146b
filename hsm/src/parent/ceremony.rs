//! Key ceremonies: one-off operations on a token, such as generating, copying or sealing a key.
//!
//! Each ceremony has its own module process. Before a new key is reported as created, it is made
//! durable, read back by a fresh process, and verified with a challenge.
//!
//! If a change to the token fails, the next step depends on the error:
//!
//! | Error | Response |
//! |---|---|
//! | A refusal or a PIN error | Give up |
//! | A crash or a timeout | Roll back in a new process, and give up |
//! | Anything else | Roll back in a new process, and retry there |
//!
//! A *refusal* is an error that a retry would repeat, whereas an *outage* says nothing about the
//! operation itself.
//!
//! **Invariant:** a rollback deletes only objects with the random ID generated for that change.
//! Deleting by name could destroy an existing key: some modules list no keys while their device is
//! offline, so a name that looked free may not have been.

use std::path::Path;
use std::time::Duration;

use serde::de::DeserializeOwned;
use tezos::{Curve, SecretKey};
use tokio::time::sleep;
use zeroize::Zeroizing;

use super::config::CEREMONY_TIMEOUT;
use super::connection::load;
use super::login::log_in;
use super::module_lock::ModuleLock;
use super::process::Process;
use super::{LaunchConfig, SharedPinStore, TokenConfig, softhsm};
use crate::error::Permanence;
use crate::protocol::{HsmRequest, SealingKind};
use crate::random::random_bytes;
use crate::{
    CopyRequest, FoundKey, HsmError, HsmErrorKind, KeyName, NewKey, Pin, SealingMechanism, Token,
    WrappedKey,
};

/// How many times a change to the token is attempted.
const ATTEMPTS_MAX: u32 = 3;

/// How much each failed attempt adds to the delay before the rollback.
const BACKOFF_STEP: Duration = Duration::from_millis(100);

/// How many times to look for a missing token, each time in a new process. SoftHSM briefly hides a
/// token while another process is saving the result of a login.
const FIND_ATTEMPTS: usize = 5;
const FIND_INTERVAL: Duration = Duration::from_millis(50);

/// Initializes the module's first blank token. An existing token is never wiped.
///
/// The label must be 1 to 32 bytes long, and each PIN must be 1 to 255 bytes of text. The token can
/// require a longer PIN.
pub async fn initialize(
    launch: &LaunchConfig,
    module: &Path,
    label: &str,
    so_pin: &Pin,
    pin: &Pin,
) -> Result<Token, HsmError> {
    let length = u8::try_from(so_pin.as_bytes().len()).map_err(|_long| {
        HsmError::unusable("the security officer's PIN is longer than 255 bytes")
    })?;

    // A request carries only one secret, so join the PINs behind the length of the first. Reserve
    // room for both, because a reallocation would leave a copy in freed memory.
    let mut pins = Zeroizing::new(Vec::with_capacity(512));
    pins.push(length);
    pins.extend_from_slice(so_pin.as_bytes());
    pins.extend_from_slice(pin.as_bytes());

    let process = Process::start(launch).await?;
    let request = HsmRequest::Initialize {
        module: module.to_owned(),
        label: label.to_owned(),
    };
    let token = process.call(request, &pins, CEREMONY_TIMEOUT).await?;

    process.kill();
    softhsm::sync(launch, &token)?;
    Ok(token)
}

/// A logged-in connection to a token, for one-off operations such as generating a key.
#[derive(Debug)]
pub struct Ceremony {
    config: TokenConfig,
    pins: SharedPinStore,
    process: Process,
    token: Token,
}

impl Ceremony {
    /// Opens a token and logs in. If the token rejects the PIN, that is recorded in `pins`.
    pub async fn open(config: TokenConfig, pins: SharedPinStore) -> Result<Self, HsmError> {
        let (process, token) = connect(&config, &pins).await?;
        Ok(Self {
            config,
            pins,
            process,
            token,
        })
    }

    pub const fn token(&self) -> &Token {
        &self.token
    }

    /// Lists the token's elliptic curve keys, and verifies each one with a challenge.
    pub async fn keys(&self) -> Result<Vec<FoundKey>, HsmError> {
        self.find(Vec::new()).await
    }

    /// Generates a key pair, with a random ID unless `name` has one. A `copyable` key can be sent
    /// to other tokens until [`Self::make_unextractable`] is called.
    pub async fn generate(
        &mut self,
        curve: Curve,
        name: &KeyName,
        copyable: bool,
    ) -> Result<NewKey, HsmError> {
        let request = |id| HsmRequest::Generate {
            curve,
            name: name.or_id(id),
            copyable,
        };
        self.create(request, &[]).await
    }

    /// Imports a secret key as non-extractable.
    ///
    /// Repeating an import is harmless, and completes it if it was interrupted.
    pub async fn import(&mut self, secret: &SecretKey, name: &KeyName) -> Result<NewKey, HsmError> {
        let request = |id| HsmRequest::Import {
            public_key: secret.public_key().clone(),
            id,
            name: name.clone(),
        };
        self.create(request, secret.to_raw().as_slice()).await
    }

    /// Starts a copy to this token, by creating the request that the source token must answer.
    pub async fn create_copy_request(&mut self) -> Result<CopyRequest, HsmError> {
        let request = self
            .change(|id| HsmRequest::RequestCopy { id }, &[])
            .await?;
        softhsm::sync(&self.config.launch, &self.token)?;
        Ok(request)
    }

    /// Wraps a copyable key for the token that issued `request`.
    pub async fn wrap_key(
        &mut self,
        request: CopyRequest,
        name: &KeyName,
    ) -> Result<WrappedKey, HsmError> {
        let name = name.clone();
        self.call(HsmRequest::Wrap { request, name }, &[]).await
    }

    /// Completes a copy to this token. The received key is non-extractable.
    pub async fn unwrap_key(
        &mut self,
        wrapped: WrappedKey,
        name: &KeyName,
    ) -> Result<NewKey, HsmError> {
        let request = |id| HsmRequest::Unwrap {
            wrapped: Box::new(wrapped.clone()),
            name: name.or_id(id),
        };
        let key = self.create(request, &[]).await?;

        // Delete the request last, because every retry above needs it to unwrap the key.
        let close = HsmRequest::CloseCopy {
            fingerprint: wrapped.request,
        };
        if let Err(mut error) = self.call_exclusively::<()>(close, &[]).await {
            error.message = format!(
                "the {} was stored, but deleting its copy request failed ({error}); run `quorate \
                 key reload` to load the key",
                key.name
            );
            return Err(error);
        }

        softhsm::sync(&self.config.launch, &self.token)?;
        Ok(key)
    }

    /// Makes it permanently impossible to copy a key.
    pub async fn make_unextractable(&mut self, name: &KeyName) -> Result<NewKey, HsmError> {
        self.create(|_id| HsmRequest::Lock { name: name.clone() }, &[])
            .await
    }

    /// Returns the mechanism of the sealing key with this label, if the token has one.
    pub async fn sealing_mechanism(
        &self,
        label: &str,
    ) -> Result<Option<SealingMechanism>, HsmError> {
        let label = label.to_owned();
        self.call(HsmRequest::FindSealingKey { label }, &[]).await
    }

    /// Creates the strongest sealing key that the token supports.
    ///
    /// Returns a description of the key's type, including why any stronger types failed.
    pub async fn make_sealing_key(&mut self, label: &str) -> Result<String, HsmError> {
        let description = self.create_strongest_sealing_key(label).await?;

        // Test the key in a fresh process, to prove that it was stored.
        self.restart().await?;
        let sealed = self.seal(label, "test", b"secret").await?;
        let unsealed = self.unseal(label, "test", &sealed).await?;
        if unsealed.as_slice() != b"secret" {
            return Err(HsmError::unusable(format!(
                "the sealing key {label:?} failed its self-test"
            )));
        }
        Ok(description)
    }

    /// Encrypts `secret` so that only this token can decrypt it. `bound_to` is associated data,
    /// which must be the same when unsealing.
    pub async fn seal(
        &self,
        label: &str,
        bound_to: &str,
        secret: &[u8],
    ) -> Result<Vec<u8>, HsmError> {
        let request = HsmRequest::Seal {
            label: label.to_owned(),
            bound_to: bound_to.to_owned(),
        };
        let (_, sealed) = self
            .process
            .send(request, secret, CEREMONY_TIMEOUT, None)
            .await?;

        // The process that created the sealing key may have been killed before it fsynced it.
        softhsm::sync(&self.config.launch, &self.token)?;
        Ok(sealed.to_vec())
    }

    /// Decrypts the output of [`Ceremony::seal`].
    ///
    /// # Errors
    /// Returns [`HsmErrorKind::Unusable`] if another token sealed it, `bound_to` differs, or it is
    /// damaged.
    pub async fn unseal(
        &self,
        label: &str,
        bound_to: &str,
        sealed: &[u8],
    ) -> Result<Zeroizing<Vec<u8>>, HsmError> {
        let request = HsmRequest::Unseal {
            label: label.to_owned(),
            bound_to: bound_to.to_owned(),
        };

        // Unsealing generates no key, so it doesn't need the long ceremony timeout.
        let timeout = self.config.timeouts.connect;
        let (_, secret) = self.process.send(request, sealed, timeout, None).await?;
        Ok(secret)
    }

    /// Tries each key type in turn, which is more reliable than the token's list of mechanisms.
    async fn create_strongest_sealing_key(&mut self, label: &str) -> Result<String, HsmError> {
        // The final error counts as a refusal only if every key type was refused.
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
                // An outage is no reason to settle for a weaker key.
                Err(error) if error.permanence == Permanence::Outage => {
                    return Err(with_retry_advice(error));
                }
                // Some tokens have no clear code for an unsupported type, so we also move on after
                // an ambiguous error that has survived every retry.
                Err(error) => {
                    errors.push(format!("{kind} failed ({error})"));
                    if summary.is_refusal() {
                        summary = error;
                    }
                }
            }
        }

        summary.message = format!("no sealing key was created: {}", errors.join(", "));
        Err(with_retry_advice(summary))
    }

    /// Creates or modifies a signing key, and verifies that the change was stored.
    async fn create(
        &mut self,
        request: impl Fn(Vec<u8>) -> HsmRequest,
        secret: &[u8],
    ) -> Result<NewKey, HsmError> {
        let new: NewKey = self.change(request, secret).await?;

        // The process that made the change could answer from its cache, so ask a fresh one.
        self.restart().await?;
        let found = self.find(vec![new.name.clone()]).await?;
        match found.into_iter().next().map(|found| found.key) {
            Some(Ok(key)) if key == new.public_key => Ok(new),
            Some(Err(error)) => Err(error.context(format!("reading back the new {}", new.name))),
            Some(Ok(_)) | None => Err(HsmError::unusable(format!(
                "the token returned a different key when reading back the new {}",
                new.name
            ))),
        }
    }

    async fn find(&self, wanted: Vec<KeyName>) -> Result<Vec<FoundKey>, HsmError> {
        let request = HsmRequest::FindKeys {
            wanted,
            sessions: 1,
        };
        self.call(request, &[]).await
    }

    /// Like [`Self::try_change`], but adds advice for the operator to an error.
    async fn change<T: DeserializeOwned>(
        &mut self,
        request: impl Fn(Vec<u8>) -> HsmRequest,
        secret: &[u8],
    ) -> Result<T, HsmError> {
        self.try_change(request, secret)
            .await
            .map_err(with_retry_advice)
    }

    /// Changes the token, with the rollbacks and retries described in the module documentation.
    /// `request` receives the random ID to use for new objects.
    ///
    /// The rollback precedes the check for remaining attempts, so that the last attempt is cleaned
    /// up too. A refusal skips it and relies on the module process's own cleanup, and a PIN error
    /// skips it because it requires another login. If the operator chose the key's ID, the random
    /// one is unused and the rollback deletes nothing.
    async fn try_change<T: DeserializeOwned>(
        &mut self,
        request: impl Fn(Vec<u8>) -> HsmRequest,
        secret: &[u8],
    ) -> Result<T, HsmError> {
        let id = random_bytes::<16>()?.to_vec();
        let mut previous_error: Option<HsmError> = None;
        let mut attempt = 1;

        loop {
            let error = match self.call_exclusively(request(id.clone()), secret).await {
                Ok(response) => return Ok(response),
                Err(error) => error,
            };
            if error.is_refusal() || error.is_pin_error() {
                // The previous attempt may be the real cause, for example if its leftovers now
                // occupy the name.
                return Err(match previous_error {
                    Some(previous) => error.context(format!("while retrying after \"{previous}\"")),
                    None => error,
                });
            }

            sleep(BACKOFF_STEP.saturating_mul(attempt)).await;
            if let Err(rollback_error) = self.roll_back(&id).await {
                // Report an outage, so that the caller doesn't go on to another key type. The
                // rollback may have failed to log in, and that login must not be repeated.
                return Err(HsmError {
                    permanence: Permanence::Outage,
                    ..rollback_error.context(format!(
                        "{error}; a partial key may remain on the token, because the cleanup also \
                         failed"
                    ))
                });
            }

            let crashed_or_hung =
                matches!(error.kind, HsmErrorKind::Process | HsmErrorKind::TimedOut);
            if crashed_or_hung || attempt == ATTEMPTS_MAX {
                return Err(error);
            }
            previous_error = Some(error);
            attempt = attempt.saturating_add(1);
        }
    }

    async fn roll_back(&mut self, id: &[u8]) -> Result<(), HsmError> {
        // tpm2-pkcs11 stores the halves of a key pair separately, and an orphaned half is visible
        // only to other processes.
        self.restart().await?;

        let id = id.to_vec();
        self.call_exclusively(HsmRequest::Discard { id }, &[]).await
    }

    /// Sends a request while holding the [`ModuleLock`] exclusively.
    async fn call_exclusively<T: DeserializeOwned>(
        &self,
        request: HsmRequest,
        secret: &[u8],
    ) -> Result<T, HsmError> {
        let lock = ModuleLock::open(&self.config, &self.pins).await;
        let _lock = lock.lock_exclusive().await;
        self.call(request, secret).await
    }

    /// Sends a request along with its `secret`, which is empty unless a key is being imported.
    async fn call<T: DeserializeOwned>(
        &self,
        request: HsmRequest,
        secret: &[u8],
    ) -> Result<T, HsmError> {
        self.process.call(request, secret, CEREMONY_TIMEOUT).await
    }

    /// Makes the token's state durable, and reconnects in a new process.
    async fn restart(&mut self) -> Result<(), HsmError> {
        self.process.kill();
        softhsm::sync(&self.config.launch, &self.token)?;
        (self.process, self.token) = connect(&self.config, &self.pins).await?;
        Ok(())
    }
}

/// Starts a module process, finds the token and logs in.
async fn connect(
    config: &TokenConfig,
    pins: &SharedPinStore,
) -> Result<(Process, Token), HsmError> {
    let mut attempts = 1;
    loop {
        match load(config, pins).await {
            Ok((process, token)) => {
                // Never retry the login, because each failure can bring the token closer to
                // locking.
                let token = log_in(&process, token, config, pins).await?;
                return Ok((process, token));
            }
            Err(error) if error.kind == HsmErrorKind::Device && attempts < FIND_ATTEMPTS => {
                attempts = attempts.saturating_add(1);
                sleep(FIND_INTERVAL).await;
            }
            Err(error) => return Err(error),
        }
    }
}

/// Suggests retrying a transient failure, except after a login, where that could lock the token.
fn with_retry_advice(mut error: HsmError) -> HsmError {
    let is_login = error.is_pin_error() || error.kind == HsmErrorKind::LoginUnclear;
    if !is_login && !error.is_refusal() && error.kind != HsmErrorKind::Unusable {
        error
            .message
            .push_str("; this may be temporary, so check the HSM and try again");
    }
    error
}
