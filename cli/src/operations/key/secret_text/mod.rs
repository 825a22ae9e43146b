//! Finds secret keys in what octez-client and octez-signer write and print: the file `secret_keys`, one of its
//! values, or the output of `octez-client show address ALIAS -S`.
//!
//! **Invariant:** no error repeats the text.

use std::borrow::Cow;

use node::input::{self, starts_secret_key};
use node::keys::share_file::ShareFile;
use serde::Deserialize;
use tezos::{EncryptedSecretKey, ParseError, SecretKey};
use zeroize::Zeroizing;

use super::full_key::FullKeyFile;
use super::shares::UNEXPECTED_SHARE;

/// A secret key, as octez has it.
#[derive(Debug)]
pub(super) enum Secret {
    Plain(SecretKey),
    Encrypted(EncryptedSecretKey),
}

/// An entry of `secret_keys`. Its texts are not copied, because they may be secret.
#[derive(Deserialize)]
struct Entry<'a> {
    #[serde(borrow)]
    name: Cow<'a, str>,
    #[serde(borrow)]
    value: Cow<'a, str>,
}

const DAMAGED: &str = "this is a part of secret_keys, or its JSON is damaged; copy the whole file, or one value without `--name`";

const WHOLE: &str = "this is the file with the whole key, which only `quorate key split` reads; nothing was stored. No online machine should have it, so move it to your offline computer";

/// More lines than any console makes of one key.
const PIECES_MAX: usize = 8;

/// Returns the secret key in a text. If it has several, `name` says which.
pub(super) fn find(text: &str, name: Option<&str>) -> Result<Secret, String> {
    if ShareFile::is_in(text) {
        return Err(UNEXPECTED_SHARE.to_owned());
    }
    if FullKeyFile::is_in(text) {
        return Err(WHOLE.to_owned());
    }
    let entries = entries(text);
    let names = || names(text).join(", ");
    match (entries.as_slice(), name) {
        // Without all names, the one key that is left may be another one.
        ([], _) if text.matches("value").count() > 1 => Err(DAMAGED.to_owned()),
        ([], Some(_)) if text.contains("value") => Err(DAMAGED.to_owned()),
        ([], _) => one_in(text),
        ([one], None) => one_in(&one.value),
        (several, None) => Err(format!(
            "there are {} keys; choose one with `--name`: {}",
            several.len(),
            names()
        )),
        (some, Some(name)) => {
            let mut found = some.iter().filter(|entry| entry.name == name);
            match (found.next(), found.next()) {
                (Some(found), None) => one_in(&found.value),
                _ => Err(format!(
                    "exactly one key must have this name; there are: {}",
                    names()
                )),
            }
        }
    }
}

/// Reads a `secret_keys`, also with the lines of a terminal around it.
fn entries(text: &str) -> Vec<Entry<'_>> {
    serde_json::from_str(input::json(text).unwrap_or_default()).unwrap_or_default()
}

/// Returns the names of the keys, if the text is a `secret_keys`.
pub(super) fn names(text: &str) -> Vec<Cow<'_, str>> {
    entries(text).into_iter().map(|entry| entry.name).collect()
}

/// Returns whether these may be only the first lines of a text with a secret key.
pub(crate) fn continues(text: &str) -> bool {
    let is_open = |start, end| text.matches(start).count() > text.matches(end).count();
    is_open('[', ']') || is_open('{', '}') || !text.contains('}') && keys_in(text).0.is_empty()
}

/// Returns the one secret key in a text without names.
fn one_in(text: &str) -> Result<Secret, String> {
    let (mut found, wrong) = keys_in(text);
    match (found.pop(), wrong) {
        (Some(secret), None) if found.is_empty() => Ok(secret),
        (Some(_), _) => Err(
            "there are several secret keys, or parts of them; use a text with only one".to_owned(),
        ),
        (None, Some(error)) => Err(error.to_string()),
        (None, None) => Err(without_key(text)),
    }
}

/// Returns the secret keys in a text, and what is wrong with one that it has only begun.
fn keys_in(text: &str) -> (Vec<Secret>, Option<ParseError>) {
    let is_letter = |c: char| c.is_ascii_alphanumeric();
    let words = text.split(|c: char| !is_letter(c) && !c.is_whitespace());
    let mut found = Vec::new();
    let mut wrong = None;
    for part in words {
        let mut pieces = part.split_whitespace();
        while let Some(piece) = pieces.next() {
            if !starts_secret_key(piece) {
                continue;
            }
            match read(piece, pieces.clone()) {
                Ok(secret) => found.push(secret),
                Err(error) => wrong = Some(error),
            }
        }
    }
    (found, wrong)
}

/// Reads a key whose text a console or a mail program may have broken into lines.
fn read<'a>(first: &str, others: impl Iterator<Item = &'a str>) -> Result<Secret, ParseError> {
    let mut text = Zeroizing::new(String::with_capacity(1_024));
    text.push_str(first);
    let whole = parse(&text);
    for piece in others.take(PIECES_MAX) {
        if whole.is_ok() || text.len().saturating_add(piece.len()) > text.capacity() {
            break;
        }
        text.push_str(piece);
        if let Ok(secret) = parse(&text) {
            return Ok(secret);
        }
    }
    whole
}

fn parse(text: &str) -> Result<Secret, ParseError> {
    match text.parse() {
        Ok(encrypted) => Ok(Secret::Encrypted(encrypted)),
        Err(_plain) => SecretKey::parse(text).map(Secret::Plain),
    }
}

/// Says what a text without a secret key is, and where the key may be.
fn without_key(text: &str) -> String {
    let has = |part: &str| text.contains(part);
    let device = "this key is in a device, and cannot leave it; your baker gets new keys instead: see \
                  docs/new-keys.md";
    let what = match () {
        () if text.trim().is_empty() => "the input is empty; copy the secret key again",
        () if has("ledger:") => device,
        () if ["http:", "https:", "tcp:", "unix:", "remote:"]
            .into_iter()
            .any(has) =>
        {
            "this is the address of another signer, which has the key. Import it from the file secret_keys on that \
             machine. If it is a TezSign or another device, the key cannot leave it: see docs/new-keys.md"
        }
        () if ["edpk", "sppk", "p2pk", "BLpk"].into_iter().any(has) => {
            "this is a public key; use octez's file secret_keys, or `octez-client show address ALIAS -S`"
        }
        () if ["tz1", "tz2", "tz3", "tz4"].into_iter().any(has) => {
            "this is the hash of a public key; use octez's file secret_keys, or `octez-client show address ALIAS -S`"
        }
        () if has("-----BEGIN") => {
            "this is a PEM file; Tezos keys start with edsk, spsk, p2sk or BLsk"
        }
        () if (12..=24).contains(&text.split_whitespace().count()) => {
            "these are the words of a wallet; run `octez-client import keys from mnemonic ALIAS` first, then \
             `octez-client show address ALIAS -S`"
        }
        () => "this is not a secret key of Tezos, which starts with edsk, spsk, p2sk or BLsk",
    };
    what.to_owned()
}

#[cfg(test)]
mod tests;
