//! The two ends of a secret key's way from one node to another. A key file stays a key file, and a key in an HSM
//! goes into an HSM.
//!
//! ```text
//!   sender ── Offer ──► receiver, which answers with a key for one use: X25519, or RSA in its HSM
//!   sender ── the secret key, encrypted for that ──► receiver
//! ```
//!
//! **Invariant:** the sender begins. No message asks for a key, and no `Receipt` has one.

use std::collections::BTreeMap;
use std::error::Error;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use hsm::parent::Ceremony;
use hsm::{CopyRequest, KeyName, WrappedKey};
use raft_store::state_machine::run_blocking;
use ring::agreement::{EphemeralPrivateKey, UnparsedPublicKey, X25519, agree_ephemeral};
use ring::rand::SystemRandom;
use serde::{Deserialize, Serialize};
use tezos::{EncryptedSecretKey, PublicKeyHash};
use tokio::task::spawn_blocking;

use super::file;
use super::password::Password;
use super::pin::PinSource;
use super::token::token_config;
use crate::config::{Config, KeystoreConfig, PasswordSource, TokenSource};

type Result<T> = std::result::Result<T, Box<dyn Error + Send + Sync>>;

/// A message of the sender.
#[derive(Deserialize, Serialize)]
pub(crate) enum Delivery {
    OfferFile,
    OfferHsm,
    /// The sender's X25519 key, and the secret key in octez's format, with the shared secret as its password.
    File(Vec<u8>, String),
    Hsm(Box<WrappedKey>),
}

/// An answer of the receiver.
#[derive(Debug, Deserialize, Serialize)]
pub(crate) enum Receipt {
    /// It can sign with the key.
    Stored,
    ReadyForFile(Vec<u8>),
    ReadyForHsm(CopyRequest),
}

/// Where the sender has a key.
pub(crate) enum Source {
    File(PathBuf, PasswordSource),
    Hsm(Box<Ceremony>, KeyName),
}

impl Source {
    pub(crate) async fn find(config: &Config, key: PublicKeyHash) -> Result<Self> {
        for (dir, password) in file_keystores(config) {
            let path = file::path(dir, &key);
            if run_blocking(|| path.exists()) {
                return Ok(Self::File(path, password.clone()));
            }
        }
        for source in tokens(config) {
            let token = open(config, source).await?;
            let mut keys = token.keys().await?.into_iter();
            if let Some(found) =
                keys.find(|found| found.key.as_ref().is_ok_and(|found| found.hash() == key))
            {
                return Ok(Self::Hsm(Box::new(token), found.name));
            }
        }
        Err(
            "it is sealed here, or missing; run `quorate key seal` or `quorate key import` there"
                .into(),
        )
    }

    pub(crate) const fn offer(&self) -> Delivery {
        match self {
            Self::File(..) => Delivery::OfferFile,
            Self::Hsm(..) => Delivery::OfferHsm,
        }
    }

    /// Encrypts the key for the answer to [`Self::offer`].
    pub(crate) async fn encrypt(self, ready: Receipt) -> Result<Delivery> {
        match (self, ready) {
            (Self::File(path, password), Receipt::ReadyForFile(other)) => {
                spawn_blocking(move || {
                    let secret = password.read()?.open(&file::read(&path)?)?;
                    let (own, public) = generate_ephemeral_key()?;
                    let encrypted = secret.encrypt(derive_password(own, &other)?.as_bytes())?;
                    Ok(Delivery::File(public, encrypted.to_string()))
                })
                .await?
            }
            (Self::Hsm(mut token, name), Receipt::ReadyForHsm(request)) => match token.send(request, &name).await {
                Ok(wrapped) => Ok(Delivery::Hsm(Box::new(wrapped))),
                Err(error) if !error.is_refusal() => Err(error.into()),
                Err(error) => Err(format!(
                    "it cannot leave this HSM ({error}).\nCopy it with the tools of the HSM, then run `quorate key reload` there"
                )
                .into()),
            },
            _ => Err("that node gave a wrong answer".into()),
        }
    }
}

/// The offers that this node has answered, by sender and key.
#[derive(Debug, Default)]
pub(crate) struct Inbox(BTreeMap<(u64, PublicKeyHash), EphemeralPrivateKey>);

impl Inbox {
    /// Answers an offer, or stores a key if it is the offered one.
    pub(crate) async fn receive(
        &mut self,
        config: &Config,
        from: u64,
        key: PublicKeyHash,
        step: Delivery,
    ) -> Result<Receipt> {
        let files = file_keystores(config)
            .next()
            .ok_or("it has no key files; run `quorate key import` or `quorate key seal` there");
        let token = tokens(config)
            .next()
            .ok_or("it has no HSM; add one as hsm.md says, then run `quorate key send`");
        let other_key = "it got another key than the offered one";
        match step {
            Delivery::OfferFile => {
                files?;
                let (own, public) = generate_ephemeral_key()?;
                self.0.insert((from, key), own);
                return Ok(Receipt::ReadyForFile(public));
            }
            Delivery::OfferHsm => {
                return Ok(Receipt::ReadyForHsm(
                    open(config, token?).await?.request().await?,
                ));
            }
            Delivery::File(other, encrypted) => {
                let own = self
                    .0
                    .remove(&(from, key))
                    .ok_or("it got no offer; run `quorate key send`")?;
                let (dir, password) =
                    files.map(|(dir, password)| (dir.to_owned(), password.clone()))?;
                let store = move || -> Result<PathBuf> {
                    let secret = derive_password(own, &other)?
                        .open(&encrypted.parse::<EncryptedSecretKey>()?)?;
                    if secret.public_key().hash() != key {
                        return Err(other_key.into());
                    }
                    let encrypted = secret.encrypt(password.read()?.as_bytes())?;
                    Ok(file::write(&dir, secret.public_key(), &encrypted)?)
                };
                spawn_blocking(store).await??;
            }
            Delivery::Hsm(wrapped) if wrapped.public_key.hash() != key => {
                return Err(other_key.into());
            }
            Delivery::Hsm(wrapped) => {
                let name = wrapped.name.clone();
                open(config, token?).await?.receive(*wrapped, &name).await?;
            }
        }
        Ok(Receipt::Stored)
    }
}

fn generate_ephemeral_key() -> Result<(EphemeralPrivateKey, Vec<u8>)> {
    let failed = |_unspecified| "no random numbers";
    let own = EphemeralPrivateKey::generate(&X25519, &SystemRandom::new()).map_err(failed)?;
    let public = own.compute_public_key().map_err(failed)?;
    Ok((own, public.as_ref().to_vec()))
}

fn derive_password(own: EphemeralPrivateKey, other: &[u8]) -> Result<Password> {
    let agreed = agree_ephemeral(own, &UnparsedPublicKey::new(&X25519, other), Password::new);
    agreed.map_err(|_unspecified| "the X25519 key of the other node is invalid".into())
}

fn file_keystores(config: &Config) -> impl Iterator<Item = (&Path, &PasswordSource)> {
    config
        .keystores
        .iter()
        .filter_map(|keystore| match keystore {
            KeystoreConfig::File { dir, password } => Some((dir.as_path(), password)),
            KeystoreConfig::Pkcs11(_)
            | KeystoreConfig::Sealed { .. }
            | KeystoreConfig::Signer(_) => None,
        })
}

/// Returns the HSMs that sign.
pub fn tokens(config: &Config) -> impl Iterator<Item = &TokenSource> {
    config
        .keystores
        .iter()
        .filter_map(|keystore| match keystore {
            KeystoreConfig::Pkcs11(token) => Some(token),
            KeystoreConfig::File { .. }
            | KeystoreConfig::Sealed { .. }
            | KeystoreConfig::Signer(_) => None,
        })
}

async fn open(config: &Config, source: &TokenSource) -> Result<Ceremony> {
    let token = token_config(source, &config.keystores, config.times.sign_timeout);
    let pins = PinSource::new(source.pin.clone(), &config.data_dir);
    Ok(Ceremony::open(token, Arc::new(pins)).await?)
}

#[cfg(test)]
mod tests {
    use tezos::{Curve, SecretKey};

    use super::*;

    #[tokio::test]
    async fn only_the_offered_key_is_stored_and_only_once_r32() {
        let dir = tempfile::tempdir().unwrap();
        let [sender, receiver] = ["a", "b"].map(|name| {
            raft_store::disk::create_dir(&dir.path().join(name).join("keys")).unwrap();
            raft_store::disk::write_atomically(&dir.path().join(name).join("p"), &[name.as_bytes()]).unwrap();
            let text = format!(
                "data_dir = '{name}'\npeers.address = 'n:1'\n[[keystore]]\nbackend = 'file'\npassword_file = '{name}/p'"
            );
            Config::parse(&text, &dir.path().join("node.toml")).unwrap()
        });
        let [secret, other] =
            [Curve::Bls12_381; 2].map(|curve| SecretKey::generate(curve).unwrap());
        file::write(
            &dir.path().join("a/keys"),
            secret.public_key(),
            &secret.encrypt(b"a").unwrap(),
        )
        .unwrap();
        let (key, mut inbox) = (secret.public_key().hash(), Inbox::default());
        for (offered, from, is_stored) in [
            (other.public_key().hash(), 1, false),
            (key, 2, false),
            (key, 1, true),
        ] {
            let source = Source::find(&sender, key).await.unwrap();
            let ready = inbox
                .receive(&receiver, 1, offered, source.offer())
                .await
                .unwrap();
            let Ok(Delivery::File(public, text)) = source.encrypt(ready).await else {
                panic!("no file")
            };
            text.parse::<EncryptedSecretKey>()
                .unwrap()
                .decrypt(b"a")
                .unwrap_err();
            for expected in [is_stored, false] {
                let step = Delivery::File(public.clone(), text.clone());
                assert_eq!(
                    inbox.receive(&receiver, from, offered, step).await.is_ok(),
                    expected
                );
            }
            let keys = super::super::Keyring::load(&receiver.keystores)
                .unwrap()
                .public_keys();
            assert_eq!(keys.contains(secret.public_key()), is_stored);
        }
    }
}
