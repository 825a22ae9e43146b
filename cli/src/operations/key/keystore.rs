//! Finds the keystore that a command writes to, and describes what was stored.

use std::path::{Path, PathBuf};

use hsm::KeyName;
use node::config::{Config, KeystoreConfig, TokenSource};
use node::exit::{Exit, ExitError};
use node::keys::credential;
use node::run::harden;
use serde::Serialize;
use tezos::{Curve, PublicKey, PublicKeyHash};

use crate::Result;
use crate::local::{AdminClient, runtime, user};
use crate::ui::output;

/// Permanently becomes the node's user, so that the node can read what this process stores. Returns
/// the configuration as that user reads it.
pub(crate) fn become_node_user(file: &Path) -> Result<Config> {
    let config = Config::load(file)?;
    // No core dump may contain a credential.
    harden()?;
    credential::load(&config.keystores);
    user::become_owner(&config)?;
    Config::load(file)
}

/// The position of a `[[keystore]]` in the configuration, counted from 1.
#[derive(Clone, Copy)]
pub(crate) struct KeystoreNumber(pub(crate) usize);

impl KeystoreNumber {
    /// Returns the keystore.
    pub(crate) fn find<'a>(&self, config: &'a Config) -> Result<&'a KeystoreConfig> {
        let index = self.0.checked_sub(1);
        let keystore = index.and_then(|index| config.keystores.get(index));
        keystore.ok_or_else(|| {
            let what = format!(
                "the configuration has no [[keystore]] number {}; add it, or choose another one with \
                 `--keystore`",
                self.0
            );
            ExitError::new(Exit::Config, what)
        })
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
                    "[[keystore]] number {} is not an HSM (backend = \"pkcs11\"); choose another one \
                     with `--keystore`",
                    self.0
                ),
            )),
        }
    }
}

/// The result of storing secrets. A running node uses them only after a [`reload`].
#[derive(Default)]
pub(crate) struct Stored {
    /// Each key, with a note on where it is and what to do next.
    pub(crate) keys: Vec<(StoredKey, String)>,
    pub(crate) notes: Vec<&'static str>,
}

/// A key that a command has stored.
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

    pub(crate) fn with_note(self, note: String) -> Stored {
        Stored {
            keys: vec![(self, note)],
            notes: Vec::new(),
        }
    }
}

/// Makes the node read its keystores again, if it runs.
pub(crate) fn reload(config: &Config) -> Result<()> {
    let socket = config.admin_socket();
    if !socket.exists() {
        return Ok(());
    }
    let node = AdminClient::new(&socket, config.times.operator_deadline)?;
    match runtime()?.block_on(node.reload(false)) {
        Ok(loaded) => {
            for problem in loaded.errors.iter().chain(&loaded.warnings) {
                output::note(&format!("warning of the running node: {problem}"));
            }
        }
        Err(error) => output::note(&format!(
            "the files are changed, but the running node did not load them: {error}"
        )),
    }
    Ok(())
}
