//! Copies a key between HSMs, encrypted for the receiving one.

use hsm::{CopyRequest, KeyName, WrappedKey};
use node::config::Config;
use node::exit::ExitError;
use tezos::PublicKeyHash;

use super::keystore::{KeystoreNumber, Stored};
use super::token::{self, find, with_token};
use crate::Result;

/// Asks the receiving HSM for a key to encrypt the copy with.
pub(crate) fn request(config: &Config, keystore: KeystoreNumber) -> Result<CopyRequest> {
    let source = keystore.token(config)?;
    with_token(config, source, async |token| Ok(token.request().await?))
}

/// Encrypts a key for a request, which must have this fingerprint.
pub(crate) fn send(
    config: &Config,
    keystore: KeystoreNumber,
    key: &PublicKeyHash,
    request: CopyRequest,
    fingerprint: &str,
) -> Result<WrappedKey> {
    // Otherwise an attacker who replaces the request would get the key. The right fingerprint is not
    // shown, because then people would copy it from here.
    if digits(&request.fingerprint()) != digits(fingerprint) {
        return Err(ExitError::failed(
            "the request has another fingerprint, so it may have been replaced, and nothing was sent; ask for the \
                 fingerprint that `quorate key copy request` printed on the other node, and compare it",
        ));
    }
    let source = keystore.token(config)?;
    with_token(config, source, async |token| {
        let name = find(token, key).await?;
        Ok(token.send(request, &name).await?)
    })
}

/// Stores an encrypted key. Without a `name`, it keeps the one that it had in the other HSM.
pub(crate) fn receive(
    config: &Config,
    keystore: KeystoreNumber,
    expected: PublicKeyHash,
    wrapped: WrappedKey,
    name: KeyName,
) -> Result<Stored> {
    let hash = wrapped.public_key.hash();
    if hash != expected {
        return Err(ExitError::failed(format!(
            "the input has the key {hash}, not {expected}"
        )));
    }

    let name = if name.is_empty() {
        wrapped.name.clone()
    } else {
        name
    };
    let source = keystore.token(config)?;
    let key = with_token(config, source, async |token| {
        Ok(token.receive(wrapped, &name).await?)
    })?;
    let next = format!(
        "when all nodes have it, run `quorate key copy lock {hash} --keystore {}` on the first one",
        keystore.0
    );
    Ok(token::stored(source, &key, &next))
}

/// Prevents any further copy of a key.
pub(crate) fn lock(
    config: &Config,
    keystore: KeystoreNumber,
    key: &PublicKeyHash,
) -> Result<Stored> {
    let source = keystore.token(config)?;
    let locked = with_token(config, source, async |token| {
        let name = find(token, key).await?;
        Ok(token.lock(&name).await?)
    })?;
    Ok(token::stored(source, &locked, "it cannot be copied again"))
}

/// Returns the digits of a fingerprint, which people pass on with or without dashes, in either case.
fn digits(fingerprint: &str) -> String {
    let digits = fingerprint.chars().filter(char::is_ascii_alphanumeric);
    digits.collect::<String>().to_lowercase()
}
