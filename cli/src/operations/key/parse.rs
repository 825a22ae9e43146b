//! Parses keys as operators type or paste them, both in arguments and at prompts.

use std::collections::BTreeSet;
use std::fmt::Display;
use std::path::Path;
use std::str::FromStr;

use node::admin::KeyReports;
use node::exit::ExitError;
use node::input::{self, CONFIG_BYTES_MAX};
use serde::Deserialize;
use tezos::user_input::is_hidden;
use tezos::{PublicKey, PublicKeyHash, TextPrefixes};

use crate::Result;

/// Identifies a key by its public key or, if the node already knows the key, by its hash.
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
        // A prefix only counts at the start of a word, because a hash can contain the same letters
        // by chance.
        if text
            .split(|c: char| !c.is_ascii_alphanumeric())
            .any(has_public_key_prefix)
        {
            return pasted_value(text).map(Self::Public);
        }
        key_hash(text).map(Self::Hash)
    }
}

impl KeyRef {
    pub(crate) fn hash(&self) -> PublicKeyHash {
        match self {
            Self::Public(key) => key.hash(),
            Self::Hash(hash) => *hash,
        }
    }

    /// Returns the public key, looking it up in `reports` if necessary.
    pub(crate) fn find(&self, reports: &KeyReports) -> Result<PublicKey> {
        let hash = match self {
            Self::Public(key) => return Ok(key.clone()),
            Self::Hash(hash) => hash,
        };

        reports
            .keys
            .iter()
            .map(|report| &report.public_key)
            .find(|key| key.hash() == *hash)
            .cloned()
            .ok_or_else(|| {
                ExitError::failed(format!(
                    "this node does not know {hash}; use the public key, or import the secret key \
                     first"
                ))
            })
    }
}

/// Reads the public keys in octez-signer's `authorized_keys`, which must list at least one.
pub(crate) fn authorized_keys(path: &str) -> Result<Box<[PublicKey]>, String> {
    let keys = read_authorized_keys(&input::expand_path_argument(path)?)?;
    if keys.is_empty() {
        return Err("the file contains no keys; omit this option".to_owned());
    }
    Ok(keys.into())
}

/// Like `authorized_keys`, but accepts an empty list.
pub(crate) fn read_authorized_keys(path: &Path) -> Result<Vec<PublicKey>, String> {
    #[derive(Deserialize)]
    struct Entry {
        value: PublicKey,
    }

    let text =
        input::read_text_file(path, CONFIG_BYTES_MAX).map_err(|error| error.with_advice())?;
    let json = input::extract_json(&text).map_err(|reason| format!("the file {reason}"))?;
    let entries: Vec<Entry> = serde_json::from_str(json)
        .map_err(|error| format!("this is not octez-signer's authorized_keys file: {error}"))?;

    Ok(entries.into_iter().map(|entry| entry.value).collect())
}

/// Parses an item of a list, or `none` for an empty list.
pub(crate) fn list_item<T: FromStr<Err: Display>>(text: &str) -> Result<Option<T>, String> {
    let text = tezos::user_input::trim(text);
    if text.eq_ignore_ascii_case("none") {
        return Ok(None);
    }
    pasted_value(text).map(Some)
}

/// Parses a value. If it is a key or a key hash, ignores any label, URL or punctuation that was
/// pasted along with it.
pub(crate) fn pasted_value<T: FromStr<Err: Display>>(text: &str) -> Result<T, String> {
    let candidates: BTreeSet<_> = text
        .split(is_separator)
        .filter(|word| looks_like_key(word))
        .collect();

    // Report a mistyped key even if there is a valid one next to it.
    if let Some(mistyped) = candidates.iter().find(|word| !is_valid_key(word)) {
        return parse(mistyped);
    }

    let mut values = candidates.iter().filter_map(|word| word.parse().ok());
    let Some(value) = values.next() else {
        // Either `T` isn't a key at all, or this is the wrong kind of key and `T`'s parser supplies
        // the error.
        return parse(candidates.first().copied().unwrap_or(text));
    };
    if values.next().is_some() {
        return Err("found several keys; give each as its own argument".to_owned());
    }
    Ok(value)
}

pub(crate) fn key_hash(text: &str) -> Result<PublicKeyHash, String> {
    let parsed = pasted_value(text);
    if parsed.is_err() && !text.split(is_separator).any(looks_like_key) {
        return Err(
            "expected a tz address (tz1... to tz4...); aliases are not supported".to_owned(),
        );
    }
    parsed
}

pub(crate) fn parse<T: FromStr<Err: Display>>(text: &str) -> Result<T, String> {
    text.parse().map_err(|error| format!("{error}"))
}

/// Invisible characters don't separate words, so that the parser can point them out.
fn is_separator(character: char) -> bool {
    character.is_whitespace()
        || !(character.is_ascii_alphanumeric() || character == '_' || is_hidden(character))
}

/// The length rules out labels such as "tz4".
fn looks_like_key(word: &str) -> bool {
    word.len() > 8 && (word.starts_with("tz") || has_public_key_prefix(word))
}

fn has_public_key_prefix(word: &str) -> bool {
    TextPrefixes::all().any(|prefixes| word.starts_with(prefixes.public_key))
}

fn is_valid_key(word: &str) -> bool {
    word.parse::<PublicKeyHash>().is_ok() || word.parse::<PublicKey>().is_ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_alias_is_not_reported_as_a_mistyped_address() {
        for error in [
            key_hash("baker").unwrap_err(),
            KeyRef::from_str("baker").unwrap_err(),
        ] {
            assert!(error.contains("expected a tz address"), "{error}");
        }

        let error = key_hash("tz1KqTpEZ7yob7QbPE4Hy4Wo8fHG8LhKxZSx").unwrap_err();
        assert!(error.contains("wrong checksum"), "{error}");
    }
}
