//! Talks to an upstream signer in Octez's binary protocol, over TCP or a Unix socket.
//!
//! Requests and responses consist of a big-endian `u16` length, a tag byte and a body.

use std::io;

use tezos::{Curve, PublicKey, PublicKeyHash, Signature};
use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _};
use tokio::net::{TcpStream, UnixStream};

use super::UpstreamError;
use super::message::{AuthorizedMessage, CHECK_MESSAGE, length_prefixed};
use crate::config::SignerAddress;

// Request tags.
const SIGN: u8 = 0;
const PUBLIC_KEY: u8 = 1;
const AUTHORIZED_KEYS: u8 = 2;
const NONCE_HASH: u8 = 4;

// Response tags.
const OK: u8 = 0;
const ERROR: u8 = 1;

const BLS_CURVE_TAG: u8 = 3;
const BLS_SIGNATURE_VERSION: u8 = 2;

pub(super) async fn public_key(
    signer: &SignerAddress,
    key: PublicKeyHash,
) -> Result<PublicKey, UpstreamError> {
    let response = query_key(signer, &[&[PUBLIC_KEY], &key.to_bytes()]).await?;

    // The first byte is the curve's tag.
    response
        .get(1..)
        .and_then(|raw| PublicKey::from_raw(key.curve(), raw).ok())
        .filter(|public_key| public_key.hash() == key)
        .ok_or_else(|| UpstreamError::refused("it returned the wrong public key"))
}

/// Checks a key by requesting a deterministic nonce hash, which uses the key without signing.
pub(super) async fn check(signer: &SignerAddress, key: &PublicKey) -> Result<(), UpstreamError> {
    if key.curve() == Curve::Bls12_381 {
        // Signer implementations differ in how they handle nonce requests for BLS keys. Requesting
        // the public key only shows that the signer knows the key, not that it can use it.
        public_key(signer, key.hash()).await?;
    } else {
        let payload = length_prefixed(CHECK_MESSAGE);
        query_key(signer, &[&[NONCE_HASH], &key.hash().to_bytes(), &payload]).await?;
    }
    Ok(())
}

pub(super) async fn sign(
    signer: &SignerAddress,
    key: &PublicKey,
    message: &AuthorizedMessage,
) -> Result<Signature, UpstreamError> {
    let hash = key.hash().to_bytes();
    let payload = length_prefixed(message.bytes());
    let request: &[&[u8]] = if key.curve() == Curve::Bls12_381 {
        // A tz4 hash is preceded by a second copy of its tag, and followed by a version.
        &[
            &[SIGN, BLS_CURVE_TAG],
            &hash,
            &[BLS_SIGNATURE_VERSION],
            &payload,
        ]
    } else {
        &[&[SIGN], &hash, &payload]
    };

    let response = exchange(connect(signer).await?, request).await?;
    Signature::from_raw(key.curve(), &response).map_err(UpstreamError::refused)
}

/// Requests a public key over an open connection, and returns the undecoded response body. The CLI
/// uses this to probe a baker's previous signer, to which it makes its own connection.
pub async fn ask_public_key(
    signer: impl AsyncRead + AsyncWrite + Unpin,
    key: PublicKeyHash,
) -> Result<Vec<u8>, UpstreamError> {
    exchange(signer, &[&[PUBLIC_KEY], &key.to_bytes()]).await
}

/// Sends a request about one key, and distinguishes a missing key from an unreachable signer.
async fn query_key(signer: &SignerAddress, request: &[&[u8]]) -> Result<Vec<u8>, UpstreamError> {
    let response = exchange(connect(signer).await?, request).await;
    if !matches!(response, Err(UpstreamError::NoResponse(_))) {
        return response;
    }

    // octez-signer closes the connection when it doesn't have the key, which must not affect its
    // other keys. A proxy in front of a dead signer does the same, so a request that involves no
    // key tells the two apart.
    match exchange(connect(signer).await?, &[&[AUTHORIZED_KEYS]]).await {
        Err(UpstreamError::NoResponse(_)) => response,
        Ok(_) | Err(UpstreamError::Refused { .. }) => Err(UpstreamError::refused(
            "it closed the connection, so it may not have this key",
        )),
    }
}

/// Sends the concatenation of `parts` as one request, and returns the response body.
async fn exchange(
    mut stream: impl AsyncRead + AsyncWrite + Unpin,
    parts: &[&[u8]],
) -> Result<Vec<u8>, UpstreamError> {
    let request = parts.concat();
    let length = u16::try_from(request.len()).map_err(|_long| {
        UpstreamError::refused("the message is too long for the socket protocol")
    })?;
    stream
        .write_all(&[&length.to_be_bytes(), &*request].concat())
        .await?;

    let length = stream.read_u16().await?;
    let tag = stream.read_u8().await?;
    if !matches!(tag, OK | ERROR) {
        return Err(UpstreamError::NoResponse(
            "it does not speak the Octez socket protocol".to_owned(),
        ));
    }

    let mut body = vec![0; length.saturating_sub(1).into()];
    stream.read_exact(&mut body).await?;
    if tag == ERROR {
        return Err(UpstreamError::refused(printable_strings(&body)));
    }
    Ok(body)
}

/// Extracts the text from a BSON error the way `strings` would, which saves parsing it.
fn printable_strings(bson: &[u8]) -> String {
    let strings: Vec<_> = bson
        .split(|byte| !(b' '..=b'~').contains(byte))
        .filter(|text| text.len() > 1)
        .collect();
    String::from_utf8_lossy_owned(strings.join(&b' '))
}

async fn connect(signer: &SignerAddress) -> io::Result<Box<dyn Stream>> {
    Ok(match signer {
        // `Http` only makes the match exhaustive: those signers are handled by the `http` module.
        SignerAddress::Http(socket) | SignerAddress::Tcp(socket) => {
            Box::new(TcpStream::connect(socket).await?)
        }
        SignerAddress::Unix(path) => Box::new(UnixStream::connect(path).await?),
    })
}

trait Stream: AsyncRead + AsyncWrite + Send + Unpin {}

impl<T: AsyncRead + AsyncWrite + Send + Unpin> Stream for T {}
