//! Talks to an upstream signer over Octez's HTTP protocol.

use std::time::Duration;

use client::{Client, ClientError, Options};
use tezos::{PublicKey, PublicKeyHash, Signature};

use super::UpstreamError;
use super::message::{AuthorizedMessage, CHECK_MESSAGE, length_prefixed};
use crate::config::SignerAddress;

const OPERATION_MAGIC_BYTE: u8 = 3;
const FAILING_NOOP_TAG: u8 = 17;

pub(super) async fn public_key(
    signer: &SignerAddress,
    key: PublicKeyHash,
) -> Result<PublicKey, UpstreamError> {
    Ok(client(signer)?.public_key(&key).await?)
}

pub(super) async fn sign(
    signer: &SignerAddress,
    key: &PublicKey,
    message: &AuthorizedMessage,
) -> Result<Signature, UpstreamError> {
    Ok(client(signer)?.sign(key, message.bytes()).await?)
}

/// Checks a key by signing a `failing_noop`, an operation that no block can include.
///
/// If the signer's policy forbids that operation, the check never reaches its vault.
pub(super) async fn check(signer: &SignerAddress, key: &PublicKey) -> Result<(), UpstreamError> {
    let branch = [0; 32];
    let noop = [
        &[OPERATION_MAGIC_BYTE][..],
        &branch,
        &[FAILING_NOOP_TAG],
        &length_prefixed(CHECK_MESSAGE),
    ]
    .concat();

    match client(signer)?.sign(key, &noop).await {
        // A baking-only device refuses with 400, which still proves that it read the request.
        Ok(_) | Err(ClientError::ErrorResponse { status: 400, .. }) => Ok(()),
        Err(ClientError::ErrorResponse {
            status: 403,
            message,
            ..
        }) if is_policy_refusal(&message) => Ok(()),
        Err(error) => Err(error.into()),
    }
}

/// Returns whether a 403 response only means that the signer's policy forbids `failing_noop`.
///
/// The status isn't enough: Signatory also uses it for a key that is missing from its
/// configuration, and passes it on from a vault that denies access. In those cases the key can't
/// sign anything.
fn is_policy_refusal(message: &str) -> bool {
    const REFUSALS: [&str; 4] = [
        // Signatory
        "request kind `generic' is not allowed",
        "operation `failing_noop' is not allowed",
        "policy hook: ",
        // tacoinfra's remote-signer
        "Request is against policy",
    ];

    REFUSALS.iter().any(|refusal| message.contains(refusal))
}

fn client(signer: &SignerAddress) -> Result<Client, UpstreamError> {
    // Effectively disable the client's timeout, because the keystore applies its own.
    let options = Options {
        response_timeout: Duration::from_hours(1),
        ..Options::default()
    };
    signer
        .to_string()
        .parse()
        .and_then(|url| Client::new(vec![url], options))
        .map_err(UpstreamError::NoResponse)
}
