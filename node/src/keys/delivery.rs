//! Sends a secret key from one node to another.
//!
//! A key file is delivered as a key file, and a key in an HSM is delivered to the receiver's HSM.
//! In both cases, the secret is encrypted for a single-use key that the receiver generates:
//!
//! ```text
//! sender (Source)                             receiver (Inbox)
//!    ── offer ──────────────────────────────────►
//!    ◄── X25519 key, or RSA key from its HSM ────
//!    ── encrypted secret key ───────────────────►
//!    ◄── stored ─────────────────────────────────
//! ```
//!
//! A sealed key can't be delivered.
//!
//! **Invariant:** only the sender can start a delivery. No message requests a secret key, and no
//! `Receipt` contains one.
//!
//! The single-use keys provide secrecy but no authentication. That comes from the peer connection,
//! and it's up to the caller to decide which nodes may receive which keys.

use std::collections::BTreeMap;
use std::error::Error;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use hsm::parent::Ceremony;
use hsm::{CopyRequest, KeyName, WrappedKey};
use raft_store::runtime::run_blocking;
use ring::agreement::{EphemeralPrivateKey, UnparsedPublicKey, X25519, agree_ephemeral};
use ring::rand::SystemRandom;
use rules::NodeId;
use serde::{Deserialize, Serialize};
use status::manual;
use tezos::{EncryptedSecretKey, PublicKeyHash, SecretKey};
use tokio::task::spawn_blocking;

use super::password::Password;
use super::pin::PinSource;
use super::token::token_config;
use super::{Keyring, PastFailures, file};
use crate::config::{Config, KeystoreConfig, PasswordSource, TokenSource};

type Result<T> = std::result::Result<T, Box<dyn Error + Send + Sync>>;

const WRONG_KEY: &str = "the receiving node was sent a different key from the one offered";

/// A message from the sender.
#[derive(Deserialize, Serialize)]
pub(crate) enum Delivery {
    OfferFile,
    OfferHsm,
    /// The sender's X25519 public key, and the secret key in Octez's `encrypted:` format. The
    /// password is the X25519 shared secret.
    File(Vec<u8>, String),
    Hsm(Box<WrappedKey>),
}

/// The receiver's reply to a [`Delivery`].
#[derive(Debug, Deserialize, Serialize)]
pub(crate) enum Receipt {
    /// The receiver has the key.
    Stored,
    /// The receiver's X25519 public key.
    ReadyForFile(Vec<u8>),
    ReadyForHsm(CopyRequest),
}

/// Where the sender stores the key that it is delivering.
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
            let token = open_token(config, source).await?;
            for found in token.keys().await? {
                if found.key.is_ok_and(|public_key| public_key.hash() == key) {
                    return Ok(Self::Hsm(Box::new(token), found.name));
                }
            }
        }

        Err(
            "the key is sealed or missing on the sending node; run `quorate key seal` or `quorate \
             key import` on the receiving node"
                .into(),
        )
    }

    pub(crate) const fn offer(&self) -> Delivery {
        match self {
            Self::File(..) => Delivery::OfferFile,
            Self::Hsm(..) => Delivery::OfferHsm,
        }
    }

    /// Encrypts the key for the receiver, given its reply to [`Self::offer`].
    pub(crate) async fn encrypt(
        self,
        keyring: &Arc<Keyring>,
        receipt: Receipt,
    ) -> Result<Delivery> {
        match (self, receipt) {
            (Self::File(path, password), Receipt::ReadyForFile(receiver_key)) => {
                let keyring = Arc::clone(keyring);
                spawn_blocking(move || encrypt_file(&keyring, &path, &password, &receiver_key))
                    .await?
            }
            (Self::Hsm(mut token, name), Receipt::ReadyForHsm(request)) => {
                match token.wrap_key(request, &name).await {
                    Ok(wrapped) => Ok(Delivery::Hsm(Box::new(wrapped))),
                    Err(error) if !error.is_refusal() => Err(error.into()),
                    Err(error) => Err(format!(
                        "the key cannot leave this HSM ({error}).\nCopy it with the vendor's \
                         tools, then run `quorate key reload` on the receiving node"
                    )
                    .into()),
                }
            }
            _ => Err("the receiving node sent an unexpected reply".into()),
        }
    }
}

fn encrypt_file(
    keyring: &Keyring,
    path: &Path,
    password: &PasswordSource,
    receiver_key: &[u8],
) -> Result<Delivery> {
    let signer = keyring.files().open_file(path, &password.read()?)?;

    let (private_key, public_key) = generate_ephemeral_key()?;
    let encrypted = signer.encrypt(&derive_password(private_key, receiver_key)?)?;
    Ok(Delivery::File(public_key, encrypted.to_string()))
}

/// The receiving end of deliveries.
#[derive(Debug, Default)]
pub(crate) struct Inbox {
    /// Our X25519 key for each accepted offer of a key file, by sender and offered key. Offers from
    /// HSMs need no entry, because the [token](hsm) stores the RSA key.
    offers: BTreeMap<(NodeId, PublicKeyHash), EphemeralPrivateKey>,
}

impl Inbox {
    /// Handles one step in the delivery of `key`, and rejects any other key. After the last step,
    /// `keyring` has the key.
    pub(crate) async fn receive(
        &mut self,
        config: &Config,
        keyring: &Arc<Keyring>,
        sender: NodeId,
        key: PublicKeyHash,
        delivery: Delivery,
    ) -> Result<Receipt> {
        match delivery {
            Delivery::OfferFile => {
                // Decline before the secret is sent if there is nowhere to store it.
                destination_dir(config)?;

                let (private_key, public_key) = generate_ephemeral_key()?;
                self.offers.insert((sender, key), private_key);
                Ok(Receipt::ReadyForFile(public_key))
            }
            Delivery::OfferHsm => {
                let mut token = open_destination_token(config).await?;
                Ok(Receipt::ReadyForHsm(token.create_copy_request().await?))
            }
            Delivery::File(sender_key, encrypted) => {
                let private_key = self.offers.remove(&(sender, key)).ok_or(
                    "the receiving node was not expecting this key; run `quorate key send` again",
                )?;
                let (dir, password) = destination_dir(config)?;
                let keyring = Arc::clone(keyring);

                spawn_blocking(move || {
                    let secret = derive_password(private_key, &sender_key)?
                        .decrypt_key(&encrypted.parse::<EncryptedSecretKey>()?)?;
                    store_file(&keyring, secret, key, &dir, &password)
                })
                .await?
            }
            Delivery::Hsm(wrapped) => {
                if wrapped.public_key.hash() != key {
                    return Err(WRONG_KEY.into());
                }

                let name = wrapped.name.clone();
                let mut token = open_destination_token(config).await?;
                token.unwrap_key(*wrapped, &name).await?;
                // A TPM serves one process at a time.
                drop(token);

                let keyring = Arc::clone(keyring);
                let timeout = config.times.operator_deadline;
                spawn_blocking(move || keyring.reload(PastFailures::Keep, timeout)).await??;
                Ok(Receipt::Stored)
            }
        }
    }
}

/// Writes a received secret under this node's own password, if it is the key that was offered.
fn store_file(
    keyring: &Keyring,
    secret: SecretKey,
    offered: PublicKeyHash,
    dir: &Path,
    password: &PasswordSource,
) -> Result<Receipt> {
    if secret.public_key().hash() != offered {
        return Err(WRONG_KEY.into());
    }

    keyring.files().store(dir, &password.read()?, secret)?;
    keyring.announce_change();
    Ok(Receipt::Stored)
}

fn destination_dir(config: &Config) -> Result<(PathBuf, PasswordSource)> {
    let (dir, password) = file_keystores(config).next().ok_or(
        "the receiving node has no file keystore; run `quorate key import` or `quorate key seal` \
         on that node",
    )?;
    Ok((dir.to_owned(), password.clone()))
}

async fn open_destination_token(config: &Config) -> Result<Ceremony> {
    let source = tokens(config).next().ok_or_else(|| {
        format!(
            "the receiving node has no HSM; configure one (see {}), then run `quorate key send`",
            manual::page("hsm")
        )
    })?;
    open_token(config, source).await
}

fn generate_ephemeral_key() -> Result<(EphemeralPrivateKey, Vec<u8>)> {
    let failed = |_unspecified| "the system's random number generator failed";
    let private_key =
        EphemeralPrivateKey::generate(&X25519, &SystemRandom::new()).map_err(failed)?;
    let public_key = private_key.compute_public_key().map_err(failed)?;
    Ok((private_key, public_key.as_ref().to_vec()))
}

fn derive_password(private_key: EphemeralPrivateKey, peer_key: &[u8]) -> Result<Password> {
    let peer_key = UnparsedPublicKey::new(&X25519, peer_key);
    agree_ephemeral(private_key, &peer_key, Password::new)
        .map_err(|_unspecified| "the other node's X25519 key is invalid".into())
}

fn file_keystores(config: &Config) -> impl Iterator<Item = (&Path, &PasswordSource)> {
    config
        .keystores
        .iter()
        .filter_map(KeystoreConfig::key_files)
}

pub fn tokens(config: &Config) -> impl Iterator<Item = &TokenSource> {
    config
        .keystores
        .iter()
        .filter_map(KeystoreConfig::signing_token)
}

async fn open_token(config: &Config, source: &TokenSource) -> Result<Ceremony> {
    let token = token_config(source, &config.keystores, config.times.sign_timeout);
    let pins = PinSource::new(source.pin.clone(), &config.data_dir);
    Ok(Ceremony::open(token, Arc::new(pins)).await?)
}

#[cfg(test)]
mod tests {
    use tezos::Curve;

    use super::*;

    #[tokio::test]
    async fn only_the_offered_key_is_stored_and_only_once_r32() {
        let dir = tempfile::tempdir().unwrap();
        let [sender, receiver] = ["a", "b"].map(|name| {
            raft_store::disk::create_dir(&dir.path().join(name).join("keys")).unwrap();
            raft_store::disk::write_atomically(
                &dir.path().join(name).join("p"),
                &[name.as_bytes()],
            )
            .unwrap();
            let text = format!(
                "data_dir = '{name}'\npeers.address = 'n:1'\n[[keystore]]\nbackend = \
                 'file'\npassword_file = '{name}/p'"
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
        let key = secret.public_key().hash();

        let [sending, receiving] =
            [&sender, &receiver].map(|config| Arc::new(Keyring::load(&config.keystores).unwrap()));
        let mut inbox = Inbox::default();
        for (offered, from, is_stored) in [
            (other.public_key().hash(), 1, false),
            (key, 2, false),
            (key, 1, true),
        ] {
            let source = Source::find(&sender, key).await.unwrap();
            let ready = inbox
                .receive(&receiver, &receiving, NodeId(1), offered, source.offer())
                .await
                .unwrap();
            let Ok(Delivery::File(public, text)) = source.encrypt(&sending, ready).await else {
                panic!("no file")
            };

            // The key doesn't travel under the sender's own password.
            text.parse::<EncryptedSecretKey>()
                .unwrap()
                .decrypt(b"a")
                .unwrap_err();

            // A replay of the same delivery always fails.
            for expected in [is_stored, false] {
                let step = Delivery::File(public.clone(), text.clone());
                assert_eq!(
                    inbox
                        .receive(&receiver, &receiving, NodeId(from), offered, step)
                        .await
                        .is_ok(),
                    expected
                );
            }

            let restarted = Keyring::load(&receiver.keystores).unwrap();
            for keys in [receiving.public_keys(), restarted.public_keys()] {
                assert_eq!(keys.contains(secret.public_key()), is_stored);
            }
        }
    }
}
