//! Writes secret keys to a keystore of password-encrypted files.

use std::path::{Path, PathBuf};

use node::config::{KeystoreConfig, PasswordSource};
use node::exit::{Exit, ExitError};
use node::keys::file;
use tezos::SecretKey;

use super::keystore::check_dir_exists;
use crate::Result;
use crate::ui::output;

pub(super) struct KeyFiles<'a> {
    pub(super) dir: &'a Path,
    pub(super) password: &'a PasswordSource,
}

impl<'a> KeyFiles<'a> {
    /// Fails for any other kind of keystore, and if the command has options that only apply to
    /// HSMs.
    pub(super) fn new(keystore: &'a KeystoreConfig, has_hsm_options: bool) -> Result<Self> {
        let message = match keystore {
            KeystoreConfig::File { dir, password } if !has_hsm_options => {
                return Ok(Self { dir, password });
            }
            KeystoreConfig::Signer(_) => {
                "this [[keystore]] forwards requests to another signer and cannot store keys; use \
                 the device's own tools"
            }
            KeystoreConfig::Sealed { .. } => {
                "this [[keystore]] is for sealed files; run `quorate key seal` on each node"
            }
            KeystoreConfig::File { .. } | KeystoreConfig::Pkcs11(_) => {
                "--label, --id and --copyable are for HSMs; choose one with `--keystore`"
            }
        };
        Err(ExitError::new(Exit::Config, message))
    }

    /// Encrypts a key with the keystore's password, and returns the path of its file.
    pub(super) fn write(&self, secret: &SecretKey) -> Result<PathBuf> {
        check_dir_exists(self.dir)?;
        let password = self.password.read()?;
        if let Some(oddity) = password.hidden_character_hint() {
            output::warning(&format!(
                "the keystore's password has {oddity}, which you must reproduce exactly to \
                 decrypt the key"
            ));
        }

        let encrypted = secret.encrypt(password.as_bytes())?;
        file::write(self.dir, secret.public_key(), &encrypted).map_err(|error| {
            ExitError::io(format!("cannot write to {}: {error}", self.dir.display()))
        })
    }
}
