//! Imports a secret key into a key file or an HSM, or this node's shares into key files.

use hsm::KeyName;
use node::config::{Config, KeystoreConfig, TokenSource};
use node::exit::ExitError;
use node::keys::share_file::{ShareFile, ShareSecret};
use tezos::SecretKey;

use super::key_files::KeyFiles;
use super::keystore::{KeystoreNumber, StoredKey, StoredSecrets, check_dir_exists, node_facts};
use super::secret_input::{Input, SecretInput};
use super::share_import::ShareImport;
use super::shares::UNEXPECTED_SHARE;
use super::token::{self, with_token};
use crate::Result;

pub(crate) struct Import {
    pub(crate) secret: SecretInput,
    pub(crate) shares: ShareImport,
    pub(crate) keystore: KeystoreNumber,
    pub(crate) name: KeyName,
}

impl Import {
    pub(crate) fn run(self, config: &Config) -> Result<StoredSecrets> {
        let keystore = self.keystore.find(config)?;
        if let KeystoreConfig::Pkcs11(source) = keystore {
            return self.import_into_hsm(config, source);
        }

        let has_hsm_options = !self.name.is_empty();
        let files = KeyFiles::new(keystore, has_hsm_options)?;
        match self.secret.read(Some(files.password))? {
            Input::Key(secret) => self.import_key(config, &files, &secret),
            Input::Shares(shares) => self.import_shares(config, &files, shares),
        }
    }

    fn import_into_hsm(&self, config: &Config, source: &TokenSource) -> Result<StoredSecrets> {
        let Input::Key(secret) = self.secret.read(None)? else {
            return Err(ExitError::failed(UNEXPECTED_SHARE));
        };
        self.shares.check_full_key(config, &secret)?;

        let key = with_token(config, source, async |token| {
            Ok(token.import(&secret, &self.name).await?)
        })?;
        let next_step = "Import it on the other nodes too, then securely delete the file.";
        Ok(token::describe_stored(source, &key, next_step))
    }

    fn import_key(
        &self,
        config: &Config,
        files: &KeyFiles<'_>,
        secret: &SecretKey,
    ) -> Result<StoredSecrets> {
        self.shares.check_full_key(config, secret)?;
        let path = files.write(secret)?;

        let key = secret.public_key().hash();
        let is_enrolled = node_facts(config)?
            .nodes
            .iter()
            .any(|node| node.can_sign.contains_key(&key));
        let next_step = if is_enrolled {
            "The key is already enrolled. To copy it to nodes that lack it, run `quorate key \
             send`."
                .to_owned()
        } else {
            format!(
                "Import it on the other nodes too, then run `quorate key enroll {key}`. If the \
                 key comes from a lost cluster, run `quorate cluster recover` instead."
            )
        };

        let note = format!("Saved the secret key to {}. {next_step}", path.display());
        Ok(StoredKey::new(secret.public_key(), Some(path), &KeyName::default()).with_note(note))
    }

    /// Re-encrypts each share with the keystore's password.
    fn import_shares(
        &self,
        config: &Config,
        files: &KeyFiles<'_>,
        shares: Vec<ShareFile>,
    ) -> Result<StoredSecrets> {
        check_dir_exists(files.dir)?;
        self.shares
            .store(config, files.dir, shares, self.secret.file(), |share| {
                let secret = self.secret.decrypt_share(share, Some(files.password))?;
                secret
                    .encrypt(files.password.read()?.as_bytes())
                    .map(ShareSecret::Encrypted)
                    .map_err(ExitError::io)
            })
    }
}
