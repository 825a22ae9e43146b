//! All secret keys of this node.

mod devices;
mod shares;

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::{Arc, OnceLock};
use std::time::{Duration, Instant};

use parking_lot::{Mutex, RwLock};
use rules::mutant::{self, Mutant};
use rules::state::{SignatureMode, State};
use tezos::{PublicKey, PublicKeyHash};
use tokio::sync::watch;

use super::device::DeviceKeystore;
use super::file_store::FileKeystore;
use super::pin::PinSource;
use super::sealed_store::SealedKeystore;
use super::shared_keys::SharedKeys;
use super::token::{TokenKeystore, token_config};
use super::{KeyStatus, Keystore, KeystoreProblems, KeystoreTiming, SignError, Signer};
use crate::config::{Config, KeystoreConfig};
use crate::exit::{Exit, ExitError};
pub use shares::no_bakers;

/// All secret keys of this node.
#[derive(Default)]
pub struct Keyring {
    config: Vec<KeystoreConfig>,
    files: FileKeystore,
    /// `bakers` of this node's configuration.
    bakers: Vec<PublicKey>,
    /// Where [`Self::records`] are stored.
    home: Option<Config>,
    records: RwLock<SharedKeys>,
    remembering: Mutex<()>,
    /// The id of this node, once it is in a cluster.
    node: OnceLock<u64>,
    /// The other keystores. Empty until [`Self::start`].
    stores: OnceLock<Vec<Arc<dyn Keystore>>>,
    devices: OnceLock<Vec<DeviceKeystore>>,
    changes: watch::Sender<()>,
}

impl std::fmt::Debug for Keyring {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let keys = self.public_keys();
        f.debug_set()
            .entries(keys.iter().map(|key| key.hash().to_string()))
            .finish()
    }
}

impl Keyring {
    /// Opens all key files, each of which takes some tens of milliseconds. Checks the configuration
    /// of the other keystores.
    pub fn load(config: &[KeystoreConfig]) -> Result<Self, ExitError> {
        let (keyring, opened) = Self::open(config);
        opened.map(|()| keyring)
    }

    /// Does what [`Self::load`] does, but also returns the keyring if some files cannot be opened.
    pub fn open(config: &[KeystoreConfig]) -> (Self, Result<(), ExitError>) {
        let (files, opened) = FileKeystore::open(config);
        (
            Self {
                config: config.to_vec(),
                files,
                ..Self::default()
            },
            opened,
        )
    }

    /// Creates a keyring with these keystores only.
    pub fn of(stores: impl IntoIterator<Item = Arc<dyn Keystore>>) -> Self {
        Self {
            stores: OnceLock::from(Vec::from_iter(stores)),
            ..Self::default()
        }
    }

    /// Starts the keystores that open in the background. Does nothing the second time. Needs a
    /// tokio runtime.
    pub fn start(&self, data_dir: &Path, sign_timeout: Duration) {
        self.start_devices();
        self.stores.get_or_init(|| {
            let mut stores: Vec<Arc<dyn Keystore>> = Vec::new();
            for config in &self.config {
                let (dir, token) = match config {
                    KeystoreConfig::File { .. } | KeystoreConfig::Signer(_) => continue,
                    KeystoreConfig::Pkcs11(token) => (None, token),
                    KeystoreConfig::Sealed { dir, token, .. } => (Some(dir), token),
                };
                let config = token_config(token, &self.config, sign_timeout);
                let pins = Arc::new(PinSource::new(token.pin.clone(), data_dir));
                let changes = self.changes.clone();
                stores.push(match dir {
                    None => Arc::new(TokenKeystore::start(config, pins, changes)),
                    Some(dir) => Arc::new(SealedKeystore::start(dir, config, pins, changes)),
                });
            }
            stores
        });
    }

    /// Notifies when the keys that this node can sign with may have changed.
    pub fn changes(&self) -> watch::Receiver<()> {
        self.changes.subscribe()
    }

    /// Opens all keystores again to find new keys. With `retry_pins`, also tries rejected PINs and
    /// failed devices once more. Blocks until all keystores have finished, at most until the timeout.
    ///
    /// # Errors
    /// Returns all errors of key files. Then nothing has changed.
    pub fn reload(
        &self,
        retry_pins: bool,
        timeout: Duration,
    ) -> Result<KeystoreProblems, ExitError> {
        if !self.config.is_empty() {
            self.files.reload(&self.config, || self.reload_records())?;
        }
        // All before the first refresh: if two keystores share a token, the second must not try the
        // PIN again that the token has just rejected.
        if retry_pins {
            let retried = self.stores().try_for_each(|store| store.try_again());
            retried.map_err(|what| ExitError::new(Exit::Password, what))?;
        }
        let refreshes: Vec<_> = self.stores().map(|store| store.refresh()).collect();
        let started = Instant::now();
        let mut problems = KeystoreProblems::default();
        for (store, done) in self.stores().zip(refreshes) {
            let left = timeout.saturating_sub(started.elapsed());
            match done.recv_timeout(left) {
                Ok(()) => problems.extend(store.problems()),
                Err(_) => problems.errors.push(format!(
                    "{} did not open within {timeout:?}; check it later with `quorate key check`",
                    store.name()
                )),
            }
        }
        self.changes.send_replace(());
        problems.warnings.extend(self.share_problems());
        let whole = Vec::from_iter(
            self.whole_keys()
                .filter(|_| !self.records.read().0.is_empty()),
        );
        let whole = (!whole.is_empty()).then(|| status::words::and(whole));
        problems.warnings.extend(
            whole.map(|keys| format!("it has the whole key of {keys}; see `quorate key check`")),
        );
        Ok(problems)
    }

    /// Checks that a start could open the files, and changes no key.
    pub fn check_files(&self) -> Result<(), ExitError> {
        self.files.check(&self.config)
    }

    /// Returns whether this node can sign with each of these keys, as `state` has them enrolled.
    #[must_use]
    pub fn status(&self, keys: &[PublicKeyHash], state: Option<&State>) -> Vec<KeyStatus> {
        let status = |key: &PublicKeyHash| {
            let found = self.find(key);
            let mut deterministic = found
                .as_ref()
                .ok()
                .map(|(store, _)| store.is_deterministic());
            let policy = state.and_then(|state| Some(&state.keys.get(key)?.policy));
            let mut error = match policy {
                Some(policy) => self.signer(key, policy.signatures).err(),
                None => found.err(),
            }
            .or_else(|| self.device_failure(key));
            // Also beside the whole key, so that the share is known to work before that is deleted.
            if self.holding(key).is_some() {
                deterministic = deterministic.or(Some(true));
                error = self.check_shared(key, policy).err();
            }
            KeyStatus {
                key: *key,
                deterministic,
                error: error.map(|error| error.to_string()),
            }
        };
        keys.iter().map(status).collect()
    }

    /// Returns the signer of a key.
    ///
    /// **Invariant:** this is the only way to a signer, so a keystore that makes different
    /// signatures never signs with a key that is set to `deterministic` ones.
    pub fn signer(
        &self,
        key: &PublicKeyHash,
        mode: SignatureMode,
    ) -> Result<Arc<dyn Signer>, SignError> {
        let (store, signer) = self.find(key)?;
        if mode == SignatureMode::Deterministic
            && !store.is_deterministic()
            && !mutant::active(Mutant::AnyKeystoreSigns)
        {
            return Err(SignError::new(format!(
                "{key} is set to `deterministic` signatures, but the keystore of this node cannot repeat \
                 a signature; run `quorate key edit {key} --signatures recorded`"
            )));
        }
        Ok(signer)
    }

    /// Returns whether this node holds a key in a deterministic keystore, or holds a share of it.
    pub(crate) fn is_deterministic(&self, key: &PublicKeyHash) -> bool {
        self.find(key).map_or_else(
            |_| self.is_shared(key),
            |(store, _)| store.is_deterministic(),
        )
    }

    fn find(&self, key: &PublicKeyHash) -> Result<(&dyn Keystore, Arc<dyn Signer>), SignError> {
        let mut problems = KeystoreProblems::default();
        for store in self.stores() {
            match store.signer(key) {
                Ok(signer) => return Ok((store, signer)),
                Err(other) => problems.extend(other),
            }
        }
        problems.errors.dedup(); // two keystores may share a token
        let what = [problems.errors, problems.warnings].concat().join("; ");
        match what.is_empty() {
            true if self.votes_only() => Err(SignError::new("this node only votes")),
            true => Err(SignError::new("this node does not have the secret key")),
            false => Err(SignError {
                what,
                restarting: problems.restarting,
            }),
        }
    }

    /// Returns the public keys that this node can sign with now, alone or with other nodes.
    pub fn public_keys(&self) -> Vec<PublicKey> {
        let keys = self
            .stores()
            .flat_map(Keystore::public_keys)
            .map(|key| (key.hash(), key));
        let unique: BTreeMap<PublicKeyHash, PublicKey> = keys.collect();
        unique.into_values().collect()
    }

    /// Returns why HSMs and devices cannot be used now, and what is left to do about shares.
    pub fn errors(&self) -> Vec<String> {
        let stores = self.stores();
        let errors = stores.flat_map(|store| store.problems().errors);
        errors
            .chain(self.unused_devices())
            .chain(self.share_problems())
            .collect()
    }

    pub(crate) fn timing(&self) -> KeystoreTiming {
        self.stores()
            .map(Keystore::timing)
            .fold(KeystoreTiming::default(), KeystoreTiming::merge)
    }

    /// Returns the keystores in lookup order: a key file takes precedence over an HSM or a device.
    fn stores(&self) -> impl Iterator<Item = &dyn Keystore> {
        let files: &dyn Keystore = &self.files;
        let devices = self.devices().map(|device| -> &dyn Keystore { device });
        let tokens = self
            .stores
            .get()
            .into_iter()
            .flatten()
            .map(|store| -> &dyn Keystore { &**store });
        std::iter::once(files).chain(tokens).chain(devices)
    }
}
