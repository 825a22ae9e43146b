//! Finds the keystore that a command writes to, and reports the key that it stored.

use std::path::PathBuf;

use hsm::KeyName;
use node::config::{Config, KeystoreConfig, TokenSource};
use node::exit::{Exit, ExitError};
use serde::Serialize;
use tezos::{Curve, PublicKey, PublicKeyHash};

use crate::local::{AdminClient, output, runtime};

#[derive(Debug, clap::Args)]
pub(in crate::commands) struct KeystoreArg {
    /// Which `[[keystore]]` of the configuration, counted from 1
    #[arg(long, alias = "source", default_value_t = 1, value_name = "N")]
    pub(super) keystore: usize,
}

impl KeystoreArg {
    /// Returns the keystore.
    pub(super) fn find<'a>(&self, config: &'a Config) -> Result<&'a KeystoreConfig, ExitError> {
        let index = self.keystore.checked_sub(1);
        let keystore = index.and_then(|index| config.keystores.get(index));
        keystore.ok_or_else(|| {
            let what = format!(
                "the configuration has no [[keystore]] number {}; add it, or choose another one with \
                 `--keystore`",
                self.keystore
            );
            ExitError::new(Exit::Config, what)
        })
    }

    /// Returns the keystore, which must be an HSM.
    pub(super) fn token<'a>(&self, config: &'a Config) -> Result<&'a TokenSource, ExitError> {
        match self.find(config)? {
            KeystoreConfig::Pkcs11(token) => Ok(token),
            KeystoreConfig::File { .. }
            | KeystoreConfig::Sealed { .. }
            | KeystoreConfig::Signer(_) => Err(ExitError::new(
                Exit::Config,
                format!(
                    "[[keystore]] number {} is not an HSM (backend = \"pkcs11\"); choose another one \
                     with `--keystore`",
                    self.keystore
                ),
            )),
        }
    }
}

/// A key that a command has stored.
#[derive(Debug, Serialize)]
pub(super) struct StoredKey {
    curve: Curve,
    public_key_hash: PublicKeyHash,
    public_key: PublicKey,
    #[serde(skip_serializing_if = "Option::is_none")]
    file: Option<PathBuf>,
    #[serde(skip_serializing_if = "Option::is_none")]
    id: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    label: Option<String>,
}

impl StoredKey {
    /// Describes a key in a file, or in an HSM under this name.
    pub(super) fn new(public_key: &PublicKey, file: Option<PathBuf>, name: &KeyName) -> Self {
        Self {
            curve: public_key.curve(),
            public_key_hash: public_key.hash(),
            public_key: public_key.clone(),
            file,
            id: name.id.as_ref().map(hex::encode),
            label: name.label.clone(),
        }
    }

    /// Prints the key and what to do next, and makes a running node load the key.
    pub(super) fn report(&self, config: &Config, next: &str, json: bool) -> Result<(), ExitError> {
        self.print(next, json)?;
        reload(config)
    }

    pub(super) fn print(&self, next: &str, json: bool) -> Result<(), ExitError> {
        if json {
            return output::json(self);
        }
        output::line(&format!("{}  {}", self.public_key_hash, self.public_key));
        output::note(next);
        Ok(())
    }
}

/// Makes the node read its keystores again, if it runs.
pub(super) fn reload(config: &Config) -> Result<(), ExitError> {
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
