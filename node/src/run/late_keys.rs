//! Opens keystores whose files are missing at the start, for example because their volume is not
//! mounted yet. Until then, the node votes and forwards requests.

use std::path::Path;
use std::sync::Arc;
use std::time::{Duration, Instant};

use raft_store::data_dir::{FileId, file_id};
use status::Fault;
use tokio::task::spawn_blocking;

use super::systemd;
use crate::cluster::Ticker;
use crate::config::{Config, KeystoreConfig, PasswordSource};
use crate::exit::{Exit, ExitError};
use crate::keys::Keyring;
use crate::keys::device::listeners::open_to_others;
use crate::metrics::Faults;

/// How often the files are looked for.
const POLL_INTERVAL: Duration = Duration::from_secs(2);

/// How often the keystores are opened again if nothing has changed. That can take seconds.
const RETRY_INTERVAL: Duration = Duration::from_secs(60);

/// How long the tokens may take to open again.
const RELOAD_TIMEOUT: Duration = Duration::from_secs(20);

/// The keystores of a node, some of which may still be missing.
pub(super) struct LateKeys {
    config: Arc<[KeystoreConfig]>,
    pub(super) keyring: Arc<Keyring>,
    /// The files when the keystores were opened.
    files: Vec<Option<FileId>>,
    /// Why not all of them are open.
    error: Option<String>,
}

impl LateKeys {
    /// Opens the keystores. Only under systemd, some of them may be missing.
    pub(super) fn open(node: &Config) -> Result<Self, ExitError> {
        let config = node.keystores.as_slice();
        let files = files(config);
        let (keyring, opened) = Keyring::open(config);
        let error = match opened {
            // systemd gives a process its credentials when it starts, so it must start again.
            Err(error) if systemd::is_supervisor() && lacks_credential(config) => {
                return Err(ExitError::io(error.what));
            }
            Err(error) if systemd::is_supervisor() && is_transient(&error, config) => {
                Some(error.what)
            }
            opened => opened.map(|()| None)?,
        };
        if let Some(error) = &error {
            tracing::error!("this node cannot use all its keys yet, and tries again: {error}");
        }
        Ok(Self {
            config: config.into(),
            keyring: Arc::new(keyring.with_records(node)?),
            files,
            error,
        })
    }

    /// Opens the keystores again when their files have changed, and reports an open signer. Runs until it is aborted.
    pub(super) async fn watch(mut self, faults: Faults, ticker: Ticker) {
        let mut opened_at = Instant::now();
        loop {
            faults.set(
                "keystores",
                self.error.clone().map(|error| Fault::Keystore { error }),
            );
            ticker.next(POLL_INTERVAL).await;
            let config = Arc::clone(&self.config);
            // Looking at a file can hang, for example on a network share.
            let Ok((files, open)) =
                spawn_blocking(move || (files(&config), find_exposed_signer(&config))).await
            else {
                return;
            };
            faults.set("signers", open);
            let is_due = self.error.is_some() && opened_at.elapsed() > RETRY_INTERVAL;
            if files == self.files && !is_due {
                continue;
            }
            let keyring = Arc::clone(&self.keyring);
            let Ok(opened) = spawn_blocking(move || keyring.reload(false, RELOAD_TIMEOUT)).await
            else {
                return;
            };
            let error = opened.err().map(|error| error.what);
            match &error {
                None => tracing::info!("opened all keystores"),
                Some(text) if error != self.error => {
                    tracing::error!("this node cannot use all its keys, and tries again: {text}");
                }
                Some(_) => {}
            }
            (self.files, self.error, opened_at) = (files, error, Instant::now());
        }
    }
}

/// Returns whether files are missing that may be on a volume which is not mounted yet.
fn is_transient(error: &ExitError, config: &[KeystoreConfig]) -> bool {
    match error.exit {
        Exit::Io => true,
        Exit::Config => files(config).contains(&None),
        Exit::Failed | Exit::Damaged | Exit::Identity | Exit::Password => false,
    }
}

/// A signer may restart with other settings at any time.
fn find_exposed_signer(config: &[KeystoreConfig]) -> Option<Fault> {
    let (what, advice) = config
        .iter()
        .find_map(|keystore| open_to_others(&keystore.device()?.address))?;
    Some(Fault::OpenSigner {
        error: format!("{what}. {advice}"),
    })
}

fn lacks_credential(config: &[KeystoreConfig]) -> bool {
    let mut secrets = config.iter().filter_map(KeystoreConfig::secret);
    secrets.any(|secret| {
        matches!(secret, PasswordSource::Credential(_))
            && secret.path().is_none_or(|path| !path.exists())
    })
}

/// Finds everything that the keystores need. A volume that is mounted on a directory changes its id.
fn files(config: &[KeystoreConfig]) -> Vec<Option<FileId>> {
    let paths = config.iter().flat_map(|keystore| {
        let module = match keystore {
            KeystoreConfig::File { .. } | KeystoreConfig::Signer(_) => None,
            KeystoreConfig::Pkcs11(token) | KeystoreConfig::Sealed { token, .. } => {
                Some(token.module.clone())
            }
        };
        let dir = keystore.dir().map(Path::to_owned);
        [
            dir,
            keystore.secret().and_then(PasswordSource::path),
            module,
        ]
    });
    paths.flatten().map(|path| file_id(&path)).collect()
}
