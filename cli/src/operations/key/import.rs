//! Imports a secret key into a key file or an HSM, or this node's shares into key files.
//!
//! The input is either a full key or shares of threshold keys. Importing only stores the secret on
//! this node. The cluster signs with it once it is enrolled.

use hsm::KeyName;
use node::config::{Config, TokenSource};
use node::exit::ExitError;
use node::keys::share_file::{ShareFile, ShareSecret};
use tezos::{PublicKeyHash, SecretKey};

use super::key_files::KeyFiles;
use super::keystore::{KeystoreNumber, StoredKey, StoredSecrets, check_dir_exists};
use super::secret_input::{Input, SecretInput};
use super::share_import::ShareImport;
use super::shares::UNEXPECTED_SHARE;
use super::token::{self, with_token};
use crate::Result;
use crate::local::{AdminClient, runtime};
use crate::ui::Progress;

pub(crate) struct Import {
    pub(crate) input: SecretInput,
    /// Stores shares, and refuses the full key of a threshold key, which must stay offline.
    pub(crate) share_import: ShareImport,
    pub(crate) keystore: KeystoreNumber,
    /// The values of `--label` and `--id`.
    pub(crate) name_in_hsm: KeyName,
}

impl Import {
    pub(crate) fn run(self, config: &Config) -> Result<StoredSecrets> {
        let keystore = self.keystore.find(config)?;
        if let Some(source) = keystore.signing_token() {
            return self.import_into_hsm(config, source);
        }

        let has_hsm_options = !self.name_in_hsm.is_empty();
        let files = KeyFiles::new(keystore, has_hsm_options)?;

        // Try the keystore's password on an encrypted input, which may be one of its own key files.
        match self.input.read(Some(files.password))? {
            Input::FullKey(secret) => self.import_into_key_file(config, &files, &secret),
            Input::Shares(shares) => self.import_shares(config, &files, shares),
        }
    }

    /// Accepts only a full key. To protect a share with an HSM, there is `quorate key seal`.
    fn import_into_hsm(&self, config: &Config, source: &TokenSource) -> Result<StoredSecrets> {
        let keystore_password = None;
        let Input::FullKey(secret) = self.input.read(keystore_password)? else {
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

        let next_step = next_step_for_key_file(config, secret.public_key().hash())?;
        let note = format!("Saved the secret key to {}. {next_step}", path.display());
        Ok(StoredKey::in_file(secret.public_key(), path).with_note(note))
    }

    /// A share arrives under the password that `quorate key split` generated. The node knows only
    /// its keystore's password, so each share is re-encrypted with that.
    fn import_shares(
        &self,
        config: &Config,
        files: &KeyFiles<'_>,
        shares: Vec<ShareFile>,
    ) -> Result<StoredSecrets> {
        check_dir_exists(files.dir)?;

        let reencrypt = |share: &ShareFile| -> Result<ShareSecret> {
            let secret = self.input.decrypt_share(share, Some(files.password))?;
            let password = files.password.read()?;
            let encrypted = secret.encrypt(password.as_bytes())?;
            Ok(ShareSecret::Encrypted(encrypted))
        };
        let source = self.input.file();
        self.share_import
            .store(config, files.dir, shares, source, reencrypt)
    }
}

/// Tells the operator how to continue.
fn next_step_for_key_file(config: &Config, key: PublicKeyHash) -> Result<String> {
    let _progress = Progress::start("Contacting the local node");
    let node = AdminClient::new(&config.admin_socket(), config.times.operator_deadline)?;
    let reports = runtime()?.block_on(node.keys()).ok();

    let next_step = match reports.as_ref().and_then(|reports| reports.enrolled(key)) {
        Some(enrolled) if enrolled.enabled => String::from(
            "The key is already enrolled. To copy it to nodes that lack it, run `quorate key \
             send`.",
        ),
        Some(_) => format!(
            "The key is already enrolled, but disabled. To sign with it again, import it on the \
             nodes that lack it, make sure that no other signer uses it, and run `quorate key \
             enable {key}`."
        ),
        None if reports.is_none() => format!(
            "This node isn't running. If the key is already enrolled, just start the node. \
             Otherwise, import it on the other nodes too, then run `quorate key enroll {key}`, or \
             `quorate cluster recover` if it comes from a lost cluster."
        ),
        None => format!(
            "Import it on the other nodes too, then run `quorate key enroll {key}`. If the key \
             comes from a lost cluster, run `quorate cluster recover` instead."
        ),
    };
    Ok(next_step)
}
