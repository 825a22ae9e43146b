//! Opens the keystores, and keeps retrying those that are unavailable at startup, for example
//! because their volume isn't mounted yet. In the meantime, the node still votes and forwards
//! requests.

use std::sync::Arc;
use std::time::{Duration, Instant};

use raft_store::data_dir::{FileId, file_id};
use status::Fault;

use super::systemd;
use crate::cluster::Ticker;
use crate::config::{Config, KeystoreConfig, PasswordSource};
use crate::exit::{Exit, ExitError};
use crate::keys::device::listeners::{Exposure, diagnose_exposure};
use crate::keys::{Keyring, PastFailures};
use crate::metrics::Faults;
use crate::tasks::unblock;

/// How often to check whether the keystores' files have appeared or been replaced.
const POLL_INTERVAL: Duration = Duration::from_secs(2);

/// How often to retry a failed keystore if its files haven't changed. An attempt can take seconds.
const RETRY_INTERVAL: Duration = Duration::from_mins(1);

/// How long to wait for HSM tokens during a reload.
const RELOAD_TIMEOUT: Duration = Duration::from_secs(20);

/// The keystores of a node, some of which may still be missing.
pub(super) struct LateKeys {
    config: Arc<[KeystoreConfig]>,
    pub(super) keyring: Arc<Keyring>,
    /// The identities of the keystores' files at the last attempt to open them.
    files: Vec<Option<FileId>>,
    /// The error from that attempt.
    error: Option<String>,
}

impl LateKeys {
    /// Opens the keystores. Transient errors are tolerated only under systemd.
    pub(super) fn open(node: &Config) -> Result<Self, ExitError> {
        let config = node.keystores.as_slice();
        // Identify the files first, so that a volume that is mounted while we open them still
        // counts as a change.
        let files = file_ids(config);
        let (keyring, opened) = Keyring::open(config);

        let error = match opened {
            Ok(()) => None,
            // systemd passes credentials only at startup, so exit with a code that restarts us.
            Err(error) if systemd::is_supervisor() && lacks_credential(config) => {
                return Err(ExitError::io(error.message));
            }
            Err(error) if systemd::is_supervisor() && is_transient(&error, config) => {
                Some(error.message)
            }
            Err(error) => return Err(error),
        };
        if let Some(error) = &error {
            tracing::error!("some keystores are not available yet, will retry: {error}");
        }

        Ok(Self {
            config: config.into(),
            keyring: Arc::new(keyring.with_trust_state(node)?),
            files,
            error,
        })
    }

    /// Reloads the keystores when a key directory, a password or PIN file, or a PKCS#11 module
    /// appears or is replaced. Adding a key to a directory doesn't trigger this. Also reports any
    /// upstream signer that others can reach. Runs until aborted.
    pub(super) async fn watch(mut self, faults: Faults, ticker: Ticker) {
        let mut opened_at = Instant::now();
        loop {
            faults.set(
                "keystores",
                self.error.clone().map(|error| Fault::Keystore { error }),
            );
            ticker.next(POLL_INTERVAL).await;

            let config = Arc::clone(&self.config);
            // Even a `stat` can hang, for example on a network share.
            let probe = unblock(move || (file_ids(&config), find_exposed_signer(&config)));
            let (files, exposed_signer) = probe.await;
            faults.set("signers", exposed_signer);

            let is_due = self.error.is_some() && opened_at.elapsed() > RETRY_INTERVAL;
            if files == self.files && !is_due {
                continue;
            }

            let keyring = Arc::clone(&self.keyring);
            let reload = unblock(move || keyring.reload(PastFailures::Keep, RELOAD_TIMEOUT));
            let opened = reload.await;
            let error = opened.err().map(|error| error.message);
            match &error {
                None => tracing::info!("opened all keystores"),
                Some(text) if error != self.error => {
                    tracing::error!("some keystores are unavailable, will retry: {text}");
                }
                Some(_) => {}
            }

            self.files = files;
            self.error = error;
            opened_at = Instant::now();
        }
    }
}

/// Returns whether `error` could be caused by a volume that isn't mounted yet.
fn is_transient(error: &ExitError, config: &[KeystoreConfig]) -> bool {
    match error.exit {
        Exit::Io => true,
        // A missing key directory or module is reported as a configuration error.
        Exit::Config => file_ids(config).contains(&None),
        Exit::Failed | Exit::Damaged | Exit::Identity | Exit::Password => false,
    }
}

/// This is checked repeatedly, because an upstream signer can restart with different settings.
fn find_exposed_signer(config: &[KeystoreConfig]) -> Option<Fault> {
    let Exposure { problem, advice } = config
        .iter()
        .find_map(|keystore| diagnose_exposure(&keystore.device()?.address))?;
    Some(Fault::OpenSigner {
        error: format!("{problem}. {advice}"),
    })
}

fn lacks_credential(config: &[KeystoreConfig]) -> bool {
    config
        .iter()
        .filter_map(KeystoreConfig::secret)
        .any(|secret| {
            matches!(secret, PasswordSource::Credential(_))
                && secret.path().is_none_or(|path| !path.exists())
        })
}

/// Identifies each file and directory that the keystores need, with `None` for a missing one.
/// Mounting a volume on a directory changes that directory's identity.
fn file_ids(config: &[KeystoreConfig]) -> Vec<Option<FileId>> {
    let mut ids = Vec::new();
    for keystore in config {
        if let Some(dir) = keystore.dir() {
            ids.push(file_id(dir));
        }
        if let Some(path) = keystore.secret().and_then(PasswordSource::path) {
            ids.push(file_id(&path));
        }
        match keystore {
            KeystoreConfig::File { .. } | KeystoreConfig::Signer(_) => {}
            KeystoreConfig::Pkcs11(token) | KeystoreConfig::Sealed { token, .. } => {
                ids.push(file_id(&token.module));
            }
        }
    }
    ids
}
