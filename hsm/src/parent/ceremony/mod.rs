//! Key ceremonies: what an operator does with a token, such as generating or copying a key.
//!
//! Each ceremony has its own module process. A new key is fsynced if the module does not do that,
//! read back in another process, and has signed a challenge, before it is returned.

mod changing;

use std::path::Path;
use std::time::Duration;

use serde::de::DeserializeOwned;
use tezos::{Curve, SecretKey};
use tokio::time::sleep;
use zeroize::Zeroizing;

use super::connection::load;
use super::login::log_in;
use super::process::Process;
use super::{LaunchConfig, SharedPinStore, TokenConfig, softhsm};
use crate::protocol::HsmRequest;
use crate::{
    CopyRequest, FoundKey, HsmError, HsmErrorKind, KeyName, NewKey, Pin, SealingMechanism, Token,
    WrappedKey,
};

/// How long a token may take for one step. A small one takes many seconds to generate an RSA key.
pub(super) const TIMEOUT: Duration = Duration::from_secs(120);

/// How often to look for a missing token, each time in a new process. SoftHSM shows no token for a
/// moment while another process stores the result of its login.
const FIND_ATTEMPTS: usize = 5;
const FIND_INTERVAL: Duration = Duration::from_millis(50);

/// A token that was opened for a ceremony.
#[derive(Debug)]
pub struct Ceremony {
    config: TokenConfig,
    pins: SharedPinStore,
    process: Process,
    token: Token,
}

/// Initializes the first token of a module that is not initialized yet. Never wipes a token.
///
/// The label has 1 to 32 bytes, and each PIN is text of 4 to 255 bytes.
pub async fn initialize(
    launch: &LaunchConfig,
    module: &Path,
    label: &str,
    so_pin: &Pin,
    pin: &Pin,
) -> Result<Token, HsmError> {
    let length = u8::try_from(so_pin.as_bytes().len()).map_err(|_long| {
        HsmError::unusable("the PIN of the security officer has more than 255 bytes")
    })?;
    let mut pins = Zeroizing::new(Vec::with_capacity(512));
    pins.push(length);
    pins.extend_from_slice(so_pin.as_bytes());
    pins.extend_from_slice(pin.as_bytes());
    let process = Process::start(launch).await?;
    let request = HsmRequest::Initialize {
        module: module.to_owned(),
        label: label.to_owned(),
    };
    let token = process.call(request, &pins, TIMEOUT).await?;
    process.kill();
    softhsm::sync(launch, &token)?;
    Ok(token)
}

impl Ceremony {
    /// Opens a token and logs in.
    ///
    /// # Errors
    /// Returns an error if the token is missing or the login fails. A rejected PIN is stored first.
    pub async fn open(config: TokenConfig, pins: SharedPinStore) -> Result<Self, HsmError> {
        let (process, token) = connect(&config, &pins).await?;
        Ok(Self {
            config,
            pins,
            process,
            token,
        })
    }

    /// Returns the token.
    pub const fn token(&self) -> &Token {
        &self.token
    }

    /// Returns all private keys on curves of Tezos. Each has signed a challenge, or has an error.
    pub async fn keys(&self) -> Result<Vec<FoundKey>, HsmError> {
        self.find(Vec::new()).await
    }

    /// Generates a key pair. A name without an id gets a random one. A `copyable` key can be copied
    /// to other tokens until it is locked.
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

    /// Imports a secret key, which then cannot leave the token.
    ///
    /// If the token already has it under this name, or an import of it was killed, the result has
    /// the name in the token.
    pub async fn import(&mut self, secret: &SecretKey, name: &KeyName) -> Result<NewKey, HsmError> {
        let request = |id| HsmRequest::Import {
            public_key: secret.public_key().clone(),
            id,
            name: name.clone(),
        };
        self.create(request, secret.to_raw().as_slice()).await
    }

    /// Creates a request for a key of another token.
    pub async fn request(&mut self) -> Result<CopyRequest, HsmError> {
        let request = self
            .change(|id| HsmRequest::RequestCopy { id }, &[])
            .await?;
        softhsm::sync(&self.config.launch, &self.token)?;
        Ok(request)
    }

    /// Wraps a copyable key for the request of another token.
    pub async fn send(
        &mut self,
        request: CopyRequest,
        name: &KeyName,
    ) -> Result<WrappedKey, HsmError> {
        let name = name.clone();
        self.call(HsmRequest::Wrap { request, name }, &[]).await
    }

    /// Unwraps a key for a request of this token. The key cannot leave the token again.
    pub async fn receive(
        &mut self,
        wrapped: WrappedKey,
        name: &KeyName,
    ) -> Result<NewKey, HsmError> {
        let request = |id| HsmRequest::Unwrap {
            wrapped: Box::new(wrapped.clone()),
            name: name.or_id(id),
        };
        let new = self.create(request, &[]).await?;
        // The request is deleted last, because each new try needs it.
        let fingerprint = wrapped.request;
        let closed = self.call_exclusively::<()>(HsmRequest::CloseCopy { fingerprint }, &[]);
        closed.await.map_err(|error| {
            let name = &new.name;
            let what =
                format!("the {name} is stored, but its copy request may be left ({error}); run `quorate key reload`");
            HsmError { what, ..error }
        })?;
        softhsm::sync(&self.config.launch, &self.token)?;
        Ok(new)
    }

    /// Makes it permanently impossible to copy a key.
    pub async fn lock(&mut self, name: &KeyName) -> Result<NewKey, HsmError> {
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

    /// Creates a sealing key, which cannot leave the token. Returns its kind, and why it is not a stronger one.
    pub async fn make_sealing_key(&mut self, label: &str) -> Result<String, HsmError> {
        let kind = self.create_sealing_key(label).await?;
        self.restart().await?;
        let sealed = self.seal(label, "test", b"secret").await?;
        match self.unseal(label, "test", &sealed).await?.as_slice() {
            b"secret" => Ok(kind),
            _ => Err(HsmError::unusable(format!(
                "the key {label:?} of the token does not decrypt what it has encrypted"
            ))),
        }
    }

    /// Encrypts a secret with a sealing key. Only this token can decrypt it, with the same
    /// `bound_to`.
    pub async fn seal(
        &self,
        label: &str,
        bound_to: &str,
        secret: &[u8],
    ) -> Result<Vec<u8>, HsmError> {
        let (label, bound_to) = (label.to_owned(), bound_to.to_owned());
        let request = HsmRequest::Seal { label, bound_to };
        let (_, sealed) = self.process.send(request, secret, TIMEOUT, None).await?;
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
        let (label, bound_to) = (label.to_owned(), bound_to.to_owned());
        let request = HsmRequest::Unseal { label, bound_to };
        // It creates nothing, so it takes no longer than connecting.
        let timeout = self.config.timeouts.connect;
        let (_, secret) = self.process.send(request, sealed, timeout, None).await?;
        Ok(secret)
    }

    async fn call<T: DeserializeOwned>(
        &self,
        request: HsmRequest,
        secret: &[u8],
    ) -> Result<T, HsmError> {
        self.process.call(request, secret, TIMEOUT).await
    }

    /// Creates or changes a key, and reads it back in a new process: SoftHSM's files count, not the
    /// memory of the process that wrote them.
    async fn create(
        &mut self,
        request: impl Fn(Vec<u8>) -> HsmRequest,
        secret: &[u8],
    ) -> Result<NewKey, HsmError> {
        let new: NewKey = self.change(request, secret).await?;
        self.restart().await?;
        let found = self.find(vec![new.name.clone()]).await?;
        match found.into_iter().next().map(|found| found.key) {
            Some(Ok(key)) if key == new.public_key => Ok(new),
            Some(Err(error)) => Err(error.context(format!("reading back the new {}", new.name))),
            Some(Ok(_)) | None => Err(HsmError::unusable(format!(
                "the token has a different key as the new {}",
                new.name
            ))),
        }
    }

    async fn find(&self, wanted: Vec<KeyName>) -> Result<Vec<FoundKey>, HsmError> {
        let sessions = 1;
        let request = HsmRequest::FindKeys { wanted, sessions };
        self.call(request, &[]).await
    }

    /// Fsyncs the token, and opens it in a new process.
    async fn restart(&mut self) -> Result<(), HsmError> {
        self.process.kill();
        softhsm::sync(&self.config.launch, &self.token)?;
        (self.process, self.token) = connect(&self.config, &self.pins).await?;
        Ok(())
    }
}

/// Starts a process that has found the token and logged in.
async fn connect(
    config: &TokenConfig,
    pins: &SharedPinStore,
) -> Result<(Process, Token), HsmError> {
    let mut attempts = 1;
    loop {
        match load(config, pins).await {
            Ok((process, token)) => {
                // Never repeated: a failed login may have used up a try of the PIN.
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
