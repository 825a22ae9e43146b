//! Extracts secret keys from Octez's output: a `secret_keys` file, one of its values, or the output
//! of `octez-client show address ALIAS -S`.
//!
//! **Invariant:** errors never quote the input, apart from the names of its keys.

use std::borrow::Cow;

use node::input::{self, starts_secret_key};
use node::keys::share_file::ShareFile;
use serde::Deserialize;
use status::manual;
use status::phrasing::join_with_or;
use tezos::{Curve, EncryptedSecretKey, ParseError, SecretKey, TextPrefixes};
use zeroize::Zeroizing;

use super::full_key::FullKeyFile;
use super::shares::UNEXPECTED_SHARE;

#[derive(Debug)]
pub(super) enum Secret {
    Plain(SecretKey),
    Encrypted(EncryptedSecretKey),
}

/// An entry of `secret_keys`. It borrows from the input to avoid copies that would not be zeroized.
#[derive(Deserialize)]
struct Entry<'a> {
    #[serde(borrow)]
    name: Cow<'a, str>,
    #[serde(borrow)]
    value: Cow<'a, str>,
}

const DAMAGED_WALLET: &str = "this secret_keys file is incomplete or damaged; copy the entire \
     file, or a single value without `--name`";

const UNEXPECTED_FULL_KEY: &str = "this is a full key file, which only `quorate key split` reads; \
     nothing was stored. It must stay offline, so move it to your offline computer";

/// No console wraps a key onto more lines than this.
const FRAGMENTS_MAX: usize = 8;

/// Returns the secret key in a text. If there are several, `name` must select one.
pub(super) fn find(text: &str, name: Option<&str>) -> Result<Secret, String> {
    if ShareFile::is_recognized(text) {
        return Err(UNEXPECTED_SHARE.to_owned());
    }
    if FullKeyFile::is_recognized(text) {
        return Err(UNEXPECTED_FULL_KEY.to_owned());
    }

    let entries = entries(text);
    if entries.is_empty() {
        // In a damaged wallet, the only readable key might not be the one that the operator wants.
        let values = text.matches("value").count();
        if values > 1 || (values == 1 && name.is_some()) {
            return Err(DAMAGED_WALLET.to_owned());
        }
        return single_key(text);
    }

    let selected: Vec<_> = entries
        .iter()
        .filter(|entry| name.is_none_or(|name| entry.name == name))
        .collect();
    if let [entry] = selected.as_slice() {
        return single_key(&entry.value);
    }

    let available = names(text).join(", ");
    Err(match name {
        Some(_) => format!("the name must match exactly one key; available names: {available}"),
        None => format!(
            "there are {} keys; choose one with `--name`: {available}",
            entries.len()
        ),
    })
}

/// Returns the names of the keys, if the text is a `secret_keys` file.
pub(super) fn names(text: &str) -> Vec<Cow<'_, str>> {
    entries(text).into_iter().map(|entry| entry.name).collect()
}

/// Returns whether a paste looks unfinished, so that more lines may follow.
pub(crate) fn is_incomplete(text: &str) -> bool {
    if has_unclosed(text, '[', ']') || has_unclosed(text, '{', '}') {
        return true;
    }
    // A closed JSON object is complete even without a secret key, as in a Ledger's wallet.
    if text.contains('}') {
        return false;
    }

    // Other text may be the start of a wrapped key, or the lines that Octez prints before the key.
    let Scan { keys, error } = scan(text);
    keys.is_empty() && !matches!(error, Some(ParseError::Unsupported { .. }))
}

fn has_unclosed(text: &str, opening: char, closing: char) -> bool {
    text.matches(opening).count() > text.matches(closing).count()
}

/// Parses a `secret_keys` file, ignoring any shell prompts that were copied along with it.
fn entries(text: &str) -> Vec<Entry<'_>> {
    serde_json::from_str(input::extract_json(text).unwrap_or_default()).unwrap_or_default()
}

/// Returns the only secret key in free-form text.
fn single_key(text: &str) -> Result<Secret, String> {
    let Scan { mut keys, error } = scan(text);
    let Some(secret) = keys.pop() else {
        return Err(match error {
            Some(error) => error.to_string(),
            None => explain_missing_key(text),
        });
    };

    if !keys.is_empty() || error.is_some() {
        return Err("found several secret keys, or parts of them; provide only one".to_owned());
    }
    Ok(secret)
}

#[derive(Default)]
struct Scan {
    keys: Vec<Secret>,
    /// The error for the last word that starts like a secret key but isn't one.
    error: Option<ParseError>,
}

fn scan(text: &str) -> Scan {
    let mut scan = Scan::default();

    // Punctuation always ends a key, whereas white space may be a line break inside one.
    for section in text.split(|c: char| !c.is_ascii_alphanumeric() && !c.is_whitespace()) {
        let mut words = section.split_whitespace();
        while let Some(word) = words.next() {
            if !starts_secret_key(word) {
                continue;
            }
            match parse_wrapped(word, words.clone()) {
                Ok(secret) => scan.keys.push(secret),
                Err(error) => scan.error = Some(error),
            }
        }
    }
    scan
}

/// Parses a key that a console or a mail client may have wrapped onto several lines.
fn parse_wrapped<'a>(
    first: &str,
    following: impl Iterator<Item = &'a str>,
) -> Result<Secret, ParseError> {
    let error = match parse(first) {
        Ok(secret) => return Ok(secret),
        Err(error) => error,
    };

    let mut joined = Zeroizing::new(String::with_capacity(1_024));
    joined.push_str(first);
    // Unrelated words may follow the key, so try after each fragment. The key's checksum shows when
    // it is complete.
    for fragment in following.take(FRAGMENTS_MAX) {
        // Growing the buffer would leave a copy of the secret behind.
        if joined.len().saturating_add(fragment.len()) > joined.capacity() {
            break;
        }
        joined.push_str(fragment);
        if let Ok(secret) = parse(&joined) {
            return Ok(secret);
        }
    }
    Err(error)
}

fn parse(text: &str) -> Result<Secret, ParseError> {
    match text.parse() {
        Ok(encrypted) => Ok(Secret::Encrypted(encrypted)),
        Err(_plain) => SecretKey::parse(text).map(Secret::Plain),
    }
}

/// Guesses what the operator provided instead of a secret key, and says where to find the key.
fn explain_missing_key(text: &str) -> String {
    if text.trim().is_empty() {
        "the input is empty; copy the secret key again".to_owned()
    } else if text.contains("ledger:") {
        format!(
            "this key is in a device and cannot be exported; to give your baker new keys \
             instead, see {}",
            manual::page("key-rotation")
        )
    } else if contains_any(text, &["http:", "https:", "tcp:", "unix:", "remote:"]) {
        format!(
            "this is the address of another signer. Import the key from the secret_keys file on \
             that machine. A TezSign or other hardware signer cannot export its key; see {}",
            manual::page("key-rotation")
        )
    } else if TextPrefixes::all().any(|prefixes| text.contains(prefixes.public_key)) {
        "this is a public key; use Octez's secret_keys file, or `octez-client show address ALIAS \
         -S`"
        .to_owned()
    } else if TextPrefixes::all().any(|prefixes| text.contains(prefixes.hash)) {
        "this is the hash of a public key; use Octez's secret_keys file, or `octez-client show \
         address ALIAS -S`"
            .to_owned()
    } else if text.contains("-----BEGIN") {
        format!(
            "this is a PEM file; Tezos keys start with {}",
            secret_prefixes()
        )
    } else if (12..=24).contains(&text.split_whitespace().count()) {
        "this looks like a seed phrase; run `octez-client import keys from mnemonic ALIAS` first, \
         then `octez-client show address ALIAS -S`"
            .to_owned()
    } else {
        format!(
            "this is not a secret key; Tezos keys start with {}",
            secret_prefixes()
        )
    }
}

fn secret_prefixes() -> String {
    join_with_or(
        Curve::ALL
            .iter()
            .map(|curve| curve.text_prefixes().secret_key),
    )
}

fn contains_any(text: &str, patterns: &[&str]) -> bool {
    patterns.iter().any(|pattern| text.contains(pattern))
}

#[cfg(test)]
mod tests;
