//! The keystore for sealed files, which a PKCS#11 token decrypts into memory.
//!
//! A background task unseals the files at startup and on every reload, retrying until it succeeds.
//! It logs in to the token through a `Ceremony`, which runs the vendor's library in a child
//! process. Signing doesn't involve the token, so that process exits once the files are unsealed.
//!
//! Once unsealed, a key keeps signing from memory even if the token later fails or can't decrypt
//! its file, so that a reload during an HSM outage doesn't stop the baker. Deleting the file does
//! take effect at the next reload, with or without the token.

use std::path::{Path, PathBuf};
use std::sync::{Arc, mpsc as std_mpsc};
use std::time::Duration;

use hsm::parent::{CachedPinStore, Ceremony, PinStore as _, SharedPinStore, TokenConfig};
use hsm::{HsmError, HsmErrorKind};
use raft_store::runtime::run_blocking;
use tezos::{PublicKey, PublicKeyHash};
use tokio::sync::{mpsc, watch};
use tokio::time::timeout;

use super::keystore::{Keystore, KeystoreProblems, Signer, Signers};
use super::memory::MemorySigner;
use super::sealed::{self, Sealed};
use super::share::{self, Share, Shares};
use super::share_file::{self, ShareFile, ShareSecret};
use crate::exit::ExitError;
use crate::tasks::{Tasks, unblock};

/// The bounds of the exponential backoff while the token is unavailable.
const BACKOFF_MIN: Duration = Duration::from_millis(250);
const BACKOFF_MAX: Duration = Duration::from_secs(5);

/// How often to check whether a rejected PIN has been corrected.
const PIN_POLL_INTERVAL: Duration = Duration::from_secs(1);

/// The bounds of the backoff when the token works but some files can't be unsealed.
const FILE_BACKOFF_MIN: Duration = BACKOFF_MAX;
const FILE_BACKOFF_MAX: Duration = Duration::from_mins(1);

/// A request to unseal the files again, in the form of a channel for reporting its completion.
type RefreshRequest = std_mpsc::Sender<()>;

/// The sealed files in one directory. Dropping the keystore stops its background task.
pub(super) struct SealedKeystore {
    // Declared first, so that the task is aborted before its channels close.
    _tasks: Tasks,
    dir: PathBuf,
    pins: Arc<CachedPinStore>,
    keys: watch::Receiver<UnsealedKeys>,
    refresh: mpsc::UnboundedSender<RefreshRequest>,
}

impl SealedKeystore {
    /// Starts unsealing in the background, and notifies `changes` of each new result.
    pub(super) fn start(
        dir: &Path,
        config: TokenConfig,
        pins: SharedPinStore,
        changes: watch::Sender<()>,
        tasks: Tasks,
    ) -> Self {
        let pins = Arc::new(CachedPinStore::new(pins));
        let (refresh, requests) = mpsc::unbounded_channel();
        let mut initial = UnsealedKeys::default();
        initial.problems.errors = vec!["the sealed files are being opened".to_owned()];
        let (sender, keys) = watch::channel(initial);

        let unsealer = Unsealer {
            dir: dir.to_owned(),
            config,
            pins: Arc::clone(&pins),
            keys: sender,
            changes,
            refresh: requests,
        };
        tasks.spawn("sealed keystore", unsealer.run());

        Self {
            dir: dir.to_owned(),
            pins,
            keys,
            refresh,
            _tasks: tasks,
        }
    }
}

impl Keystore for SealedKeystore {
    fn signer(&self, key: &PublicKeyHash) -> Result<Arc<dyn Signer>, KeystoreProblems> {
        let keys = self.keys.borrow();
        keys.signers
            .get(key)
            .cloned()
            .ok_or_else(|| keys.problems.clone())
    }

    fn shares(&self, key: &PublicKeyHash) -> Vec<Arc<Share>> {
        let keys = self.keys.borrow();
        keys.shares.get(key).cloned().unwrap_or_default()
    }

    /// The token only unseals the keys, which then sign in memory.
    fn is_deterministic(&self) -> bool {
        true
    }

    fn public_keys(&self) -> Vec<PublicKey> {
        let keys = self.keys.borrow();
        let full_keys = keys.signers.values().map(|signer| signer.public_key());
        let threshold_keys = keys
            .shares
            .values()
            .flatten()
            .map(|share| share.sharing().public_key());
        full_keys.chain(threshold_keys).cloned().collect()
    }

    fn problems(&self) -> KeystoreProblems {
        self.keys.borrow().problems.clone()
    }

    fn clear_failures(&self) -> Result<(), String> {
        self.pins.clear_rejected()
    }

    fn refresh(&self) -> std_mpsc::Receiver<()> {
        let (done, receiver) = std_mpsc::channel();
        // The task runs as long as this value exists.
        self.refresh.send(done).ok();
        receiver
    }

    /// Compares the files with what the token has unsealed, because the token may be unplugged by
    /// now, and every login can count toward its lockout.
    fn verify_files(&self) -> Result<(), ExitError> {
        let keys = self.keys.borrow().clone();
        let mut in_use = Vec::new();
        for path in sealed::list(&self.dir)? {
            let sealed = Sealed::read(&path)?;
            if keys.signers.contains_key(&sealed.public_key.hash()) {
                in_use.push((path, sealed));
            }
        }
        for (path, file) in share_file::read_all(&self.dir)? {
            if keys.shares.contains_key(&file.key())
                && let ShareSecret::Sealed(sealed) = file.secret
            {
                in_use.push((path, sealed));
            }
        }

        let changed = in_use
            .iter()
            .find(|(_, sealed)| !keys.ciphertexts.contains(sealed));
        let Some((path, _)) = changed else {
            return Ok(());
        };
        Err(ExitError::failed(format!(
            "{} has changed since it was unsealed; test it with `quorate key reload`, and seal the \
             key again if that fails",
            path.display()
        )))
    }

    fn name(&self) -> String {
        format!("the token for the sealed files in {}", self.dir.display())
    }
}

/// The background task of a [`SealedKeystore`].
struct Unsealer {
    dir: PathBuf,
    config: TokenConfig,
    pins: Arc<CachedPinStore>,
    keys: watch::Sender<UnsealedKeys>,
    changes: watch::Sender<()>,
    refresh: mpsc::UnboundedReceiver<RefreshRequest>,
}

impl Unsealer {
    async fn run(mut self) {
        let mut backoff = BACKOFF_MIN;
        let mut requester: Option<RefreshRequest> = None;
        loop {
            let result = self.unseal_all().await;
            if let Err(error) = &result {
                self.report(error);
            }
            if let Some(done) = requester.take() {
                done.send(()).ok();
            }

            // A refresh request cuts any of these waits short.
            requester = match result {
                Ok(()) if self.keys.borrow().problems.errors.is_empty() => {
                    backoff = BACKOFF_MIN;
                    self.refresh.recv().await
                }
                // Retry failed files too, because some tokens report a transient error in the same
                // way as a damaged file.
                Ok(()) => {
                    backoff = backoff
                        .saturating_mul(2)
                        .clamp(FILE_BACKOFF_MIN, FILE_BACKOFF_MAX);
                    self.wait_for_refresh(backoff).await
                }
                // A token can lock after a few wrong PINs, so don't retry this one on a timer.
                Err(error) if error.is_pin_error() => self.wait_for_pin().await,
                Err(_) => {
                    let request = self.wait_for_refresh(backoff.min(BACKOFF_MAX)).await;
                    backoff = backoff.saturating_mul(2).min(BACKOFF_MAX);
                    request
                }
            };
        }
    }

    /// Unseals every file and publishes the result. A bad key file affects only its own key.
    async fn unseal_all(&self) -> Result<(), HsmError> {
        let files = run_blocking(|| sealed::list(&self.dir))
            .map_err(|error| HsmError::unusable(error.to_string()))?;
        let shares = run_blocking(|| share_file::read_all(&self.dir));
        self.drop_deleted(&files, shares.as_deref().ok());

        let mut unsealed = UnsealedKeys::default();
        let shares = match shares {
            Ok(shares) => shares,
            Err(error) => {
                unsealed.problems.errors.push(error.message);
                unsealed.shares.clone_from(&self.keys.borrow().shares);
                Vec::new()
            }
        };

        // An empty directory needs no token: the node may start before it has a sealed key.
        if !files.is_empty() || !shares.is_empty() {
            let previous = self.keys.borrow().clone();
            let pins: SharedPinStore = Arc::<CachedPinStore>::clone(&self.pins);
            let token = Ceremony::open(self.config.clone(), pins).await?;

            for (path, file) in shares {
                unsealed.add_share(&token, &path, &file, &previous).await?;
            }
            for path in files {
                unsealed.add_key(&token, &path, &previous).await?;
            }
            tracing::info!(
                dir = %self.dir.display(), keys = unsealed.signers.len(), "opened the sealed keys"
            );
        }

        self.publish(unsealed);
        Ok(())
    }

    /// Drops the keys and shares whose files are gone, which must not depend on the token being
    /// available. `share_files` is `None` if they are unreadable, in which case all shares are
    /// kept.
    fn drop_deleted(&self, key_files: &[PathBuf], share_files: Option<&[(PathBuf, ShareFile)]>) {
        let mut keys = self.keys.borrow().clone();
        let count_before = keys.count();

        keys.signers
            .retain(|key, _| key_files.contains(&sealed::path(&self.dir, key)));
        if let Some(files) = share_files {
            keys.shares.retain(|_, shares| {
                shares.retain(|share| files.iter().any(|(_, file)| file.describes(share)));
                !shares.is_empty()
            });
        }

        if keys.count() < count_before {
            self.publish(keys);
        }
    }

    /// Publishes and logs a token error, unless it is a repeat. Unsealed keys remain usable.
    fn report(&self, error: &HsmError) {
        let mut keys = self.keys.borrow().clone();
        let errors = vec![error.message.clone()];
        if keys.problems.errors == errors {
            return;
        }
        keys.problems.errors = errors;
        self.publish(keys);

        let dir = self.dir.display();
        if error.is_pin_error() {
            tracing::error!(%dir, %error, "cannot open the sealed keys");
        } else {
            tracing::warn!(%dir, %error, "cannot open the sealed keys; trying again");
        }
    }

    fn publish(&self, keys: UnsealedKeys) {
        self.keys.send_replace(keys);
        self.changes.send_replace(());
    }

    async fn wait_for_refresh(&mut self, wait_max: Duration) -> Option<RefreshRequest> {
        timeout(wait_max, self.refresh.recv())
            .await
            .unwrap_or_default()
    }

    /// Waits until the PIN changes or a refresh is requested, and returns the request if any.
    async fn wait_for_pin(&mut self) -> Option<RefreshRequest> {
        loop {
            if let Ok(request) = timeout(PIN_POLL_INTERVAL, self.refresh.recv()).await {
                return request;
            }

            let pins = Arc::clone(&self.pins);
            let has_new_pin = unblock(move || pins.has_new_pin()).await;
            if has_new_pin {
                return None;
            }
        }
    }
}

#[derive(Clone, Default)]
struct UnsealedKeys {
    signers: Signers,
    shares: Shares,
    /// What the token unsealed to obtain these secrets.
    ciphertexts: Vec<Sealed>,
    problems: KeystoreProblems,
}

impl UnsealedKeys {
    fn count(&self) -> usize {
        let shares = self.shares.values().flatten().count();
        self.signers.len().saturating_add(shares)
    }

    /// Adds a key, or records why its file is unusable. Fails only if the token does.
    async fn add_key(
        &mut self,
        token: &Ceremony,
        path: &Path,
        previous: &Self,
    ) -> Result<(), HsmError> {
        let error = match open_file(token, path).await? {
            Ok((signer, sealed)) => {
                self.ciphertexts.push(sealed);
                let key = signer.public_key().hash();
                self.signers.insert(key, Arc::new(signer));
                return Ok(());
            }
            Err(error) => error,
        };

        if !previous.problems.errors.contains(&error) {
            tracing::error!(file = %path.display(), error, "cannot open a sealed key");
        }
        self.problems.errors.push(error);

        // If the key was unsealed earlier, keep signing with the copy in memory.
        if let Ok(sealed) = run_blocking(|| Sealed::read(path)) {
            let key = sealed.public_key.hash();
            if let Some(signer) = previous.signers.get(&key) {
                self.signers.insert(key, Arc::clone(signer));
            }
        }
        Ok(())
    }

    /// Adds a share, or records why its file is unusable. Fails only if the token does.
    async fn add_share(
        &mut self,
        token: &Ceremony,
        path: &Path,
        file: &ShareFile,
        previous: &Self,
    ) -> Result<(), HsmError> {
        let cached = previous
            .shares
            .get(&file.key())
            .and_then(|shares| shares.iter().find(|share| file.describes(share)));
        let ciphertext = match &file.secret {
            ShareSecret::Sealed(sealed) => Some(sealed),
            ShareSecret::Encrypted(_) => None,
        };
        let is_unchanged = ciphertext.is_some_and(|sealed| previous.ciphertexts.contains(sealed));

        let opened = match cached {
            Some(share) if is_unchanged => Ok(Arc::clone(share)),
            Some(_) | None => open_share(token, file).await?.map(Arc::new),
        };
        match opened {
            Ok(share) => {
                share::add(&mut self.shares, share);
                self.ciphertexts.extend(ciphertext.cloned());
            }
            Err(reason) => {
                let message = format!("cannot open {}: {reason}", path.display());
                self.problems.errors.push(message);

                // If the share was unsealed earlier, keep signing with the copy in memory.
                if let Some(share) = cached {
                    share::add(&mut self.shares, Arc::clone(share));
                }
            }
        }
        Ok(())
    }
}

/// Unseals a key file. The outer error concerns the token, and the inner one only this file.
async fn open_file(
    token: &Ceremony,
    path: &Path,
) -> Result<Result<(MemorySigner, Sealed), String>, HsmError> {
    let sealed = match run_blocking(|| Sealed::read(path)) {
        Ok(sealed) => sealed,
        Err(error) => return Ok(Err(error.to_string())),
    };

    match sealed.unseal(token).await {
        Ok(secret) => {
            let signer = run_blocking(|| MemorySigner::new(secret));
            Ok(signer
                .map(|signer| (signer, sealed))
                .map_err(|error| format!("cannot open {}: {error}", path.display())))
        }
        Err(error) if error.kind == HsmErrorKind::Unusable => {
            Ok(Err(format!("cannot open {}: {error}", path.display())))
        }
        Err(error) => Err(error),
    }
}

/// Like [`open_file`], but for a share.
async fn open_share(token: &Ceremony, file: &ShareFile) -> Result<Result<Share, String>, HsmError> {
    let ShareSecret::Sealed(sealed) = &file.secret else {
        return Ok(Err(
            "the share is not sealed; move it out of the keystore, and run `quorate key \
                       seal --file FILE`"
                .to_owned(),
        ));
    };

    match sealed.unseal(token).await {
        Ok(secret) => Ok(file.open(secret).map_err(str::to_owned)),
        Err(error) if error.kind == HsmErrorKind::Unusable => Ok(Err(error.message)),
        Err(error) => Err(error),
    }
}

#[cfg(test)]
mod tests {
    use std::collections::{BTreeMap, BTreeSet};

    use hsm::TokenName;
    use hsm::parent::{LaunchConfig, Timeouts};
    use raft_store::disk;
    use rules::NodeId;
    use tezos::{Curve, SecretKey, Sharing};

    use super::*;
    use crate::keys::pin::PinSource;

    /// Returns an unsealer whose module process can't start.
    fn without_token(data_dir: &Path) -> Unsealer {
        let dir = data_dir.join("sealed");
        disk::create_dir(&dir).unwrap();

        let config = TokenConfig {
            module: data_dir.join("missing.so"),
            token: TokenName::default(),
            keys: Vec::new(),
            sessions: 1,
            launch: LaunchConfig {
                program: data_dir.join("missing"),
                arguments: Vec::new(),
                set_env: BTreeMap::new(),
                remove_env: BTreeSet::new(),
            },
            timeouts: Timeouts {
                sign: Duration::from_secs(1),
                connect: Duration::from_secs(1),
            },
        };
        let pins = Arc::new(PinSource::new(None, data_dir));
        Unsealer {
            dir,
            config,
            pins: Arc::new(CachedPinStore::new(pins)),
            keys: watch::Sender::default(),
            changes: watch::Sender::default(),
            refresh: mpsc::unbounded_channel().1,
        }
    }

    fn add_key(keys: &mut UnsealedKeys) -> PublicKeyHash {
        let secret = SecretKey::generate(Curve::Ed25519).unwrap();
        let key = secret.public_key().hash();
        keys.signers
            .insert(key, Arc::new(MemorySigner::new(secret).unwrap()));
        key
    }

    fn add_share(keys: &mut UnsealedKeys, full_key: &SecretKey) -> ShareFile {
        let (sharing, secrets) = Sharing::split(full_key, 2, &[1, 2, 3].into()).unwrap();
        let (holder, secret) = secrets.into_iter().next().unwrap();
        let file = ShareFile {
            sharing,
            holder: NodeId(holder),
            split: None,
            possession: full_key
                .prove_possession(full_key.public_key().as_raw())
                .unwrap(),
            secret: ShareSecret::Encrypted(secret.encrypt(b"password").unwrap()),
        };
        share::add(&mut keys.shares, Arc::new(file.open(secret).unwrap()));
        file
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn a_deleted_key_is_dropped_while_the_token_is_unavailable() {
        let dir = tempfile::tempdir().unwrap();
        let unsealer = without_token(dir.path());
        let mut keys = UnsealedKeys::default();
        let deleted = add_key(&mut keys);
        let kept = add_key(&mut keys);
        disk::write_atomically(&sealed::path(&unsealer.dir, &kept), &[]).unwrap();
        unsealer.publish(keys);

        unsealer.unseal_all().await.unwrap_err();
        let keys = unsealer.keys.borrow().clone();
        assert!(keys.signers.contains_key(&kept));
        assert!(!keys.signers.contains_key(&deleted));
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn a_deleted_share_is_dropped_while_the_token_is_unavailable() {
        let dir = tempfile::tempdir().unwrap();
        let unsealer = without_token(dir.path());
        let full_key = SecretKey::generate(Curve::Bls12_381).unwrap();
        let mut keys = UnsealedKeys::default();
        let _deleted = add_share(&mut keys, &full_key);
        let kept = add_share(&mut keys, &full_key);
        kept.store(&unsealer.dir, None).unwrap();
        unsealer.publish(keys);

        unsealer.unseal_all().await.unwrap_err();
        let shares = unsealer.keys.borrow().shares[&kept.key()].clone();
        assert_eq!(shares.len(), 1);
        assert_eq!(*shares[0].sharing(), kept.sharing);
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn a_share_is_dropped_when_another_holders_file_replaces_it() {
        let dir = tempfile::tempdir().unwrap();
        let unsealer = without_token(dir.path());
        let full_key = SecretKey::generate(Curve::Bls12_381).unwrap();
        let mut keys = UnsealedKeys::default();
        let replacement = ShareFile {
            holder: NodeId(2),
            ..add_share(&mut keys, &full_key)
        };
        replacement.store(&unsealer.dir, None).unwrap();
        unsealer.publish(keys);

        unsealer.unseal_all().await.unwrap_err();
        assert_eq!(unsealer.keys.borrow().count(), 0);
    }
}
