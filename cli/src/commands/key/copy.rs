//! `quorate key copy`: copies a key from one node's HSM to another. The key travels as JSON,
//! encrypted for the receiving HSM.

use std::io;
use std::path::Path;

use crate::commands::args::key_hash;
use clap::Subcommand;
use hsm::{CopyRequest, WrappedKey};
use node::config::Config;
use node::exit::ExitError;
use node::input;
use serde::de::DeserializeOwned;
use tezos::PublicKeyHash;

use super::keystore::KeystoreArg;
use super::token::{self, Name, find, with_token};
use crate::local::output;

/// An encrypted key has about 3,000 bytes.
const BYTES_MAX: usize = 65_536;

#[derive(Debug, Subcommand)]
pub(in crate::commands) enum Copy {
    /// On the node that needs the key: create a request
    Request(KeystoreArg),
    /// On the node that has the key: encrypt it for that request
    Send(Send),
    /// On the node that needs the key: store it in its HSM
    Receive(Receive),
    /// When all nodes have the key: make it impossible to copy again
    #[command(alias = "close")]
    Lock(Lock),
}

#[derive(Debug, clap::Args)]
pub(in crate::commands) struct Send {
    /// The key, tz1... to tz3...
    #[arg(value_parser = key_hash)]
    key: PublicKeyHash,
    /// Fingerprint that `quorate key copy request` printed on the other node
    #[arg(long)]
    fingerprint: String,
    #[command(flatten)]
    keystore: KeystoreArg,
}

#[derive(Debug, clap::Args)]
pub(in crate::commands) struct Receive {
    /// The key, tz1... to tz3...
    #[arg(value_parser = key_hash)]
    key: PublicKeyHash,
    #[command(flatten)]
    name: Name,
    #[command(flatten)]
    keystore: KeystoreArg,
    /// Print JSON
    #[arg(long)]
    json: bool,
}

#[derive(Debug, clap::Args)]
pub(in crate::commands) struct Lock {
    /// The key, tz1... to tz3...
    #[arg(value_parser = key_hash)]
    key: PublicKeyHash,
    #[command(flatten)]
    keystore: KeystoreArg,
    /// Print JSON
    #[arg(long)]
    json: bool,
}

impl Copy {
    pub(super) fn run(self, file: &Path) -> Result<(), ExitError> {
        let config = Config::load(file)?;
        match self {
            Self::Request(keystore) => request(&config, &keystore),
            Self::Send(send) => send.run(&config),
            Self::Receive(receive) => receive.run(&config),
            Self::Lock(lock) => lock.run(&config),
        }
    }
}

fn request(config: &Config, keystore: &KeystoreArg) -> Result<(), ExitError> {
    let source = keystore.token(config)?;
    let request = with_token(config, source, async |token| Ok(token.request().await?))?;
    output::json(&request)?;
    let fingerprint = request.fingerprint();
    output::note(&format!(
        "fingerprint {fingerprint}\nnext: on the node that has the key, run `quorate key copy send KEY \
         --keystore {} --fingerprint {fingerprint}` with the JSON as input. Send the fingerprint by \
         another way than the JSON",
        keystore.keystore
    ));
    Ok(())
}

impl Send {
    fn run(&self, config: &Config) -> Result<(), ExitError> {
        let request: CopyRequest = read("a request")?;
        // Otherwise an attacker who replaces the request would get the key. The right fingerprint is not
        // shown, because then people would copy it from here.
        if digits(&request.fingerprint()) != digits(&self.fingerprint) {
            return Err(ExitError::failed(
                "the request has another fingerprint, so it may have been replaced, and nothing was sent; ask for the \
                 fingerprint that `quorate key copy request` printed on the other node, and compare it",
            ));
        }
        let source = self.keystore.token(config)?;
        let wrapped = with_token(config, source, async |token| {
            let name = find(token, &self.key).await?;
            Ok(token.send(request, &name).await?)
        })?;
        output::json(&wrapped)?;
        output::note(&format!(
            "next: on the other node, run `quorate key copy receive {} --keystore {}` with the JSON as \
             input",
            self.key, self.keystore.keystore
        ));
        Ok(())
    }
}

impl Receive {
    fn run(&self, config: &Config) -> Result<(), ExitError> {
        let wrapped: WrappedKey = read("an encrypted key")?;
        let key = wrapped.public_key.hash();
        if key != self.key {
            let what = format!("the input has the key {key}, not {}", self.key);
            return Err(ExitError::failed(what));
        }
        let name = self.name.key_name();
        let name = match name.is_empty() {
            true => wrapped.name.clone(),
            false => name,
        };
        let source = self.keystore.token(config)?;
        let key = with_token(config, source, async |token| {
            Ok(token.receive(wrapped, &name).await?)
        })?;
        let next = format!(
            "when all nodes have it, run `quorate key copy lock {} --keystore {}` on the first one",
            self.key, self.keystore.keystore
        );
        token::report(config, source, &key, &next, self.json)
    }
}

impl Lock {
    fn run(&self, config: &Config) -> Result<(), ExitError> {
        let source = self.keystore.token(config)?;
        let key = with_token(config, source, async |token| {
            let name = find(token, &self.key).await?;
            Ok(token.lock(&name).await?)
        })?;
        token::report(config, source, &key, "it cannot be copied again", self.json)
    }
}

/// Returns the digits of a fingerprint, which people pass on with or without dashes, in either case.
fn digits(fingerprint: &str) -> String {
    let digits = fingerprint.chars().filter(char::is_ascii_alphanumeric);
    digits.collect::<String>().to_lowercase()
}

fn read<T: DeserializeOwned>(what: &str) -> Result<T, ExitError> {
    let wrong = |error: String| {
        let what = format!("standard input is not {what} from `quorate key copy`: {error}");
        ExitError::failed(what)
    };
    let bytes = input::bytes(io::stdin(), BYTES_MAX).map_err(wrong)?;
    let text = input::text(&bytes).map_err(wrong)?;
    let json = input::json(&text).map_err(|what| wrong(format!("it {what}")))?;
    serde_json::from_str(json).map_err(|error| wrong(error.to_string()))
}
