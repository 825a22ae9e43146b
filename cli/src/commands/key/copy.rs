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
use crate::operations::key::{copy, keystore};
use crate::operations::parse::key_hash;
use crate::ui::output;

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
    name: NameArgs,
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
    pub(super) fn run(self, file: &Path) -> Result<()> {
        let config = keystore::become_node_user(file)?;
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
    output::note(&format!(
        "fingerprint {fingerprint}\nnext: on the node that has the key, run `quorate key copy send KEY \
         --keystore {} --fingerprint {fingerprint}` with the JSON as input. Send the fingerprint by \
         another way than the JSON",
        keystore.number().0
    ));
    Ok(())
}

impl Send {
    fn run(&self, config: &Config) -> Result<()> {
        let request: CopyRequest = read("a request")?;
        let wrapped = copy::send(
            config,
            self.keystore.number(),
            &self.key,
            request,
            &self.fingerprint,
        )?;
        output::json(&wrapped)?;
        output::note(&format!(
            "next: on the other node, run `quorate key copy receive {} --keystore {}` with the JSON as \
             input",
            self.key,
            self.keystore.number().0
        ));
        Ok(())
    }
}

impl Receive {
    fn run(&self, config: &Config) -> Result<()> {
        let wrapped: WrappedKey = read("an encrypted key")?;
        let name = self.name.key_name();
        let stored = copy::receive(config, self.keystore.number(), self.key, wrapped, name)?;
        report_stored(config, &stored, self.json)
    }
}

impl Lock {
    fn run(&self, config: &Config) -> Result<()> {
        let stored = copy::lock(config, self.keystore.number(), &self.key)?;
        report_stored(config, &stored, self.json)
    }
}

fn read<T: DeserializeOwned>(what: &str) -> Result<T> {
    let wrong = |error: String| {
        let what = format!("standard input is not {what} from `quorate key copy`: {error}");
        ExitError::failed(what)
    };
    let bytes = input::bytes(io::stdin(), BYTES_MAX).map_err(wrong)?;
    let text = input::text(&bytes).map_err(wrong)?;
    let json = input::json(&text).map_err(|what| wrong(format!("it {what}")))?;
    serde_json::from_str(json).map_err(|error| wrong(error.to_string()))
}
