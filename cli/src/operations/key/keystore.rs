//! Finds the keystore that a command writes to, and describes what was stored.

use std::path::{Path, PathBuf};

use hsm::KeyName;
use node::config::{Config, KeystoreConfig, TokenSource};
use node::exit::{Exit, ExitError};
use node::keys::{credential, scan_full_key_files};
use node::run::harden;
use serde::Serialize;
use status::Facts;
use tezos::{Curve, PublicKey, PublicKeyHash};

use crate::Result;
use crate::local::{AdminClient, runtime, user};
use crate::ui::{Progress, output};

/// Permanently becomes the node's user, so that the node can read what this process stores. Returns
/// the configuration as that user reads it.
pub(crate) fn become_node_user(file: &Path) -> Result<Config> {
    let config = Config::load(file)?;

    // Load the credentials while we still have the privileges, but only once core dumps are off.
    harden()?;
    credential::load(&config.keystores);

    user::become_owner(&config)?;
    Config::load(file)
}

/// The position of a `[[keystore]]` in the configuration, counted from 1.
#[derive(Clone, Copy)]
pub(crate) struct KeystoreNumber(pub(crate) usize);

impl KeystoreNumber {
    pub(crate) fn find<'a>(&self, config: &'a Config) -> Result<&'a KeystoreConfig> {
        let Self(number) = self;
        let index = number.checked_sub(1);
        if let Some(keystore) = index.and_then(|index| config.keystores.get(index)) {
            return Ok(keystore);
        }

        Err(ExitError::new(
            Exit::Config,
            format!(
                "the configuration has no [[keystore]] number {number}; add it, or choose another \
                 one with `--keystore`"
            ),
        ))
    }

    /// Returns the keystore, which must be an HSM.
    pub(crate) fn token<'a>(&self, config: &'a Config) -> Result<&'a TokenSource> {
        match self.find(config)? {
            KeystoreConfig::Pkcs11(token) => Ok(token),
            KeystoreConfig::File { .. }
            | KeystoreConfig::Sealed { .. }
            | KeystoreConfig::Signer(_) => Err(ExitError::new(
                Exit::Config,
                format!(
                    "[[keystore]] number {} is not an HSM (backend = \"pkcs11\"); choose another \
                     one with `--keystore`",
                    self.0
                ),
            )),
        }
    }
}

/// The result of storing secrets. A running node uses them only after a [`reload`].
#[derive(Default)]
pub(crate) struct StoredSecrets {
    /// Each key, with a note on where it is and what to do next.
    pub(crate) keys: Vec<(StoredKey, String)>,
    pub(crate) notes: Vec<String>,
}

/// A stored key, as `--json` prints it.
#[derive(Debug, Serialize)]
pub(crate) struct StoredKey {
    curve: Curve,
    pub(crate) public_key_hash: PublicKeyHash,
    pub(crate) public_key: PublicKey,
    #[serde(skip_serializing_if = "Option::is_none")]
    file: Option<PathBuf>,
    #[serde(skip_serializing_if = "Option::is_none")]
    id: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    label: Option<String>,
}

impl StoredKey {
    /// Describes a key in a file, or in an HSM under this name.
    pub(crate) fn new(public_key: &PublicKey, file: Option<PathBuf>, name: &KeyName) -> Self {
        Self {
            curve: public_key.curve(),
            public_key_hash: public_key.hash(),
            public_key: public_key.clone(),
            file,
            id: name.id.as_ref().map(hex::encode),
            label: name.label.clone(),
        }
    }

    pub(super) fn in_file(public_key: &PublicKey, file: PathBuf) -> Self {
        Self::new(public_key, Some(file), &KeyName::default())
    }

    pub(crate) fn with_note(self, note: String) -> StoredSecrets {
        StoredSecrets {
            keys: vec![(self, note)],
            notes: Vec::new(),
        }
    }
}

/// Makes the node reload its keystores, if it is running. The keys are already stored by now, so a
/// failed reload is only a warning.
pub(crate) fn reload(config: &Config) -> Result<()> {
    let socket = config.admin_socket();
    if !socket.exists() {
        return Ok(());
    }

    let _progress = Progress::start("Reloading the keystores");
    let node = AdminClient::new(&socket, config.times.operator_deadline)?;
    match runtime()?.block_on(node.reload()) {
        Ok(loaded) => {
            for problem in loaded.errors.iter().chain(&loaded.warnings) {
                output::warning(&format!("the running node reports: {problem}"));
            }
        }
        Err(error) => output::warning(&format!(
            "the files were updated, but the running node did not load them: {error}"
        )),
    }
    Ok(())
}

/// Returns the running node's view of the cluster, which is empty if the node is unreachable.
pub(super) fn facts_or_empty(config: &Config) -> Result<Facts> {
    let _progress = Progress::start("Contacting the local node");
    let node = AdminClient::new(&config.admin_socket(), config.times.operator_deadline)?;
    Ok(runtime()?.block_on(node.status()).unwrap_or_default().facts)
}

/// Returns the files that contain the full key, including any left by an interrupted import.
pub(super) fn full_key_files(config: &Config, key: PublicKeyHash) -> Vec<PathBuf> {
    scan_full_key_files(&config.keystores)
        .filter(|(stored, _)| *stored == key)
        .map(|(_, path)| path)
        .collect()
}

pub(super) fn check_dir_exists(dir: &Path) -> Result<()> {
    if dir.is_dir() {
        return Ok(());
    }
    Err(ExitError::new(
        Exit::Identity,
        format!("{} does not exist; run `quorate init`", dir.display()),
    ))
}
