//! The keystore of password-protected key files and shares.
//!
//! Decrypting a file takes 20 ms, so a reload decrypts only new and changed ones.
//!
//! Every load also checks the settings of the keystores that use a PKCS#11 [token](hsm). Those
//! connect in the background, where a mistake couldn't fail the load.

use std::collections::BTreeMap;
use std::error::Error;
use std::fs::File;
use std::path::Path;
use std::sync::Arc;
use std::thread;

use parking_lot::{Mutex, RwLock};
use tezos::{Digest, PublicKey, PublicKeyHash, SecretKey};
use zeroize::Zeroizing;

use crate::config::{KeystoreConfig, PasswordSource, TokenSource};
use crate::exit::{Exit, ExitError};
use crate::keys::error::{check_file_name, join};
use crate::keys::keystore::{Keystore, KeystoreProblems, Signer, Signers};
use crate::keys::memory::MemorySigner;
use crate::keys::password::Password;
use crate::keys::share::{self, Share, Shares};
use crate::keys::{file, private_file, sealed, share_file};

/// The keys and shares of all key directories.
#[derive(Default)]
pub(super) struct FileKeystore {
    /// Keys and shares are swapped under one lock, so that a key never appears to be missing when a
    /// share replaces its key file.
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
        let keystore = Self {
            secrets: RwLock::new(secrets),
            cache: Mutex::new(cache),
        };
        (keystore, result)
    }

    /// Reads the files again. The keys change only if every file opens and `before_swap` succeeds.
    pub(super) fn reload(
        &self,
        config: &[KeystoreConfig],
        before_swap: impl FnOnce() -> Result<(), ExitError>,
    ) -> Result<(), ExitError> {
        // Holding this lock until the end keeps concurrent reloads from swapping out of order.
        let mut cache = self.cache.lock();
        let (secrets, result) = cache.open(config);
        result?;

        before_swap()?;
        *self.secrets.write() = secrets;
        Ok(())
    }

    /// Checks that every file opens, without changing the keys in use.
    pub(super) fn check(&self, config: &[KeystoreConfig]) -> Result<(), ExitError> {
        let (_secrets, result) = self.cache.lock().open(config);
        result
    }

    /// Opens one key file, without changing the keys in use.
    pub(super) fn open_file(
        &self,
        path: &Path,
        password: &Password,
    ) -> Result<Arc<MemorySigner>, ExitError> {
        let (_cache_key, signer) = self.cache.lock().open_key(path, password)?;
        Ok(signer)
    }

    /// Writes a key file and starts using its key, which needs no reload of the other files.
    pub(super) fn store(
        &self,
        dir: &Path,
        password: &Password,
        secret: SecretKey,
    ) -> Result<(), Box<dyn Error + Send + Sync>> {
        let signer = Arc::new(MemorySigner::new(secret)?);
        let encrypted = signer.encrypt(password)?;

        // Holding this lock keeps a concurrent reload from dropping the key again.
        let mut cache = self.cache.lock();
        file::write(dir, signer.public_key(), &encrypted)?;
        cache
            .signers
            .insert(cache_key(&encrypted, password), Arc::clone(&signer));
        self.secrets
            .write()
            .signers
            .insert(signer.public_key().hash(), signer);
        Ok(())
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

/// The secrets that the previous load decrypted, indexed by [`cache_key`].
#[derive(Default)]
struct DecryptionCache {
    signers: BTreeMap<Digest, Arc<MemorySigner>>,
    shares: BTreeMap<Digest, Arc<Share>>,
}

impl DecryptionCache {
    /// Opens all key files, and checks the configuration of the other keystores.
    fn open(&mut self, config: &[KeystoreConfig]) -> (Secrets, Result<(), ExitError>) {
        let mut signers = Signers::new();
        let mut shares = Shares::new();
        let mut errors = Vec::new();

        // Rebuild the cache from scratch, so that it doesn't retain the secrets of deleted files.
        let previous = std::mem::take(self);
        for keystore in config {
            let result = match keystore {
                KeystoreConfig::File { dir, password } => self
                    .open_keys(&previous, dir, password, &mut signers)
                    .and_then(|()| self.open_shares(&previous, dir, password, &mut shares)),
                KeystoreConfig::Signer(_) => Ok(()),
                KeystoreConfig::Pkcs11(token) => check_token(token),
                KeystoreConfig::Sealed { dir, token, .. } => {
                    errors.extend(sealed::list(dir).err());
                    check_token(token)
                }
            };
            errors.extend(result.err());
        }

        (Secrets { signers, shares }, join(&errors))
    }

    fn open_keys(
        &mut self,
        previous: &Self,
        dir: &Path,
        password: &PasswordSource,
        signers: &mut Signers,
    ) -> Result<(), ExitError> {
        let files = private_file::list(dir, file::EXTENSION)?;
        // An empty directory needs no password: the node may start before it has a key.
        if files.is_empty() {
            return Ok(());
        }

        let password = password.read()?;
        let results = map_in_parallel(&files, |path| previous.open_key(path, &password));

        let mut errors = Vec::new();
        for (path, result) in files.iter().zip(results) {
            match result {
                Ok((cache_key, signer)) => {
                    self.signers.insert(cache_key, Arc::clone(&signer));
                    errors.extend(add_signer(signers, path, signer).err());
                }
                Err(error) => errors.push(error),
            }
        }
        join(&errors)
    }

    /// Returns a key file's cache key and signer, decrypting the file only if it isn't cached.
    fn open_key(
        &self,
        path: &Path,
        password: &Password,
    ) -> Result<(Digest, Arc<MemorySigner>), ExitError> {
        let encrypted = file::read(path)?;
        let cache_key = cache_key(&encrypted, password);
        if let Some(signer) = self.signers.get(&cache_key) {
            return Ok((cache_key, Arc::clone(signer)));
        }

        let secret = file::decrypt(path, &encrypted, password)?;
        let signer = MemorySigner::new(secret).map_err(|error| {
            ExitError::failed(format!("cannot open {}: {error}", path.display()))
        })?;
        Ok((cache_key, Arc::new(signer)))
    }

    fn open_shares(
        &mut self,
        previous: &Self,
        dir: &Path,
        password: &PasswordSource,
        shares: &mut Shares,
    ) -> Result<(), ExitError> {
        for (path, file) in share_file::read_all(dir)? {
            let password = password.read()?;
            let cache_key = cache_key(&file, &password);
            let share = match previous.shares.get(&cache_key) {
                Some(cached) => Arc::clone(cached),
                None => Arc::new(file.decrypt(&path, &password)?),
            };

            self.shares.insert(cache_key, Arc::clone(&share));
            share::add(shares, share);
        }
        Ok(())
    }
}

fn add_signer(
    signers: &mut Signers,
    path: &Path,
    signer: Arc<dyn Signer>,
) -> Result<(), ExitError> {
    let key = signer.public_key().hash();
    check_file_name(path, &key)?;

    let duplicate = signers.insert(key, signer);
    if duplicate.is_some() {
        let message = format!("{key} is in two key directories; remove {}", path.display());
        return Err(ExitError::new(Exit::Config, message));
    }
    Ok(())
}

/// Maps `items` on all cores, preserving their order.
fn map_in_parallel<T: Sync, U: Send>(items: &[T], map: impl Fn(&T) -> U + Sync) -> Vec<U> {
    let cores = thread::available_parallelism().map_or(1, usize::from);
    let chunk_size = items.len().div_ceil(cores).max(1);
    let map_chunk = |chunk: &[T]| chunk.iter().map(&map).collect::<Vec<_>>();

    thread::scope(|scope| {
        let mut workers = Vec::new();
        for chunk in items.chunks(chunk_size) {
            let worker = thread::Builder::new().spawn_scoped(scope, move || map_chunk(chunk));
            workers.push((chunk, worker));
        }

        let mut results = Vec::new();
        for (chunk, worker) in workers {
            results.extend(match worker {
                Ok(worker) => worker
                    .join()
                    .unwrap_or_else(|panic| std::panic::resume_unwind(panic)),
                // No thread could be spawned, so do the work on this one.
                Err(_) => map_chunk(chunk),
            });
        }
        results
    })
}

/// Hashes a file's contents together with its password, so that changing either one is a cache
/// miss. The `Debug` output of `content` must include the ciphertext.
fn cache_key(content: &impl std::fmt::Debug, password: &Password) -> Digest {
    Digest::of(&Zeroizing::new(
        [format!("{content:?}").as_bytes(), password.as_bytes()].concat(),
    ))
}

/// Catches the configuration errors that retrying in the background can't fix: a missing PKCS#11
/// module or an unreadable PIN.
fn check_token(token: &TokenSource) -> Result<(), ExitError> {
    let mut errors = Vec::new();

    if let Err(error) = File::open(&token.module) {
        let module = token.module.display();
        let message = format!(
            "cannot open the PKCS#11 module {module}: {error}; install it, or correct `module` in \
             node.toml"
        );
        errors.push(ExitError::new(Exit::Config, message));
    }
    if let Some(pin) = &token.pin {
        errors.extend(pin.read().err());
    }

    join(&errors)
}
