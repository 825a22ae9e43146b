//! Generates and imports secret keys, in key files or in an HSM.

use std::path::Path;

use hsm::KeyName;
use node::config::{Config, KeystoreConfig, PasswordSource};
use node::exit::{Exit, ExitError};
use node::keys::file;
use node::keys::share_file::Locked;
use tezos::{Curve, SecretKey};

use super::keystore::{KeystoreNumber, Stored, StoredKey};
use super::secret_input::{Input, SecretInput};
use super::share_import::{self, ShareImport};
use super::shares::UNEXPECTED_SHARE;
use super::token::{self, with_token};
use crate::Result;
use crate::ui::output;

/// Which key to generate, and where.
pub(crate) struct Generate {
    pub(crate) curve: Curve,
    pub(crate) keystore: KeystoreNumber,
    pub(crate) name: KeyName,
    pub(crate) copyable: bool,
}

/// Which secret to import, and where.
pub(crate) struct Import {
    pub(crate) secret: SecretInput,
    pub(crate) shares: ShareImport,
    pub(crate) keystore: KeystoreNumber,
    pub(crate) name: KeyName,
}

impl Generate {
    pub(crate) fn run(self, config: &Config) -> Result<Stored> {
        let keystore = self.keystore.find(config)?;
        if let KeystoreConfig::Pkcs11(source) = keystore {
            let key = with_token(config, source, async |token| {
                Ok(token
                    .generate(self.curve, &self.name, self.copyable)
                    .await?)
            })?;
            let next = match self.copyable {
                true => "copy it to the other nodes with `quorate key copy`",
                false => "it cannot leave this HSM, so only this node can use it",
            };
            return Ok(token::stored(source, &key, next));
        }
        let (dir, password) = key_files(keystore, &self.name, self.copyable)?;
        let secret = SecretKey::generate(self.curve).map_err(ExitError::io)?;
        write(config, (dir, password), &secret, true)
    }
}

impl Import {
    pub(crate) fn run(self, config: &Config) -> Result<Stored> {
        let keystore = self.keystore.find(config)?;
        if let KeystoreConfig::Pkcs11(source) = keystore {
            let Input::Key(secret) = self.secret.read(None)? else {
                return Err(ExitError::failed(UNEXPECTED_SHARE));
            };
            self.shares.check_full_key(config, &secret)?;
            let key = with_token(config, source, async |token| {
                Ok(token.import(&secret, &self.name).await?)
            })?;
            let next = "import it on the other nodes too, then destroy the file";
            return Ok(token::stored(source, &key, next));
        }
        let (dir, password) = key_files(keystore, &self.name, false)?;
        match self.secret.read(Some(password))? {
            Input::Key(secret) => {
                self.shares.check_full_key(config, &secret)?;
                write(config, (dir, password), &secret, false)
            }
            Input::Shares(shares) => {
                check_exists(dir)?;
                self.shares
                    .store(config, dir, shares, self.secret.file(), |share| {
                        let secret = self.secret.decrypt_share(share, Some(password))?;
                        secret
                            .encrypt(password.read()?.as_bytes())
                            .map(Locked::Encrypted)
                            .map_err(ExitError::io)
                    })
            }
        }
    }
}

/// Returns the directory and the password of a keystore of key files, which has no use for the
/// options of an HSM.
fn key_files<'a>(
    keystore: &'a KeystoreConfig,
    name: &KeyName,
    copyable: bool,
) -> Result<(&'a Path, &'a PasswordSource)> {
    let what = match keystore {
        KeystoreConfig::File { dir, password } if name.is_empty() && !copyable => {
            return Ok((dir, password));
        }
        KeystoreConfig::Signer(_) => {
            "this [[keystore]] asks another signer, and stores nothing; use the tools of its device"
        }
        KeystoreConfig::Sealed { .. } => {
            "this [[keystore]] is for sealed files; run `quorate key seal` on each node"
        }
        KeystoreConfig::File { .. } | KeystoreConfig::Pkcs11(_) => {
            "--label, --id and --copyable are for HSMs; choose one with `--keystore`"
        }
    };
    Err(ExitError::new(Exit::Config, what))
}

/// Writes a key file, encrypted with the password of the configuration. `generated` means that there is no other
/// copy.
fn write(
    config: &Config,
    (dir, password): (&Path, &PasswordSource),
    secret: &SecretKey,
    generated: bool,
) -> Result<Stored> {
    check_exists(dir)?;
    let password = password.read()?;
    if let Some(what) = password.unseen() {
        output::warning(&format!(
            "the password of this keystore has {what}; it opens the key only with that"
        ));
    }
    let encrypted = secret.encrypt(password.as_bytes()).map_err(ExitError::io)?;
    let public_key = secret.public_key();
    let path = file::write(dir, public_key, &encrypted)
        .map_err(|error| ExitError::io(format!("cannot write to {}: {error}", dir.display())))?;
    let (file, key) = (path.display(), public_key.hash());
    let next = match generated {
        // The other nodes have other passwords.
        true => format!(
            "the secret key is in {file}, encrypted with the password of this node. Copy that file and the \
             password to the other nodes, and run `quorate key import --file FILE --password-file PASSWORD` \
             there. Then run `quorate key enroll {key}`"
        ),
        false
            if share_import::facts(config)?
                .nodes
                .iter()
                .any(|node| node.can_sign.contains_key(&key)) =>
        {
            format!(
                "the secret key is in {file}. It is enrolled; `quorate key send` gives it to the nodes that lack it"
            )
        }
        false => format!(
            "the secret key is in {file}; import it on the other nodes too, then run `quorate key enroll \
             {key}`, or `quorate cluster recover` if it signed on a lost cluster"
        ),
    };
    Ok(StoredKey::new(public_key, Some(path), &KeyName::default()).with_note(next))
}

/// Checks that the directory of a keystore exists.
pub(crate) fn check_exists(dir: &Path) -> Result<()> {
    match dir.is_dir() {
        true => Ok(()),
        false => Err(ExitError::new(
            Exit::Identity,
            format!("{} does not exist; run `quorate init`", dir.display()),
        )),
    }
}
