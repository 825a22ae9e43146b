//! Looks keys up across all of a node's keystores.
//!
//! A node holds either a *full key*, which has a [`Signer`], or a [`Share`] of a threshold key. It
//! can hold both while a key is being converted. The rules for shares are in [`ShareRing`].
//!
//! Besides key files, keys can be in a [token](hsm), in sealed files that a token decrypts, or in a
//! [device](crate::keys::device) behind an upstream signer.
//!
//! The [trust state](crate::keys::threshold_keys) is local, so that a compromised leader can't
//! grant trust.
//!
//! A node sets its keyring up in four steps:
//!
//! 1. `open` decrypts the key files. This happens before the node contacts its peers, so that a
//!    wrong password stops the startup.
//! 2. `with_trust_state` loads the trust state from the data directory.
//! 3. `start` connects to tokens and devices in the background. Their keys are missing until they
//!    respond, and `changes` announces them.
//! 4. `set_node` follows once the node is in a cluster, because only then does it have an ID.

mod share_ring;
mod trust;
mod verify;

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::sync::{Arc, OnceLock};
use std::time::{Duration, Instant};

use raft_store::runtime::run_blocking;
use rules::NodeId;
use rules::mutant::{self, Mutant};
use rules::state::{SignatureMode, State};
use serde::{Deserialize, Serialize};
use tezos::sanitize::deserialize_optional_line;
use tezos::{PublicKey, PublicKeyHash};
use tokio::sync::watch;

pub use self::share_ring::ShareRing;
use self::trust::TrustStore;
pub use self::trust::no_authorized_key_message;
use super::device::{DeviceKeystore, FailedAttempt, UpstreamTransport};
use super::file_store::FileKeystore;
use super::pin::PinSource;
use super::scan::scan_full_key_files;
use super::sealed_store::SealedKeystore;
use super::share::Share;
use super::token::{TokenKeystore, token_config};
use super::{Keystore, KeystoreProblems, KeystoreTiming, SignError, Signer};
use crate::config::{Config, KeystoreConfig, Times, TokenSource};
use crate::exit::{Exit, ExitError};
use crate::tasks::Tasks;

/// All of a node's keystores, along with the trust state that its shares depend on.
#[derive(Default)]
pub struct Keyring {
    config: Vec<KeystoreConfig>,
    files: FileKeystore,
    /// The HSM and sealed-file keystores. Unset until [`Self::start`].
    tokens: OnceLock<Vec<Arc<dyn Keystore>>>,
    /// Unset until [`Self::start`].
    devices: OnceLock<Vec<DeviceKeystore>>,
    trust: TrustStore,
    /// Unset until this node belongs to a cluster.
    node_id: OnceLock<NodeId>,
    changes: watch::Sender<()>,
}

/// Construction and reloading.
impl Keyring {
    /// Decrypts all key files and checks the configuration of the other keystores. This blocks for
    /// tens of milliseconds per file.
    pub fn load(config: &[KeystoreConfig]) -> Result<Self, ExitError> {
        let (keyring, result) = Self::open(config);
        result?;
        Ok(keyring)
    }

    /// Like [`Self::load`], but returns the keyring even if some files can't be opened.
    pub fn open(config: &[KeystoreConfig]) -> (Self, Result<(), ExitError>) {
        let (files, result) = FileKeystore::open(config);
        let keyring = Self {
            config: config.to_vec(),
            files,
            ..Self::default()
        };
        (keyring, result)
    }

    /// Creates a keyring from existing keystores, without a configuration.
    pub fn from_keystores(stores: impl IntoIterator<Item = Arc<dyn Keystore>>) -> Self {
        Self {
            tokens: OnceLock::from(Vec::from_iter(stores)),
            ..Self::default()
        }
    }

    /// Creates a keyring with a single device. Must be called within a tokio runtime.
    pub fn from_device(
        transport: Box<dyn UpstreamTransport>,
        keys: impl IntoIterator<Item = PublicKeyHash>,
        tasks: Tasks,
    ) -> Self {
        let keyring = Self::default();
        let device = DeviceKeystore::start(
            transport,
            keys,
            Times::DEVICE_TIMEOUT,
            keyring.changes.clone(),
            tasks,
        );
        keyring.devices.set(vec![device]).ok();
        keyring
    }

    /// Sets the [authorized keys](rules::state::Policy::authorized_keys) that shares trust by
    /// default, like the `bakers` setting.
    #[must_use]
    pub fn with_default_authorized_keys(mut self, keys: Vec<PublicKey>) -> Self {
        self.trust.set_default_authorized_keys(keys);
        self
    }

    /// Loads the trust state from the data directory, and saves later changes there.
    pub fn with_trust_state(mut self, config: &Config) -> Result<Self, ExitError> {
        self.trust = TrustStore::load(config)?;
        Ok(self)
    }

    /// Adds shares that exist only in memory.
    #[must_use]
    pub fn with_shares(self, shares: impl IntoIterator<Item = Arc<Share>>) -> Self {
        for share in shares {
            self.files.add_share(share);
        }
        self
    }

    /// Sets this node's ID. From then on, shares that belong to other nodes aren't used.
    pub fn set_node(&self, id: NodeId) {
        self.node_id.set(id).ok();
    }

    /// Starts the keystores that connect in the background, unless they are already running. Must
    /// be called within a tokio runtime.
    pub fn start(&self, data_dir: &Path, sign_timeout: Duration, tasks: &Tasks) {
        self.devices.get_or_init(|| self.start_devices(tasks));
        self.tokens
            .get_or_init(|| self.start_tokens(data_dir, sign_timeout, tasks));
    }

    fn start_devices(&self, tasks: &Tasks) -> Vec<DeviceKeystore> {
        // Merge `[[keystore]]` tables that name the same device, so that they share one queue.
        let mut keys_by_device = BTreeMap::<_, BTreeSet<_>>::new();
        for device in self.config.iter().filter_map(KeystoreConfig::device) {
            keys_by_device
                .entry((device.address.clone(), device.timeout))
                .or_default()
                .extend(&device.keys);
        }

        keys_by_device
            .into_iter()
            .map(|((address, timeout), keys)| {
                DeviceKeystore::start(
                    Box::new(address),
                    keys,
                    timeout,
                    self.changes.clone(),
                    tasks.new_group(),
                )
            })
            .collect()
    }

    fn start_tokens(
        &self,
        data_dir: &Path,
        sign_timeout: Duration,
        tasks: &Tasks,
    ) -> Vec<Arc<dyn Keystore>> {
        let config = |token| token_config(token, &self.config, sign_timeout);
        let pins = |token: &TokenSource| Arc::new(PinSource::new(token.pin.clone(), data_dir));

        let mut stores: Vec<Arc<dyn Keystore>> = Vec::new();
        for keystore in &self.config {
            let changes = self.changes.clone();
            match keystore {
                KeystoreConfig::Pkcs11(token) => {
                    let store = TokenKeystore::start(
                        config(token),
                        pins(token),
                        changes,
                        tasks.new_group(),
                    );
                    stores.push(Arc::new(store));
                }
                KeystoreConfig::Sealed { dir, token, .. } => {
                    let store = SealedKeystore::start(
                        dir,
                        config(token),
                        pins(token),
                        changes,
                        tasks.new_group(),
                    );
                    stores.push(Arc::new(store));
                }
                KeystoreConfig::File { .. } | KeystoreConfig::Signer(_) => {}
            }
        }
        stores
    }

    /// Reopens every keystore to pick up new keys, waiting up to `timeout` for HSMs and devices.
    ///
    /// # Errors
    /// If any key file can't be opened, reports all such files and leaves the keys unchanged.
    pub fn reload(
        &self,
        failures: PastFailures,
        timeout: Duration,
    ) -> Result<KeystoreProblems, ExitError> {
        // Without a configuration, any shares exist only in memory, and reloading would drop them.
        if !self.config.is_empty() {
            self.files.reload(&self.config, || self.trust.reload())?;
        }

        // Reset every keystore before refreshing any. If two of them share a token, the second
        // reset could otherwise clear the record of a PIN that the token has just rejected again.
        if failures == PastFailures::Retry {
            for store in self.stores() {
                store
                    .clear_failures()
                    .map_err(|error| ExitError::new(Exit::Password, error))?;
            }
        }

        let mut problems = self.refresh_stores(timeout);
        self.announce_change();

        problems.warnings.extend(self.share_ring().share_problems());
        problems
            .warnings
            .extend(self.share_ring().full_key_warning());
        Ok(problems)
    }

    fn refresh_stores(&self, timeout: Duration) -> KeystoreProblems {
        // Start all refreshes before waiting, so that they run concurrently.
        let refreshes: Vec<_> = self.stores().map(|store| store.refresh()).collect();
        let started = Instant::now();

        let mut problems = KeystoreProblems::default();
        for (store, done) in self.stores().zip(refreshes) {
            let remaining = timeout.saturating_sub(started.elapsed());
            match done.recv_timeout(remaining) {
                Ok(()) => problems.extend(store.problems()),
                Err(_) => problems.errors.push(format!(
                    "{} was not ready within {timeout:?}; check it later with `quorate key check`",
                    store.name()
                )),
            }
        }
        problems
    }

    pub(super) const fn files(&self) -> &FileKeystore {
        &self.files
    }

    /// Tells the subscribers to [`Self::changes`] that the keys have changed.
    pub(super) fn announce_change(&self) {
        self.changes.send_replace(());
    }

    /// Checks that the key files would open after a restart, without changing the keys in use.
    pub fn check_files(&self) -> Result<(), ExitError> {
        self.files.check(&self.config)
    }
}

/// Key lookup and status.
impl Keyring {
    /// Returns the signer for a full key that is enrolled with the given signature mode.
    ///
    /// **Invariant:** this is the only way to obtain a signer, so a nondeterministic keystore never
    /// signs with a key in `deterministic` mode.
    pub fn signer(
        &self,
        key: &PublicKeyHash,
        mode: SignatureMode,
    ) -> Result<Arc<dyn Signer>, SignError> {
        let (store, signer) = self.find(key)?;
        if mutant::active(Mutant::AnyKeystoreSigns) {
            return Ok(signer);
        }
        if mode == SignatureMode::Deterministic && !store.is_deterministic() {
            return Err(SignError::new(format!(
                "{key} is set to `deterministic` signatures, but this node's keystore does not \
                 sign deterministically; run `quorate key edit {key} --signatures recorded`"
            )));
        }

        Ok(signer)
    }

    /// Returns the first keystore that has the full key, along with its signer.
    ///
    /// An unreachable token can't say which keys it holds, so its problem may be why this key is
    /// missing. We therefore claim that the node lacks the key only if no keystore reports a
    /// problem.
    fn find(&self, key: &PublicKeyHash) -> Result<(&dyn Keystore, Arc<dyn Signer>), SignError> {
        let mut problems = KeystoreProblems::default();
        for store in self.stores() {
            match store.signer(key) {
                Ok(signer) => return Ok((store, signer)),
                Err(other) => problems.extend(other),
            }
        }

        // Keystores that share a token report the same error.
        problems.errors.dedup();
        let message = [problems.errors, problems.warnings].concat().join("; ");
        if !message.is_empty() {
            Err(SignError {
                message,
                restarting: problems.restarting,
            })
        } else if self.is_voting_only() {
            Err(SignError::new("this is a voting-only node"))
        } else {
            Err(SignError::new("this node does not have the secret key"))
        }
    }

    fn has_full_key(&self, key: &PublicKeyHash) -> bool {
        self.find(key).is_ok()
    }

    /// Returns whether this node holds a key in a deterministic keystore, or holds a share of it.
    pub(crate) fn is_deterministic(&self, key: &PublicKeyHash) -> bool {
        match self.find(key) {
            Ok((store, _)) => store.is_deterministic(),
            Err(_) => self.share_ring().has_only_share(key),
        }
    }

    /// Returns the public key of every available full key and every loaded share. A listed key can
    /// still be unusable under its policy or the trust state, which `status` reports.
    pub fn public_keys(&self) -> Vec<PublicKey> {
        let unique: BTreeMap<_, _> = self
            .stores()
            .flat_map(Keystore::public_keys)
            .map(|key| (key.hash(), key))
            .collect();
        unique.into_values().collect()
    }

    /// Returns this node's full keys, including those in files that it hasn't opened.
    pub fn full_keys(&self) -> impl Iterator<Item = PublicKeyHash> + use<> {
        let mut keys: BTreeSet<_> = run_blocking(|| {
            scan_full_key_files(&self.config)
                .map(|(key, _)| key)
                .collect()
        });
        keys.extend(
            self.public_keys()
                .iter()
                .map(PublicKey::hash)
                .filter(|key| self.has_full_key(key)),
        );
        keys.into_iter()
    }

    /// Returns the part of the keyring that deals with threshold keys.
    pub const fn share_ring(&self) -> ShareRing<'_> {
        ShareRing::of(self)
    }

    /// Returns a receiver that is notified whenever the set of usable keys may have changed.
    pub fn changes(&self) -> watch::Receiver<()> {
        self.changes.subscribe()
    }

    /// Reports whether this node can sign with each key, under the key's policy in `state`.
    #[must_use]
    pub fn status(&self, keys: &[PublicKeyHash], state: Option<&State>) -> Vec<KeyStatus> {
        keys.iter().map(|key| self.key_status(key, state)).collect()
    }

    fn key_status(&self, key: &PublicKeyHash, state: Option<&State>) -> KeyStatus {
        let policy = state
            .and_then(|state| state.keys.get(key))
            .map(|enrolled| &enrolled.policy);

        let found = self.find(key);
        let mut deterministic = found
            .as_ref()
            .ok()
            .map(|(store, _)| store.is_deterministic());
        let lookup_error = match policy {
            Some(policy) => self.signer(key, policy.signatures).err(),
            None => found.err(),
        };
        let mut error = lookup_error.or_else(|| self.device_failure(key));

        // Report on a share even if the full key is still here, so that the operator knows that the
        // share works before deleting the full key.
        if self.share_ring().held_shares(key).is_some() {
            deterministic = deterministic.or(Some(true));
            error = self.share_ring().check_threshold_key(key, policy).err();
        }

        KeyStatus {
            key: *key,
            deterministic,
            error: error.map(|error| error.to_string()),
        }
    }

    /// Lists the problems with keystores and shares that need an operator's attention.
    pub fn errors(&self) -> Vec<String> {
        self.stores()
            .flat_map(|store| store.problems().errors)
            .chain(self.shadowed_device_problems())
            .chain(self.share_ring().share_problems())
            .collect()
    }

    pub(crate) fn timing(&self) -> KeystoreTiming {
        self.stores()
            .map(Keystore::timing)
            .fold(KeystoreTiming::default(), KeystoreTiming::merge)
    }

    /// Returns whether this node has no keystore of any kind.
    pub(crate) fn is_voting_only(&self) -> bool {
        self.config.is_empty()
            && self.devices().next().is_none()
            && self.tokens.get().is_none_or(Vec::is_empty)
            && self.files.public_keys().is_empty()
    }

    /// Returns the keystores in lookup order: a key file takes precedence over an HSM or a device.
    fn stores(&self) -> impl Iterator<Item = &dyn Keystore> {
        let files: &dyn Keystore = &self.files;
        let devices = self.devices().map(|device| -> &dyn Keystore { device });
        let tokens = self
            .tokens
            .get()
            .into_iter()
            .flatten()
            .map(|store| -> &dyn Keystore { &**store });
        std::iter::once(files).chain(tokens).chain(devices)
    }
}

/// Keys in devices.
impl Keyring {
    /// Returns every device key, along with its failed or overdue attempt if it has one.
    pub(crate) fn device_keys(&self) -> BTreeMap<PublicKeyHash, Option<FailedAttempt>> {
        self.devices().flat_map(DeviceKeystore::keys).collect()
    }

    /// Returns the last signing error of a device key that passes its health checks.
    ///
    /// Such a key still has a signer, in case no other node can sign.
    pub(crate) fn device_failure(&self, key: &PublicKeyHash) -> Option<SignError> {
        self.devices().find_map(|device| device.failure(key))
    }

    /// Returns the failed device keys that are due for another try.
    pub(crate) fn trial_keys(&self) -> impl Iterator<Item = PublicKeyHash> {
        self.devices().flat_map(DeviceKeystore::trial_keys)
    }

    /// Returns whether `key` is in a device that passes its checks and has no failure.
    pub(crate) fn has_healthy_device(&self, key: &PublicKeyHash) -> bool {
        self.devices().any(|device| device.is_healthy(key))
    }

    /// Reports device keys that go unused because a key file takes precedence.
    fn shadowed_device_problems(&self) -> impl Iterator<Item = String> {
        self.device_keys()
            .into_keys()
            .filter(|key| self.files.signer(key).is_ok())
            .map(|key| {
                format!(
                    "{key} is also in a key file, so its device is not being used; move that file \
                     and a copy of its password to offline storage, then run `quorate key reload`"
                )
            })
    }

    fn devices(&self) -> impl Iterator<Item = &DeviceKeystore> {
        self.devices.get().into_iter().flatten()
    }
}

impl std::fmt::Debug for Keyring {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let keys = self.public_keys();
        f.debug_set()
            .entries(keys.iter().map(|key| key.hash().to_string()))
            .finish()
    }
}

/// What a reload does about rejected PINs and failed devices.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum PastFailures {
    /// Keeps them on record, because repeating a wrong PIN can lock an HSM token.
    Keep,
    /// Gives them another try, at an operator's request.
    Retry,
}

/// Whether one node can sign with one key.
#[derive(Clone, Debug, Deserialize, Eq, PartialEq, Serialize)]
pub struct KeyStatus {
    pub key: PublicKeyHash,
    /// Whether the keystore signs deterministically, or `None` if the key is unavailable.
    pub deterministic: Option<bool>,
    /// Why the node cannot sign with the key as it is enrolled.
    #[serde(deserialize_with = "deserialize_optional_line")]
    pub error: Option<String>,
}

impl KeyStatus {
    /// Returns whether the node has the key, or a share of it.
    pub const fn is_held(&self) -> bool {
        self.deterministic.is_some()
    }
}
