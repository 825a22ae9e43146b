//! `quorate key copy`: copies a key from one node's HSM to another. The key travels as JSON,
//! encrypted for the receiving HSM.

use std::io;
use std::path::Path;

use clap::Subcommand;
use hsm::{CopyRequest, WrappedKey};
use node::config::Config;
use node::exit::ExitError;
use node::input;
use serde::de::DeserializeOwned;
use tezos::PublicKeyHash;

use crate::Result;
use crate::commands::shared::keystore::{KeystoreArg, NameArgs, report_stored};
use crate::operations::key::parse::key_hash;
use crate::operations::key::{copy, keystore};
use crate::ui::output;

/// An encrypted key is about 3,000 bytes.
const BYTES_MAX: usize = 65_536;

#[derive(Debug, Subcommand)]
pub(in crate::commands) enum Command {
    /// Step 1, on the receiving node: create a request
    Request(KeystoreArg),
    /// Step 2, on the node with the key: encrypt it for the request
    Send(SendArgs),
    /// Step 3, on the receiving node: store the key in its HSM
    Receive(ReceiveArgs),
    /// Step 4, once all nodes have the key: prevent further copies
    Lock(LockArgs),
}

#[derive(Debug, clap::Args)]
pub(in crate::commands) struct SendArgs {
    /// Public key hash (tz1... to tz3...)
    #[arg(value_parser = key_hash)]
    key: PublicKeyHash,
    /// Fingerprint that `quorate key copy request` printed on the receiving node
    #[arg(long)]
    fingerprint: String,
    #[command(flatten)]
    keystore: KeystoreArg,
}

#[derive(Debug, clap::Args)]
pub(in crate::commands) struct ReceiveArgs {
    /// Public key hash (tz1... to tz3...)
    #[arg(value_parser = key_hash)]
    key: PublicKeyHash,
    #[command(flatten)]
    name: NameArgs,
    #[command(flatten)]
    keystore: KeystoreArg,
    /// Print JSON
    #[arg(long)]
    json: bool,
}

#[derive(Debug, clap::Args)]
pub(in crate::commands) struct LockArgs {
    /// Public key hash (tz1... to tz3...)
    #[arg(value_parser = key_hash)]
    key: PublicKeyHash,
    #[command(flatten)]
    keystore: KeystoreArg,
    /// Print JSON
    #[arg(long)]
    json: bool,
}

impl Command {
    pub(super) fn run(self, config_file: &Path) -> Result<()> {
        let config = keystore::become_node_user(config_file)?;
        match self {
            Self::Request(keystore) => request(&config, &keystore),
            Self::Send(send) => send.run(&config),
            Self::Receive(receive) => receive.run(&config),
            Self::Lock(lock) => lock.run(&config),
        }
    }
}

fn request(config: &Config, keystore: &KeystoreArg) -> Result<()> {
    let request = copy::request(config, keystore.number())?;
    output::json(&request)?;

    let fingerprint = request.fingerprint();
    output::paragraph(&format!(
        "fingerprint {fingerprint}\n\
         Next, on the node that has the key, run `quorate key copy send KEY --keystore {} \
         --fingerprint {fingerprint}` with the JSON as input. Send the fingerprint over a \
         separate channel, so that an attacker cannot replace both.",
        keystore.number().0
    ));
    Ok(())
}

impl SendArgs {
    fn run(&self, config: &Config) -> Result<()> {
        let request: CopyRequest = read_input("a request")?;
        let wrapped = copy::send(
            config,
            self.keystore.number(),
            &self.key,
            request,
            &self.fingerprint,
        )?;

        output::json(&wrapped)?;
        output::paragraph(&format!(
            "Next, on the receiving node, run `quorate key copy receive {} --keystore {}` with \
             the JSON as input.",
            self.key,
            self.keystore.number().0
        ));
        Ok(())
    }
}

impl ReceiveArgs {
    fn run(&self, config: &Config) -> Result<()> {
        let wrapped: WrappedKey = read_input("an encrypted key")?;
        let name = self.name.key_name();
        let stored = copy::receive(config, self.keystore.number(), self.key, wrapped, name)?;
        report_stored(config, &stored, self.json)
    }
}

impl LockArgs {
    fn run(&self, config: &Config) -> Result<()> {
        let stored = copy::lock(config, self.keystore.number(), &self.key)?;
        report_stored(config, &stored, self.json)
    }
}

/// Reads the output of the previous step from standard input.
fn read_input<T: DeserializeOwned>(expected: &str) -> Result<T> {
    parse_stdin().map_err(|error| {
        ExitError::failed(format!(
            "standard input is not {expected} from `quorate key copy`: {error}"
        ))
    })
}

fn parse_stdin<T: DeserializeOwned>() -> Result<T, String> {
    let bytes = input::read_bytes(io::stdin(), BYTES_MAX)?;
    let text = input::decode_text(&bytes)?;
    let json = input::extract_json(&text).map_err(|reason| format!("it {reason}"))?;
    serde_json::from_str(json).map_err(|error| error.to_string())
}
