//! Copies a key from one HSM to another without exposing it.
//!
//! The receiving HSM creates a request that contains a wrapping key. The sending HSM encrypts the
//! secret key with it, so only the receiver can decrypt the result.

use hsm::{CopyRequest, KeyName, WrappedKey};
use node::config::Config;
use node::exit::ExitError;
use tezos::PublicKeyHash;

use super::keystore::{KeystoreNumber, StoredSecrets};
use super::token::{self, find_key_name, with_token};
use crate::Result;

/// Asks the receiving HSM for a key to encrypt the copy with.
pub(crate) fn request(config: &Config, keystore: KeystoreNumber) -> Result<CopyRequest> {
    let source = keystore.token(config)?;
    with_token(config, source, async |token| {
        Ok(token.create_copy_request().await?)
    })
}

/// Encrypts a key for a request, which must have this fingerprint.
pub(crate) fn send(
    config: &Config,
    keystore: KeystoreNumber,
    key: &PublicKeyHash,
    request: CopyRequest,
    fingerprint: &str,
) -> Result<WrappedKey> {
    // An attacker who substitutes their own request would receive the key. The error omits the
    // actual fingerprint, because people would paste it instead of comparing.
    if normalize(&request.fingerprint()) != normalize(fingerprint) {
        return Err(ExitError::failed(
            "the fingerprint does not match, so the request may have been tampered with, and \
             nothing was sent. Check the fingerprint that `quorate key copy request` printed on \
             the receiving node",
        ));
    }

    let source = keystore.token(config)?;
    with_token(config, source, async |token| {
        let name = find_key_name(token, key).await?;
        Ok(token.wrap_key(request, &name).await?)
    })
}

/// Stores an encrypted key. Without a `name`, it keeps the one that it had in the other HSM.
pub(crate) fn receive(
    config: &Config,
    keystore: KeystoreNumber,
    expected: PublicKeyHash,
    wrapped: WrappedKey,
    name: KeyName,
) -> Result<StoredSecrets> {
    let hash = wrapped.public_key.hash();
    if hash != expected {
        return Err(ExitError::failed(format!(
            "the input contains the key {hash}, not {expected}"
        )));
    }

    let name = if name.is_empty() {
        wrapped.name.clone()
    } else {
        name
    };
    let source = keystore.token(config)?;
    let key = with_token(config, source, async |token| {
        Ok(token.unwrap_key(wrapped, &name).await?)
    })?;

    let next = format!(
        "Once all nodes have it, run `quorate key copy lock {hash} --keystore {}` on the node \
         that generated it.",
        keystore.0
    );
    Ok(token::describe_stored(source, &key, &next))
}

/// Prevents any further copy of a key.
pub(crate) fn lock(
    config: &Config,
    keystore: KeystoreNumber,
    key: &PublicKeyHash,
) -> Result<StoredSecrets> {
    let source = keystore.token(config)?;
    let locked = with_token(config, source, async |token| {
        let name = find_key_name(token, key).await?;
        Ok(token.make_unextractable(&name).await?)
    })?;
    Ok(token::describe_stored(
        source,
        &locked,
        "It cannot be copied again.",
    ))
}

/// Strips the dashes and case, which tend to change when people pass a fingerprint on.
fn normalize(fingerprint: &str) -> String {
    fingerprint
        .chars()
        .filter(char::is_ascii_alphanumeric)
        .collect::<String>()
        .to_lowercase()
}
