//! Asks whatever listens at an address whether it has a key.

use std::fmt;
use std::io::ErrorKind;
use std::path::PathBuf;
use std::str::FromStr;
use std::time::Duration;

use http_body_util::{BodyExt as _, Limited};
use node::keys::device::{WireError, ask_public_key};
use node::{http_client, input};
use reqwest::redirect::Policy;
use reqwest::{StatusCode, Url};
use tezos::PublicKeyHash;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::{TcpStream, UnixStream, lookup_host};
use tokio::time::timeout;

/// The address of a signer.
#[derive(Clone, Debug, Eq, PartialEq)]
pub(crate) enum OldSigner {
    /// A port. People mix up HTTP and octez-signer's socket protocol, so it is asked in both.
    Port(Url),
    /// `unix:PATH`, the socket protocol on this machine.
    Unix(PathBuf),
}

/// Longer than a signer takes that waits for its device.
const PROBE_TIMEOUT: Duration = Duration::from_secs(5);

/// More than a public key or an error has.
const RESPONSE_BYTES_MAX: usize = 64 * 1024;

/// The hash of zeros, whose key no signer has.
pub(crate) const NO_KEY: &str = "tz1Ke2h7sDdakHJQh8WX4Z372du1KChsksyU";

impl FromStr for OldSigner {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        // The address in the baker's wallet ends with the key.
        let text = text.trim_end_matches('/');
        let base = match text.rsplit_once(['/', '=']) {
            Some((base, key)) if key.parse::<PublicKeyHash>().is_ok() => base,
            Some(_) | None => text,
        };
        let base = base.trim_end_matches("?pkh").trim_end_matches("/keys");
        if let Some(path) = base.strip_prefix("unix:") {
            return input::path(path).map(Self::Unix);
        }
        let url = match base.split_once("://").unwrap_or(("tcp", base)) {
            ("http" | "https", _) => base.parse().ok(),
            ("tcp", address) if address.contains(':') => format!("http://{address}").parse().ok(),
            _ => None,
        };
        url.map(Self::Port)
            .ok_or_else(|| "expected http://HOST:PORT, tcp://HOST:PORT or unix:PATH".to_owned())
    }
}

impl fmt::Display for OldSigner {
    /// Writes `HOST:PORT`. The rest of a URL may have a password.
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Port(url) => {
                let port = url.port_or_known_default().unwrap_or_default();
                write!(out, "{}:{port}", url.host_str().unwrap_or_default())
            }
            Self::Unix(path) => write!(out, "unix:{}", path.display()),
        }
    }
}

/// What was found at one address.
pub(super) enum Probe {
    /// Nothing, or this cluster.
    Harmless,
    HasKey(PublicKeyHash),
    LacksKeys,
}

impl OldSigner {
    /// Returns whether both have the same port or path. A machine has several names.
    pub(super) fn has_same_port_or_path(&self, other: &Self) -> bool {
        self.to_string().rsplit(':').next() == other.to_string().rsplit(':').next()
    }

    /// Finds out whether this signer has one of the keys. The error says why that is unclear.
    pub(super) async fn probe(
        &self,
        keys: &[PublicKeyHash],
        enrolled: &[PublicKeyHash],
    ) -> Result<Probe, String> {
        let silent = |_elapsed| "does not answer".to_owned();
        if !timeout(PROBE_TIMEOUT, self.listens())
            .await
            .map_err(silent)??
        {
            return Ok(Probe::Harmless);
        }
        for key in keys {
            let has = timeout(PROBE_TIMEOUT, self.has(*key))
                .await
                .map_err(silent)?;
            // This cluster answers with its disabled keys too, and may have the port of the old signer. Another
            // cluster looks the same.
            if has.ok_or("does not say which keys it has")?
                && !(enrolled.contains(key) && self.is_quorate().await)
            {
                return Ok(Probe::HasKey(*key));
            }
        }
        Ok(if self.is_quorate().await {
            Probe::Harmless
        } else {
            Probe::LacksKeys
        })
    }

    async fn listens(&self) -> Result<bool, String> {
        let unreachable = |error| format!("cannot be reached ({error})");
        let (connected, is_local) = match self {
            Self::Port(_) => {
                let addresses = lookup_host(self.to_string()).await.map_err(unreachable)?;
                let addresses: Vec<_> = addresses.collect();
                // A machine without IPv6 has several errors for `[::1]`.
                let is_local = addresses.iter().all(|address| address.ip().is_loopback());
                (TcpStream::connect(&*addresses).await.map(drop), is_local)
            }
            Self::Unix(path) => (UnixStream::connect(path).await.map(drop), false),
        };
        let closed = [ErrorKind::ConnectionRefused, ErrorKind::NotFound];
        match connected {
            Ok(()) => Ok(true),
            Err(error) if is_local || closed.contains(&error.kind()) => Ok(false),
            Err(error) => Err(unreachable(error)),
        }
    }

    /// Returns whether the signer has this key, or `None` without a clear answer.
    async fn has(&self, key: PublicKeyHash) -> Option<bool> {
        let url = match self {
            Self::Port(url) => url,
            Self::Unix(path) => {
                return ask_socket(UnixStream::connect(path).await.ok()?, key).await;
            }
        };
        let socket =
            async { ask_socket(TcpStream::connect(self.to_string()).await.ok()?, key).await };
        tokio::select! {
            Some((status, body)) = ask_http(url, key) => match status.as_u16() {
                200 => Some(body.contains("public_key")),
                // octez-signer answers 500 for an unknown key, and a proxy 502 or 503 for a stopped signer.
                404 | 500..=503 => Some(false),
                _ => None,
            },
            Some(has) = socket => Some(has),
            else => None,
        }
    }

    /// Recognizes Quorate by its error for an unknown key, which passes every load balancer.
    async fn is_quorate(&self) -> bool {
        let Self::Port(url) = self else { return false };
        let answer = ask_http(url, NO_KEY).await;
        answer.is_some_and(|(_, body)| body.contains(node::request::reply::UNKNOWN_KEY_MARK))
    }
}

/// Asks for a public key over HTTP.
async fn ask_http(url: &Url, key: impl fmt::Display) -> Option<(StatusCode, String)> {
    // The answer can only refuse an enrollment, so any certificate will do.
    let http = http_client::https_builder()
        .danger_accept_invalid_certs(true)
        .redirect(Policy::none())
        .timeout(PROBE_TIMEOUT)
        .build()
        .ok()?;
    let base = url.as_str().trim_end_matches('/');
    let answer = http.get(format!("{base}/keys/{key}")).send().await.ok()?;
    let status = answer.status();
    let body = Limited::new(reqwest::Body::from(answer), RESPONSE_BYTES_MAX)
        .collect()
        .await
        .ok()?
        .to_bytes();
    Some((status, String::from_utf8_lossy(&body).into_owned()))
}

/// Asks for a public key in octez's socket protocol.
async fn ask_socket(
    signer: impl AsyncRead + AsyncWrite + Unpin,
    key: PublicKeyHash,
) -> Option<bool> {
    match ask_public_key(signer, key).await {
        Err(WireError::Silent(_)) => None,
        answer => Some(answer.is_ok()),
    }
}
