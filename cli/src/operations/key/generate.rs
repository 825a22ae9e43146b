//! Generates a secret key in a key file or an HSM.

use hsm::KeyName;
use node::config::{Config, TokenSource};
use tezos::{Curve, SecretKey};

use super::key_files::KeyFiles;
use super::keystore::{KeystoreNumber, StoredKey, StoredSecrets};
use super::token::{self, with_token};
use crate::Result;

pub(crate) struct Generate {
    pub(crate) curve: Curve,
    pub(crate) keystore: KeystoreNumber,
    pub(crate) name: KeyName,
    /// Whether the HSM will allow copying the key to other HSMs.
    pub(crate) copyable: bool,
}

impl Generate {
    pub(crate) fn run(self, config: &Config) -> Result<StoredSecrets> {
        let keystore = self.keystore.find(config)?;
        if let Some(source) = keystore.signing_token() {
            return self.generate_in_hsm(config, source);
        }

        let has_hsm_options = self.copyable || !self.name.is_empty();
        let files = KeyFiles::new(keystore, has_hsm_options)?;
        let secret = SecretKey::generate(self.curve)?;
        let path = files.write(&secret)?;

        let public_key = secret.public_key();
        let note = format!(
            "Saved the secret key to {}, encrypted with this node's password. Copy that file and \
             the password to the other nodes, and run `quorate key import --file FILE \
             --password-file PASSWORD` on each. Then run `quorate key enroll {}`.",
            path.display(),
            public_key.hash()
        );
        Ok(StoredKey::in_file(public_key, path).with_note(note))
    }

    fn generate_in_hsm(&self, config: &Config, source: &TokenSource) -> Result<StoredSecrets> {
        let key = with_token(config, source, async |token| {
            Ok(token
                .generate(self.curve, &self.name, self.copyable)
                .await?)
        })?;

        let next_step = if self.copyable {
            "Copy it to the other nodes with `quorate key copy`."
        } else {
            "It cannot leave this HSM, so only this node can use it."
        };
        Ok(token::describe_stored(source, &key, next_step))
    }
}
