//! Options that several commands have.

use std::collections::BTreeSet;
use std::fmt::Display;
use std::str::FromStr;

use clap::Args;
use node::admin::KeyReports;
use node::exit::ExitError;
use node::input::{self, WRITTEN_BYTES_MAX};
use rules::command::Edit;
use rules::state::{Chains, KeyRole, SignatureMode};
use serde::Deserialize;
use serde::de::IntoDeserializer as _;
use serde::de::value::{Error, StringDeserializer};
use tezos::typed::is_hidden;
use tezos::{Ballot, ChainId, Kind, Level, OperationName, PublicKey, PublicKeyHash};

use crate::migrate::highest;

#[derive(Debug, Args)]
pub(super) struct Json {
    /// Print JSON
    #[arg(long)]
    pub(super) json: bool,
}

/// Parses a variant of an enum by its name in JSON.
fn variant<T: for<'de> Deserialize<'de>>(text: &str) -> Result<T, String> {
    let name: StringDeserializer<Error> = text.to_owned().into_deserializer();
    T::deserialize(name).map_err(|error| error.to_string())
}

/// A key, by its public key or by its hash if the node knows it.
#[derive(Clone, Debug, Eq, PartialEq)]
pub(super) enum KeyRef {
    /// `edpk...`, `sppk...`, `p2pk...`, `BLpk...`.
    Public(PublicKey),
    /// `tz1...` to `tz4...`.
    Hash(PublicKeyHash),
}

impl FromStr for KeyRef {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        // A prefix only counts at the start of a word, because a hash can contain the same letters by chance.
        let is_public_key = |word: &str| {
            ["edpk", "sppk", "p2pk", "BLpk"]
                .iter()
                .any(|prefix| word.starts_with(prefix))
        };
        if text
            .split(|c: char| !c.is_ascii_alphanumeric())
            .any(is_public_key)
        {
            return copied(text).map(Self::Public);
        }
        copied(text).map(Self::Hash)
    }
}

impl KeyRef {
    /// Returns the public key.
    pub(super) fn find(&self, reports: &KeyReports) -> Result<PublicKey, ExitError> {
        let hash = match self {
            Self::Public(key) => return Ok(key.clone()),
            Self::Hash(hash) => hash,
        };
        let mut keys = reports.keys.iter().map(|report| &report.public_key);
        let known = keys.find(|key| key.hash() == *hash).cloned();
        known.ok_or_else(|| {
            ExitError::failed(format!(
                "this node does not know {hash}; use the public key, or import the secret key first"
            ))
        })
    }
}

/// Parses a chain and the first level to sign on it, `NetX...=LEVEL`.
pub(super) fn chain_and_first_level(text: &str) -> Result<(ChainId, Level), String> {
    let parts = text.split_once('=');
    let (chain, first_level) = parts.ok_or("expected CHAIN=LEVEL, with the first level to sign")?;
    Ok((parse(chain)?, parse(first_level)?))
}

/// The policy of a key. What is left out stays as it is, or has its default for a new key. What is given
/// replaces the old list.
#[derive(Args, Clone, Debug, Default)]
pub(super) struct PolicyArgs {
    /// Role of the key: baker (default), consensus (default for a shared key) or companion
    #[arg(long, value_parser = variant::<KeyRole>)]
    pub(super) role: Option<KeyRole>,
    /// A chain to sign on, and the first level to sign. Repeat it for each chain, because these replace all
    /// earlier ones
    #[arg(
        long = "chain",
        value_name = "CHAIN=LEVEL",
        value_parser = chain_and_first_level,
        conflicts_with = "any_chain_from"
    )]
    pub(super) chains: Vec<(ChainId, Level)>,
    /// Sign on any chain, from this level on. For development only
    #[arg(long, value_name = "LEVEL")]
    pub(super) any_chain_from: Option<Level>,
    /// Consensus messages that the key may sign: block, preattestation, attestation. Replaces the earlier
    /// list
    #[arg(long = "kind", value_delimiter = ',', value_name = "KIND")]
    pub(super) kinds: Option<Vec<Kind>>,
    /// Operations that the key may sign, such as transaction,stake, or `none`. Replaces the earlier list
    #[arg(long_help = operations_help())]
    #[arg(long = "operation", value_delimiter = ',', value_name = "NAME", value_parser = item::<OperationName>)]
    pub(super) operations: Vec<Option<OperationName>>,
    /// Ballots that the key may cast (yay,nay,pass), or `none`. Replaces the earlier list
    #[arg(long = "ballot", alias = "vote", value_delimiter = ',', value_name = "BALLOT", value_parser = item::<Ballot>)]
    pub(super) ballots: Vec<Option<Ballot>>,
    /// A key that must sign requests (octez-signer's authorized keys), or `none`. Repeat it for each key,
    /// because these replace all earlier ones
    #[arg(long = "authorized-key", alias = "authorized", value_name = "PUBLIC_KEY", value_parser = item::<PublicKey>)]
    pub(super) authorized_keys: Vec<Option<PublicKey>>,
    /// octez-signer's file `authorized_keys`. Each key in it counts as an `--authorized-key`
    #[arg(long, value_name = "FILE", value_parser = authorized_keys)]
    pub(super) authorized_keys_file: Option<Box<[PublicKey]>>,
    /// `recorded`: commit each signature before releasing it. `deterministic`: skip that; only if
    /// every node has the key in a key file or a sealed file (default for a shared key). `auto`:
    /// skip it whenever the keystores allow (default for other new keys)
    #[arg(long, alias = "release", value_parser = variant::<SignatureMode>)]
    pub(super) signatures: Option<SignatureMode>,
}

impl PolicyArgs {
    /// Returns the settings that the options name.
    pub(super) fn edit(mut self) -> Edit {
        let from_file = self.authorized_keys_file.unwrap_or_default();
        self.authorized_keys.extend(from_file.into_iter().map(Some));
        let chains = match self.any_chain_from {
            Some(first_level) => Some(Chains::Any { first_level }),
            None if self.chains.is_empty() => None,
            None => Some(Chains::Listed(highest(self.chains))),
        };
        Edit {
            chains,
            role: self.role,
            signatures: self.signatures,
            kinds: self.kinds.map(BTreeSet::from_iter),
            operations: list_option(self.operations),
            ballots: list_option(self.ballots),
            authorized_keys: list_option(self.authorized_keys),
        }
    }
}

/// Reads the public keys in octez-signer's `authorized_keys`.
pub(super) fn authorized_keys(path: &str) -> Result<Box<[PublicKey]>, String> {
    #[derive(Deserialize)]
    struct Entry {
        value: PublicKey,
    }
    let text = input::file(&input::argument(path)?, WRITTEN_BYTES_MAX)?;
    let entries: Vec<Entry> =
        serde_json::from_str(input::json(&text).map_err(|what| format!("the file {what}"))?)
            .map_err(|error| format!("this is not octez-signer's file authorized_keys: {error}"))?;
    match entries.is_empty() {
        true => Err("the file has no key; leave out this option".to_owned()),
        false => Ok(entries.into_iter().map(|entry| entry.value).collect()),
    }
}

/// Parses an item of a list, or `none` for an empty list.
pub(super) fn item<T: FromStr<Err: Display>>(text: &str) -> Result<Option<T>, String> {
    match tezos::typed::trim(text) {
        none if none.eq_ignore_ascii_case("none") => Ok(None),
        other => copied(other).map(Some),
    }
}

fn operations_help() -> String {
    let all = status::words::and(OperationName::ALL.iter().map(|it| it.name()));
    format!(
        "Operations that the key may sign, with commas, or `none`. Replaces the earlier list. There are {all}"
    )
}

/// Parses a value, also with what people copy around a key or its hash: a label, a URL or punctuation.
pub(super) fn copied<T: FromStr<Err: Display>>(text: &str) -> Result<T, String> {
    let words = text.split(|c: char| {
        !c.is_ascii_alphanumeric() && c != '_' && !is_hidden(c) || c.is_whitespace()
    });
    let is_key = |word: &&str| {
        ["tz", "edpk", "sppk", "p2pk", "BLpk"]
            .iter()
            .any(|start| word.starts_with(start))
    };
    let words: BTreeSet<_> = words.filter(|word| word.len() > 8).filter(is_key).collect();
    let mut values: Vec<T> = words.iter().filter_map(|word| word.parse().ok()).collect();
    // One with a typing error must not be left out silently.
    let is_other =
        |word: &&str| word.parse::<PublicKeyHash>().is_ok() || word.parse::<PublicKey>().is_ok();
    match (
        words.iter().copied().find(|word| !is_other(word)),
        values.pop(),
    ) {
        (None, Some(value)) if values.is_empty() => Ok(value),
        (None, Some(_)) => Err("this has several keys; give one at a time".to_owned()),
        (wrong, _) => parse(wrong.or_else(|| words.first().copied()).unwrap_or(text)),
    }
}

pub(super) fn key_hash(text: &str) -> Result<PublicKeyHash, String> {
    copied(text)
}

/// Returns the items of a list option, or `None` if it is not given.
fn list_option<T, C: FromIterator<T>>(list: Vec<Option<T>>) -> Option<C> {
    (!list.is_empty()).then(|| list.into_iter().flatten().collect())
}

fn parse<T: FromStr<Err: Display>>(text: &str) -> Result<T, String> {
    text.parse().map_err(|error| format!("{error}"))
}
