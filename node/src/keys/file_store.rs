//! The keystore of password-protected key files and shares.
//!
//! Decrypting a file takes 20 ms, so a reload decrypts only new and changed ones.

use std::collections::BTreeMap;
use std::fs::File;
use std::path::Path;
use std::sync::Arc;
use std::thread;

use parking_lot::{Mutex, RwLock};
use tezos::{Digest, PublicKey, PublicKeyHash};
use zeroize::Zeroizing;

use crate::config::{KeystoreConfig, PasswordSource, TokenSource};
use crate::exit::{Exit, ExitError};
use crate::keys::error::{check_file_name, join};
use crate::keys::memory::MemorySigner;
use crate::keys::password::Password;
use crate::keys::share::{self, Share, Shares};
use crate::keys::{Keystore, KeystoreProblems, Signer, Signers, file, sealed, share_file};

/// The keys and shares of all key directories.
#[derive(Default)]
pub(super) struct FileKeystore {
    /// Behind one lock, so that a key is never missing while a share replaces its file.
    secrets: RwLock<Secrets>,
    cache: Mutex<DecryptionCache>,
}

#[derive(Default)]
struct Secrets {
    signers: Signers,
    shares: Shares,
}

impl FileKeystore {
    /// Opens as many files as possible, and reports the others.
    pub(super) fn open(config: &[KeystoreConfig]) -> (Self, Result<(), ExitError>) {
        let mut cache = DecryptionCache::default();
        let (secrets, result) = cache.open(config);
        (
            Self {
                secrets: RwLock::new(secrets),
                cache: Mutex::new(cache),
            },
            result,
        )
    }

    /// Reads the files again. The keys change only if every file opens and `before_swap` succeeds.
    pub(super) fn reload(
        &self,
        config: &[KeystoreConfig],
        before_swap: impl FnOnce() -> Result<(), ExitError>,
    ) -> Result<(), ExitError> {
        let mut cache = self.cache.lock();
        let (secrets, result) = cache.open(config);
        result?;

        before_swap()?;
        *self.secrets.write() = secrets;
        Ok(())
    }

    /// Checks that every file opens, without changing the keys in use.
    pub(super) fn check(&self, config: &[KeystoreConfig]) -> Result<(), ExitError> {
        self.cache.lock().open(config).1
    }

    pub(super) fn add_share(&self, share: Arc<Share>) {
        share::add(&mut self.secrets.write().shares, share);
    }
}

impl Keystore for FileKeystore {
    fn signer(&self, key: &PublicKeyHash) -> Result<Arc<dyn Signer>, KeystoreProblems> {
        self.secrets
            .read()
            .signers
            .get(key)
            .cloned()
            .ok_or_else(KeystoreProblems::default)
    }

    fn is_deterministic(&self) -> bool {
        true
    }

    fn shares(&self, key: &PublicKeyHash) -> Vec<Arc<Share>> {
        self.secrets
            .read()
            .shares
            .get(key)
            .cloned()
            .unwrap_or_default()
    }

    fn public_keys(&self) -> Vec<PublicKey> {
        let secrets = self.secrets.read();
        let full_keys = secrets.signers.values().map(|signer| signer.public_key());
        let threshold_keys = secrets
            .shares
            .values()
            .flatten()
            .map(|share| share.sharing().public_key());
        full_keys.chain(threshold_keys).cloned().collect()
    }

    fn name(&self) -> String {
        "the key files".to_owned()
    }
}

/// The secrets of the last time, by a hash of their file's content and its password.
#[derive(Default)]
struct DecryptionCache {
    signers: BTreeMap<Digest, Arc<dyn Signer>>,
    shares: BTreeMap<Digest, Arc<Share>>,
}

impl DecryptionCache {
    /// Opens all key files, and checks the configuration of the other keystores.
    fn open(&mut self, config: &[KeystoreConfig]) -> (Secrets, Result<(), ExitError>) {
        let mut signers = Signers::new();
        let mut shares = Shares::new();
        let mut errors = Vec::new();

        // The secret of a file that is gone leaves the memory with this.
        let before = std::mem::take(self);
        for keystore in config {
            let cache = match keystore {
                KeystoreConfig::File { dir, password } => self
                    .open_keys(&before, dir, password, &mut signers)
                    .and_then(|()| self.open_shares(&before, dir, password, &mut shares)),
                KeystoreConfig::Signer(_) => Ok(()),
                KeystoreConfig::Pkcs11(token) => check_token(token),
                KeystoreConfig::Sealed { dir, token, .. } => {
                    errors.extend(sealed::list(dir).err());
                    check_token(token)
                }
            };
            errors.extend(cache.err());
        }
        (Secrets { signers, shares }, join(&errors))
    }

    fn open_keys(
        &mut self,
        before: &Self,
        dir: &Path,
        password: &PasswordSource,
        all: &mut Signers,
    ) -> Result<(), ExitError> {
        let files = file::list(dir, file::EXTENSION)?;
        // An empty directory needs no password: the node may start before it has a key.
        if files.is_empty() {
            return Ok(());
        }
        let password = password.read()?;
        let cache = map_in_parallel(&files, |path| before.open_key(path, &password));
        let mut add = |path: &Path, (cache_key, signer): (Digest, Arc<dyn Signer>)| {
            self.signers.insert(cache_key, Arc::clone(&signer));
            let key = signer.public_key().hash();
            check_file_name(path, &key)?;

            if all.insert(key, signer).is_some() {
                let message = format!("{key} is in two key directories; remove {}", path.display());
                return Err(ExitError::new(Exit::Config, message));
            }
            Ok(())
        };
        let errors = files
            .iter()
            .zip(cache)
            .filter_map(|(path, key)| key.and_then(|key| add(path, key)).err());
        join(&Vec::from_iter(errors))
    }

    /// Decrypts a key file, unless it is already open.
    fn open_key(
        &self,
        path: &Path,
        password: &Password,
    ) -> Result<(Digest, Arc<dyn Signer>), ExitError> {
        let encrypted = file::read(path)?;
        let cache_key = cache_key(&encrypted, password);
        if let Some(signer) = self.signers.get(&cache_key) {
            return Ok((cache_key, Arc::clone(signer)));
        }

        let signer =
            MemorySigner::new(file::decrypt(path, &encrypted, password)?).map_err(|error| {
                ExitError::new(
                    Exit::Failed,
                    format!("cannot open {}: {error}", path.display()),
                )
            })?;
        Ok((cache_key, Arc::new(signer)))
    }

    fn open_shares(
        &mut self,
        before: &Self,
        dir: &Path,
        password: &PasswordSource,
        all: &mut Shares,
    ) -> Result<(), ExitError> {
        for (path, file) in share_file::read_all(dir)? {
            let password = password.read()?;
            let cache_key = cache_key(&file, &password);
            let share = match before.shares.get(&cache_key) {
                Some(known) => Arc::clone(known),
                None => Arc::new(file.decrypt(&path, &password)?),
            };
            self.shares.insert(cache_key, Arc::clone(&share));
            share::add(all, share);
        }
        Ok(())
    }
}

/// Maps `items` on all cores, and keeps their order.
fn map_in_parallel<T: Sync, U: Send>(items: &[T], map: impl Fn(&T) -> U + Sync) -> Vec<U> {
    let cores = thread::available_parallelism().map_or(1, usize::from);
    let map_chunk = |chunk: &[T]| Vec::from_iter(chunk.iter().map(&map));

    thread::scope(|scope| {
        let chunks = items.chunks(items.len().div_ceil(cores).max(1));
        let workers = Vec::from_iter(chunks.map(|chunk| {
            (
                chunk,
                thread::Builder::new().spawn_scoped(scope, move || map_chunk(chunk)),
            )
        }));
        let results = workers
            .into_iter()
            .flat_map(|(chunk, worker)| match worker {
                Ok(worker) => worker
                    .join()
                    .unwrap_or_else(|panic| std::panic::resume_unwind(panic)),
                Err(_thread_limit) => map_chunk(chunk),
            });
        results.collect()
    })
}

fn cache_key(content: &impl std::fmt::Debug, password: &Password) -> Digest {
    Digest::of(&Zeroizing::new(
        [format!("{content:?}").as_bytes(), password.as_bytes()].concat(),
    ))
}

/// Checks what no later attempt can repair: the path of the module, and the source of the PIN.
fn check_token(token: &TokenSource) -> Result<(), ExitError> {
    let module = File::open(&token.module).err().map(|error| {
        let module = token.module.display();
        let what =
            format!("cannot open the PKCS#11 module {module}: {error}; install it, or correct `module` in node.toml");
        ExitError::new(Exit::Config, what)
    });
    let pin = token.pin.as_ref().and_then(|pin| pin.read().err());
    let errors: Vec<_> = module.into_iter().chain(pin).collect();
    join(&errors)
}
