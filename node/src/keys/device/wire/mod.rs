//! Asks another signer, in octez's HTTP protocol or its socket protocol. Each request has a new connection, as in octez.

use std::io;
use std::time::Duration;

use client::{Client, ClientError, Options};
use futures_util::FutureExt as _;
use futures_util::future::BoxFuture;
use tezos::{Curve, PublicKey, PublicKeyHash, Signature};
use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _};
use tokio::net::{TcpStream, UnixStream};

use crate::config::SignerAddress;
use crate::input::without_secrets;

/// The way to a signer. Nothing here has a time limit. The simulator replaces it.
pub trait Wire: std::fmt::Display + Send + Sync {
    /// Asks for a public key. Most signers answer that without their device.
    fn public_key(&self, key: PublicKeyHash) -> BoxFuture<'_, Result<PublicKey, WireError>>;

    /// Checks that the device can use a key, without a consensus message or a prompt.
    fn check<'a>(&'a self, key: &'a PublicKey) -> BoxFuture<'a, Result<(), WireError>>;

    /// Asks for a signature, which the caller must verify.
    fn sign<'a>(
        &'a self,
        key: &'a PublicKey,
        message: &'a Allowed,
    ) -> BoxFuture<'a, Result<Signature, WireError>>;
}

/// The message of a grant or a permit. Only the keystore creates it.
#[derive(Debug)]
pub struct Allowed(pub(super) Vec<u8>);

impl Allowed {
    /// Returns the bytes to sign.
    pub fn bytes(&self) -> &[u8] {
        &self.0
    }
}

/// Why a request has no result. The texts are only shown.
#[derive(Clone, Debug, Eq, PartialEq, thiserror::Error)]
pub enum WireError {
    /// There was no complete answer.
    #[error("{0}")]
    Silent(String),
    /// The answer is an error or makes no sense. Only HTTP has a status.
    #[error("{}{text}", status.map(|status| format!("{status}: ")).unwrap_or_default())]
    Refused { status: Option<u16>, text: String },
}

impl WireError {
    /// Returns whether this could be an unfamiliar signer's way of saying that it signs only consensus messages.
    pub(super) fn may_be_policy_refusal(&self) -> bool {
        /// Signatory's errors for a key that is missing from its configuration, and for a vault that denies access.
        const UNUSABLE_KEY: [&str; 2] = ["is not listed in config", "(Azure/"];

        let Self::Refused {
            status: Some(403),
            text,
        } = self
        else {
            return false;
        };
        !UNUSABLE_KEY.iter().any(|error| text.contains(error))
    }
}

/// The tags of requests in the socket protocol.
const SIGN: u8 = 0;
const PUBLIC_KEY: u8 = 1;
const AUTHORIZED_KEYS: u8 = 2;
const NONCE_HASH: u8 = 4;

/// What a check sends.
const CHECK_MESSAGE: &[u8] = b"Quorate checks this signer.";

const ERROR_CHARS_MAX: usize = 200;

impl Wire for SignerAddress {
    fn public_key(&self, key: PublicKeyHash) -> BoxFuture<'_, Result<PublicKey, WireError>> {
        async move {
            if let Self::Http(_) = self {
                return Ok(self.client()?.public_key(&key).await?);
            }
            let answer = self
                .ask_about_key(&[&[PUBLIC_KEY], &key.to_bytes()])
                .await?;
            let found = answer
                .get(1..)
                .and_then(|raw| PublicKey::from_raw(key.curve(), raw).ok());
            found
                .filter(|found| found.hash() == key)
                .ok_or_else(|| refused("it sent another public key"))
        }
        .boxed()
    }

    fn check<'a>(&'a self, key: &'a PublicKey) -> BoxFuture<'a, Result<(), WireError>> {
        async move {
            if let Self::Http(_) = self {
                // An operation that no block accepts: the magic byte, a branch, and the tag of `failing_noop`.
                let noop = [&[3][..], &[0; 32], &[17], &length_prefixed(CHECK_MESSAGE)].concat();
                return match self.client()?.sign(key, &noop).await {
                    // A device that only bakes has read the request before it refuses it.
                    Ok(_) | Err(ClientError::ErrorResponse { status: 400, .. }) => Ok(()),
                    Err(ClientError::ErrorResponse {
                        status: 403,
                        message,
                        ..
                    }) if is_policy_refusal(&message) => Ok(()),
                    Err(error) => Err(error.into()),
                };
            }
            // Signers disagree about the request for a nonce of such a key.
            if key.curve() == Curve::Bls12_381 {
                return self.public_key(key.hash()).await.map(drop);
            }
            self.ask_about_key(&[
                &[NONCE_HASH],
                &key.hash().to_bytes(),
                &length_prefixed(CHECK_MESSAGE),
            ])
            .await
            .map(drop)
        }
        .boxed()
    }

    fn sign<'a>(
        &'a self,
        key: &'a PublicKey,
        message: &'a Allowed,
    ) -> BoxFuture<'a, Result<Signature, WireError>> {
        async move {
            if let Self::Http(_) = self {
                return Ok(self.client()?.sign(key, message.bytes()).await?);
            }
            // A tz4 key has its tag twice, and then the version of its signatures.
            let (tags, version): (&[u8], &[u8]) = if key.curve() == Curve::Bls12_381 {
                (&[SIGN, 3], &[2])
            } else {
                (&[SIGN], &[])
            };
            let request = [
                tags,
                &key.hash().to_bytes(),
                version,
                &length_prefixed(message.bytes()),
            ];
            Signature::from_raw(key.curve(), &ask(self.connect().await?, &request).await?)
                .map_err(refused)
        }
        .boxed()
    }
}

trait Stream: AsyncRead + AsyncWrite + Send + Unpin {}

impl<T: AsyncRead + AsyncWrite + Send + Unpin> Stream for T {}

impl SignerAddress {
    fn client(&self) -> Result<Client, WireError> {
        let options = Options {
            response_timeout: Duration::from_secs(3600),
            ..Options::default()
        };
        self.to_string()
            .parse()
            .and_then(|url| Client::new(vec![url], options))
            .map_err(WireError::Silent)
    }

    async fn connect(&self) -> io::Result<Box<dyn Stream>> {
        Ok(match self {
            Self::Http(socket) | Self::Tcp(socket) => Box::new(TcpStream::connect(socket).await?),
            Self::Unix(path) => Box::new(UnixStream::connect(path).await?),
        })
    }

    /// Sends one of a health check's requests in the socket protocol.
    ///
    /// octez-signer closes the connection when it doesn't have the key, which must not affect its other keys. A proxy
    /// in front of a dead signer does the same, so a request that involves no key tells the two apart.
    async fn ask_about_key(&self, request: &[&[u8]]) -> Result<Vec<u8>, WireError> {
        let answer = ask(self.connect().await?, request).await;
        if !matches!(answer, Err(WireError::Silent(_))) {
            return answer;
        }

        match ask(self.connect().await?, &[&[AUTHORIZED_KEYS]]).await {
            Err(WireError::Silent(_)) => answer,
            Ok(_) | Err(WireError::Refused { .. }) => Err(refused(
                "it closed the connection, so it may not have this key",
            )),
        }
    }
}

/// Asks for a public key in the socket protocol, and returns the bytes of the answer.
pub async fn ask_public_key(
    signer: impl AsyncRead + AsyncWrite + Unpin,
    key: PublicKeyHash,
) -> Result<Vec<u8>, WireError> {
    ask(signer, &[&[PUBLIC_KEY], &key.to_bytes()]).await
}

/// Sends the parts of a request after their length. After its length, the answer has 0 for a value and 1 for an error.
async fn ask(
    mut signer: impl AsyncRead + AsyncWrite + Unpin,
    parts: &[&[u8]],
) -> Result<Vec<u8>, WireError> {
    let request = parts.concat();
    let length = u16::try_from(request.len())
        .map_err(|_long| refused("the message is too long for its protocol"))?;
    signer
        .write_all(&[&length.to_be_bytes(), &*request].concat())
        .await?;
    let (length, tag) = (signer.read_u16().await?, signer.read_u8().await?);
    if tag > 1 {
        return Err(WireError::Silent("it speaks another protocol".to_owned()));
    }
    let mut answer = vec![0; length.saturating_sub(1).into()];
    signer.read_exact(&mut answer).await?;
    match tag {
        0 => Ok(answer),
        // The error is in BSON, whose texts stand between its numbers.
        _ => {
            let texts = answer
                .split(|byte| !(b' '..=b'~').contains(byte))
                .filter(|text| text.len() > 1);
            Err(refused(String::from_utf8_lossy(
                &Vec::from_iter(texts).join(&b' '),
            )))
        }
    }
}

/// Returns whether the message of a 403 response only says that the signer's policy forbids the check's operation.
///
/// The status isn't enough: Signatory also uses it for a key that is missing from its configuration, and passes it on
/// from a vault that denies access. In those cases the key can't sign anything.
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

fn length_prefixed(bytes: &[u8]) -> Vec<u8> {
    [
        &u32::try_from(bytes.len()).unwrap_or(u32::MAX).to_be_bytes(),
        bytes,
    ]
    .concat()
}

fn refused(text: impl ToString) -> WireError {
    WireError::Refused {
        status: None,
        text: sanitize(&text.to_string()),
    }
}

/// Returns the beginning of a foreign text as one line, without HTML tags. Backticks are for our own commands.
fn sanitize(text: &str) -> String {
    let is_html = text.trim_start().starts_with('<');
    let parts = text.split(|c| c == '<' && is_html);
    let outside = parts.map(|part| {
        part.split_once('>')
            .filter(|_| is_html)
            .map_or(part, |(_, after)| after)
    });
    let words = outside.flat_map(|part| part.split(|c: char| !c.is_ascii_graphic() || c == '`'));
    let line =
        Vec::from_iter(words.filter(|word| !word.is_empty()).take(ERROR_CHARS_MAX)).join(" ");
    without_secrets(&line)
        .chars()
        .take(ERROR_CHARS_MAX)
        .collect()
}

impl From<io::Error> for WireError {
    fn from(error: io::Error) -> Self {
        Self::Silent(error.kind().to_string())
    }
}

impl From<ClientError> for WireError {
    fn from(error: ClientError) -> Self {
        match error {
            ClientError::ErrorResponse {
                status, message, ..
            } => Self::Refused {
                status: Some(status),
                text: sanitize(&message),
            },
            ClientError::InvalidSignature { why, .. } => refused(why),
            ClientError::NoResponse { why, .. } => {
                Self::Silent(sanitize(why.rsplit(": ").next().unwrap_or(&why)))
            }
            ClientError::AllNodesFailed { mut attempts } => {
                attempts.pop().map_or_else(|| refused(""), Self::from)
            }
        }
    }
}

#[cfg(test)]
mod tests;
