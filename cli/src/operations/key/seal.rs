//! Stores a secret key on this node's disk, encrypted by the node's HSM.

use std::path::Path;

use hsm::parent::Ceremony;
use hsm::{HsmErrorKind, KeyName};
use node::config::{Config, KeystoreConfig};
use node::exit::{Exit, ExitError};
use node::keys::sealed::{self, Sealed};
use node::keys::share_file::{self, Locked};
use tezos::SecretKey;

use super::keystore::{KeystoreNumber, Stored, StoredKey};
use super::secret::check_exists;
use super::secret_input::{Input, SecretInput};
use super::share_import::ShareImport;
use super::token::with_token;
use crate::Result;
use crate::ui::output;

/// Which secret to seal, and where. The default is the first sealed keystore.
pub(crate) struct Seal {
    pub(crate) secret: SecretInput,
    pub(crate) shares: ShareImport,
    pub(crate) keystore: Option<usize>,
}

impl Seal {
    pub(crate) fn run(self, config: &Config) -> Result<Stored> {
        let keystore = match self.keystore {
            Some(keystore) => Some(KeystoreNumber(keystore).find(config)?),
            None => {
                let mut keystores = config.keystores.iter();
                keystores.find(|keystore| matches!(keystore, KeystoreConfig::Sealed { .. }))
            }
        };
        let Some(KeystoreConfig::Sealed {
            dir,
            token: source,
            sealing_key,
        }) = keystore
        else {
            let what =
                "the configuration has no such [[keystore]] with backend = \"sealed\"; add one";
            return Err(ExitError::new(Exit::Config, what));
        };
        check_exists(dir)?;
        let secret = match self.secret.read(None)? {
            Input::Key(secret) => secret,
            Input::Shares(shares) => {
                return self.shares.store(config, dir, shares, None, |share| {
                    let secret = self.secret.decrypt_share(share, None)?;
                    with_token(config, source, async |token| {
                        seal(dir, token, sealing_key, &secret).await
                    })
                    .map(Locked::Sealed)
                });
            }
        };
        self.shares.check_full_key(config, &secret)?;
        with_token(config, source, async |token| {
            store(dir, token, sealing_key, &secret).await
        })?;
        let public_key = secret.public_key();
        let path = sealed::path(dir, &public_key.hash());
        let next = format!(
            "the secret key is in {}, encrypted by this node's HSM; seal it on the other nodes too, \
             then run `quorate key enroll`",
            path.display()
        );
        Ok(StoredKey::new(public_key, Some(path), &KeyName::default()).with_note(next))
    }
}

/// Writes the sealed file only after the HSM has opened it. It replaces an older file of the same
/// key only if that opens too.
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
                "{} already exists and was not opened ({}); to replace it, move it away first",
                path.display(),
                error.what
            ))
        })?;
    }
    let sealed = seal(dir, token, sealing_key, secret).await?;
    let write_error =
        |what: String| ExitError::io(format!("cannot write to {}: {what}", dir.display()));
    sealed
        .write(dir)
        .map_err(|error| write_error(error.to_string()))?;
    match Sealed::read(&path)? == sealed {
        true => Ok(()),
        false => Err(write_error("the file has other content".to_owned())),
    }
}

/// Seals a secret, and checks that the HSM can open it again.
async fn seal(
    dir: &Path,
    token: &mut Ceremony,
    sealing_key: &str,
    secret: &SecretKey,
) -> Result<Sealed> {
    prepare_sealing_key(dir, token, sealing_key).await?;
    let sealed = Sealed::seal(token, sealing_key, secret).await?;
    let opened = sealed.unseal(token).await;
    opened.map_err(|error| {
        let ExitError { exit, what } = error.into();
        let what =
            format!("the HSM did not open what it has just sealed ({what}); nothing was written");
        ExitError::new(exit, what)
    })?;
    Ok(sealed)
}

/// Creates the sealing key at its first use. If files exist that it has sealed, this is not the
/// first use: the HSM is the wrong one, or was wiped.
async fn prepare_sealing_key(dir: &Path, token: &mut Ceremony, label: &str) -> Result<()> {
    let name = token.token().label.clone();
    if token.sealing_mechanism(label).await?.is_some() {
        return Ok(());
    }
    let keys = sealed::list(dir)?
        .into_iter()
        .filter_map(|path| Some((Sealed::read(&path).ok()?, path)));
    let shares = share_file::read_all(dir)?.into_iter();
    let shares = shares.filter_map(|(path, share)| match share.secret {
        Locked::Sealed(sealed) => Some((sealed, path)),
        Locked::Encrypted(_) => None,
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
    output::note(&format!(
        "created the sealing key {label:?} in the token {name:?}; it cannot leave the HSM, and is {kind}"
    ));
    Ok(())
}
