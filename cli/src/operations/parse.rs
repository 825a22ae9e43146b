//! Parses keys as operators type or paste them, both in arguments and at prompts.

use std::collections::BTreeSet;
use std::fmt::Display;
use std::str::FromStr;

use node::admin::KeyReports;
use node::exit::ExitError;
use node::input::{self, WRITTEN_BYTES_MAX};
use serde::Deserialize;
use tezos::typed::is_hidden;
use tezos::{PublicKey, PublicKeyHash};

use crate::Result;

/// A key, by its public key or by its hash if the node knows it.
#[derive(Clone, Debug, Eq, PartialEq)]
pub(crate) enum KeyRef {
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
    pub(crate) fn find(&self, reports: &KeyReports) -> Result<PublicKey> {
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

/// Reads the public keys in octez-signer's `authorized_keys`.
pub(crate) fn authorized_keys(path: &str) -> Result<Box<[PublicKey]>, String> {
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
pub(crate) fn item<T: FromStr<Err: Display>>(text: &str) -> Result<Option<T>, String> {
    match tezos::typed::trim(text) {
        none if none.eq_ignore_ascii_case("none") => Ok(None),
        other => copied(other).map(Some),
    }
}

/// Parses a value, also with what people copy around a key or its hash: a label, a URL or punctuation.
pub(crate) fn copied<T: FromStr<Err: Display>>(text: &str) -> Result<T, String> {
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

pub(crate) fn key_hash(text: &str) -> Result<PublicKeyHash, String> {
    copied(text)
}

pub(crate) fn parse<T: FromStr<Err: Display>>(text: &str) -> Result<T, String> {
    text.parse().map_err(|error| format!("{error}"))
}
