//! Stores a secret key on this node's disk, encrypted by the node's HSM.
//!
//! This is called *sealing*. The sealing key never leaves the HSM, but the node unseals the secret
//! and signs with it in memory.

use std::path::Path;

use hsm::HsmErrorKind;
use hsm::parent::Ceremony;
use node::config::{Config, KeystoreConfig};
use node::exit::{Exit, ExitError};
use node::keys::sealed::{self, Sealed};
use node::keys::share_file::{self, ShareFile, ShareSecret};
use tezos::SecretKey;

use super::keystore::{KeystoreNumber, StoredKey, StoredSecrets, check_dir_exists};
use super::secret_input::{Input, SecretInput};
use super::share_import::ShareImport;
use super::token::with_token;
use crate::Result;
use crate::ui::output;

/// Which secret to seal, and where. The default is the first sealed keystore.
pub(crate) struct Seal {
    pub(crate) input: SecretInput,
    pub(crate) share_import: ShareImport,
    pub(crate) keystore: Option<usize>,
}

impl Seal {
    pub(crate) fn run(self, config: &Config) -> Result<StoredSecrets> {
        let keystore = match self.keystore {
            Some(keystore) => Some(KeystoreNumber(keystore).find(config)?),
            None => config
                .keystores
                .iter()
                .find(|keystore| matches!(keystore, KeystoreConfig::Sealed { .. })),
        };
        let Some(KeystoreConfig::Sealed {
            dir,
            token: source,
            sealing_key,
        }) = keystore
        else {
            return Err(ExitError::new(
                Exit::Config,
                "sealing requires a [[keystore]] with backend = \"sealed\"; add one to the \
                 configuration, or select it with `--keystore`",
            ));
        };
        check_dir_exists(dir)?;

        // A sealed keystore has no password that could decrypt the input.
        let keystore_password = None;
        let secret = match self.input.read(keystore_password)? {
            Input::FullKey(secret) => secret,
            Input::Shares(shares) => {
                let seal_share = |share: &ShareFile| -> Result<ShareSecret> {
                    let secret = self.input.decrypt_share(share, keystore_password)?;
                    let sealed = with_token(config, source, async |token| {
                        seal(dir, token, sealing_key, &secret).await
                    })?;
                    Ok(ShareSecret::Sealed(sealed))
                };
                // The source path is `None` because it serves only to recognize a password change.
                return self
                    .share_import
                    .store(config, dir, shares, None, seal_share);
            }
        };

        self.share_import
            .check_full_key_is_allowed(config, &secret)?;
        with_token(config, source, async |token| {
            store(dir, token, sealing_key, &secret).await
        })?;

        let public_key = secret.public_key();
        let path = sealed::path(dir, &public_key.hash());
        let note = format!(
            "Saved the secret key to {}, encrypted by this node's HSM. Seal it on the other nodes \
             too, then run `quorate key enroll`.",
            path.display()
        );
        Ok(StoredKey::in_file(public_key, path).with_note(note))
    }
}

/// Seals a key and writes its file. An existing file is replaced only if this HSM can unseal it,
/// because it might otherwise be the only copy for another HSM.
async fn store(
    dir: &Path,
    token: &mut Ceremony,
    sealing_key: &str,
    secret: &SecretKey,
) -> Result<()> {
    let path = sealed::path(dir, &secret.public_key().hash());
    if path.exists() {
        let old = Sealed::read(&path)?;
        old.unseal(token).await.map_err(|error| {
            if error.kind != HsmErrorKind::Unusable {
                return error.into();
            }
            ExitError::failed(format!(
                "{} already exists and cannot be unsealed ({}); to replace it, move it away first",
                path.display(),
                error.message
            ))
        })?;
    }

    let sealed = seal(dir, token, sealing_key, secret).await?;
    sealed
        .write(dir)
        .map_err(|error| ExitError::io(format!("cannot write to {}: {error}", dir.display())))?;

    if Sealed::read(&path)? != sealed {
        return Err(ExitError::io(format!(
            "cannot write to {}: the file differs when it is read back",
            dir.display()
        )));
    }
    Ok(())
}

/// Seals a secret, and checks that the HSM can unseal it again.
async fn seal(
    dir: &Path,
    token: &mut Ceremony,
    sealing_key: &str,
    secret: &SecretKey,
) -> Result<Sealed> {
    prepare_sealing_key(dir, token, sealing_key).await?;
    let sealed = Sealed::seal(token, sealing_key, secret).await?;

    if let Err(error) = sealed.unseal(token).await {
        let error = ExitError::from(error);
        return Err(ExitError::new(
            error.exit,
            format!(
                "the HSM cannot unseal the key that it just sealed ({}); nothing was written",
                error.message
            ),
        ));
    }
    Ok(sealed)
}

/// Creates the sealing key on first use.
async fn prepare_sealing_key(dir: &Path, token: &mut Ceremony, label: &str) -> Result<()> {
    let name = token.token().label.clone();
    if token.sealing_mechanism(label).await?.is_some() {
        return Ok(());
    }

    // If files were already sealed with the missing key, this is the wrong HSM or it was wiped.
    let keys = sealed::list(dir)?
        .into_iter()
        .filter_map(|path| Some((Sealed::read(&path).ok()?, path)));
    let shares = share_file::read_all(dir)?
        .into_iter()
        .filter_map(|(path, share)| match share.secret {
            ShareSecret::Sealed(sealed) => Some((sealed, path)),
            ShareSecret::Encrypted(_) => None,
        });
    for (sealed, path) in keys.chain(shares) {
        if sealed.sealing_key == label {
            return Err(ExitError::failed(format!(
                "{} is sealed with the key {label:?}, which the token {name:?} does not have; \
                 connect the right HSM, or move the files away and seal every key again",
                path.display(),
            )));
        }
    }

    let kind = token.make_sealing_key(label).await?;
    output::paragraph(&format!(
        "Created the sealing key {label:?} in the token {name:?}. It cannot leave the HSM, and is \
         {kind}."
    ));
    Ok(())
}
