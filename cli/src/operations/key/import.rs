//! Imports a secret key into a key file or an HSM, or this node's shares into key files.

use hsm::KeyName;
use node::config::{Config, KeystoreConfig, TokenSource};
use node::exit::ExitError;
use node::keys::share_file::{Locked, ShareFile};
use tezos::SecretKey;

use super::key_files::KeyFiles;
use super::keystore::{KeystoreNumber, StoredKey, StoredSecrets, check_dir_exists, facts_or_empty};
use super::secret_input::{Input, SecretInput};
use super::share_import::ShareImport;
use super::shares::UNEXPECTED_SHARE;
use super::token::{self, with_token};
use crate::Result;

pub(crate) struct Import {
    pub(crate) input: SecretInput,
    pub(crate) share_import: ShareImport,
    pub(crate) keystore: KeystoreNumber,
    pub(crate) name_in_hsm: KeyName,
}

impl Import {
    pub(crate) fn run(self, config: &Config) -> Result<StoredSecrets> {
        let keystore = self.keystore.find(config)?;
        if let KeystoreConfig::Pkcs11(source) = keystore {
            return self.import_into_hsm(config, source);
        }

        let has_hsm_options = !self.name_in_hsm.is_empty();
        let files = KeyFiles::new(keystore, has_hsm_options)?;
        match self.input.read(Some(files.password))? {
            Input::FullKey(secret) => self.import_into_key_file(config, &files, &secret),
            Input::Shares(shares) => self.import_shares(config, &files, shares),
        }
    }

    fn import_into_hsm(&self, config: &Config, source: &TokenSource) -> Result<StoredSecrets> {
        let Input::FullKey(secret) = self.input.read(None)? else {
            return Err(ExitError::failed(UNEXPECTED_SHARE));
        };
        self.share_import
            .check_full_key_is_allowed(config, &secret)?;

        let key = with_token(config, source, async |token| {
            Ok(token.import(&secret, &self.name_in_hsm).await?)
        })?;
        let next_step = "Import it on the other nodes too, then securely delete the file.";
        Ok(token::describe_stored(source, &key, next_step))
    }

    fn import_into_key_file(
        &self,
        config: &Config,
        files: &KeyFiles<'_>,
        secret: &SecretKey,
    ) -> Result<StoredSecrets> {
        self.share_import
            .check_full_key_is_allowed(config, secret)?;
        let path = files.write(secret)?;

        let key = secret.public_key().hash();
        let is_enrolled = facts_or_empty(config)?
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
        self.share_import
            .store(config, files.dir, shares, self.input.file(), |share| {
                let secret = self.input.decrypt_share(share, Some(files.password))?;
                secret
                    .encrypt(files.password.read()?.as_bytes())
                    .map(Locked::Encrypted)
                    .map_err(ExitError::io)
            })
    }
}
