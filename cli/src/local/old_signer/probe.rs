//! The address of another signer, and the probes that ask whether it is there and has a key.

use std::fmt;
use std::io::ErrorKind;
use std::path::PathBuf;
use std::str::FromStr;
use std::time::Duration;

use http_body_util::{BodyExt as _, Limited};
use node::keys::device::{UpstreamError, ask_public_key};
use node::{http_client, input};
use reqwest::redirect::Policy;
use reqwest::{StatusCode, Url};
use tezos::PublicKeyHash;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::{TcpStream, UnixStream};
use tokio::time::timeout;

use crate::local::octez::Program;
use crate::local::signer_url::SignerUrl;
use crate::local::{dns, network};

/// The address of a signer.
#[derive(Clone, Debug, Eq, PartialEq)]
pub(crate) enum OldSigner {
    /// A TCP port. HTTP and octez-signer's socket protocol are easy to confuse, so we try both.
    Port(Url),
    /// `unix:PATH`, the socket protocol on this machine.
    Unix(PathBuf),
}

/// Long enough for a signer that has to query a hardware device.
const PROBE_TIMEOUT: Duration = Duration::from_secs(5);

const CONNECT_TIMEOUT: Duration = Duration::from_secs(3);

/// Large enough for any public key or error message.
const RESPONSE_BYTES_MAX: usize = 64 * 1024;

/// The all-zero public key hash, for which no signer can have a key.
pub(crate) const NO_KEY: &str = "tz1Ke2h7sDdakHJQh8WX4Z372du1KChsksyU";

impl FromStr for OldSigner {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        const EXPECTED: &str = "expected http://HOST:PORT, tcp://HOST:PORT or unix:PATH";

        // Accept a URI copied from the baker's wallet, which ends with the key.
        let text = text.trim_end_matches('/');
        let text = text.split_once("?pkh").map_or(text, |(base, _key)| base);
        if let Some(path) = text.strip_prefix("unix:") {
            return input::expand_path(path).map(Self::Unix);
        }

        let url: SignerUrl = match text.split_once("://").unwrap_or(("tcp", text)) {
            ("tcp", address) if address.contains(':') => format!("http://{address}").parse(),
            _ => text.parse(),
        }
        .map_err(|_not_http| EXPECTED)?;

        // The URL at which a signer serves a public key ends with `/keys/KEY`.
        let mut base = url.base.clone();
        base.set_path(url.base.path().trim_end_matches("/keys"));
        Ok(Self::Port(base))
    }
}

impl fmt::Display for OldSigner {
    /// Writes only `HOST:PORT`, because the rest of a URL can contain a password.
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
    /// Nothing is listening, or the listener appears to be our own cluster.
    Harmless,
    HasKey(PublicKeyHash),
    LacksKeys,
}

impl OldSigner {
    /// Returns whether `other` leads to this local listener. The hosts can differ, because the
    /// local machine goes by several names.
    pub(super) async fn is_reached_at(&self, other: &Self) -> bool {
        if self == other {
            return true;
        }
        let (Self::Port(own), Self::Port(other)) = (self, other) else {
            return false;
        };
        if own.port_or_known_default() != other.port_or_known_default() {
            return false;
        }

        dns::look_up_url(other)
            .await
            .iter()
            .any(|address| address.ip().is_loopback() || network::is_own(address.ip()))
    }

    /// Returns whether this address means the same to us as to a baker, which may be in a container.
    pub(crate) fn is_shared_with(&self, baker: &Program) -> bool {
        match self {
            Self::Port(_) => !baker.has_own_network(),
            Self::Unix(_) => baker.container.is_none(),
        }
    }

    /// Finds out whether a baker on this machine would fail to connect to this signer.
    ///
    /// An unreachable signer is down, although [`Self::probe`] must assume that it is running.
    pub(crate) async fn is_down(&self) -> bool {
        match self {
            Self::Port(url) => {
                for address in dns::look_up_url(url).await {
                    if let Ok(Ok(_)) = timeout(CONNECT_TIMEOUT, TcpStream::connect(address)).await {
                        return false;
                    }
                }
                true
            }
            // Without root, we may not be allowed to use a socket that works for the baker.
            Self::Unix(path) => UnixStream::connect(path)
                .await
                .is_err_and(|error| error.kind() != ErrorKind::PermissionDenied),
        }
    }

    /// Finds out whether this signer has one of the keys. If that can't be determined, the error
    /// completes a sentence that starts with the address. `enrolled` are our own cluster's keys.
    pub(super) async fn probe(
        &self,
        keys: &[PublicKeyHash],
        enrolled: &[PublicKeyHash],
    ) -> Result<Probe, String> {
        let timed_out = |_elapsed| "is not responding".to_owned();
        let is_listening = timeout(PROBE_TIMEOUT, self.is_listening())
            .await
            .map_err(timed_out)??;
        if !is_listening {
            return Ok(Probe::Harmless);
        }

        for key in keys {
            let has_key = timeout(PROBE_TIMEOUT, self.has_key(*key))
                .await
                .map_err(timed_out)?
                .ok_or("did not report which keys it has")?;
            if !has_key {
                continue;
            }

            // Our own cluster serves the public keys of disabled keys too, and may have taken over
            // the old signer's port. We can't tell it from another Quorate cluster here.
            let is_own_cluster = enrolled.contains(key) && self.is_quorate().await;
            if !is_own_cluster {
                return Ok(Probe::HasKey(*key));
            }
        }

        if self.is_quorate().await {
            return Ok(Probe::Harmless);
        }
        Ok(Probe::LacksKeys)
    }

    /// Returns `false` only if the address is known to be closed. An unreachable host is an error,
    /// because a signer that we can't reach may still be serving its baker.
    async fn is_listening(&self) -> Result<bool, String> {
        let (connected, is_local) = match self {
            Self::Port(url) => {
                let addresses = dns::look_up_url(url).await;
                if addresses.is_empty() {
                    return Err("cannot be reached (its name does not resolve)".to_owned());
                }

                // Any error on loopback counts as a closed port, because without IPv6, connecting
                // to `[::1]` can fail in several ways.
                let is_local = addresses.iter().all(|address| address.ip().is_loopback());
                (TcpStream::connect(&*addresses).await.map(drop), is_local)
            }
            Self::Unix(path) => (UnixStream::connect(path).await.map(drop), false),
        };

        let closed = [ErrorKind::ConnectionRefused, ErrorKind::NotFound];
        match connected {
            Ok(()) => Ok(true),
            Err(error) if is_local || closed.contains(&error.kind()) => Ok(false),
            Err(error) => Err(format!("cannot be reached ({error})")),
        }
    }

    /// Returns whether the signer has this key, or `None` without a clear response.
    async fn has_key(&self, key: PublicKeyHash) -> Option<bool> {
        let url = match self {
            Self::Port(url) => url,
            Self::Unix(path) => {
                return ask_socket(UnixStream::connect(path).await.ok()?, key).await;
            }
        };

        // Try both protocols at once, because a signer may never reply to the wrong one.
        let addresses = dns::look_up_url(url).await;
        let socket = async { ask_socket(TcpStream::connect(&*addresses).await.ok()?, key).await };
        tokio::select! {
            Some((status, body)) = ask_http(url, key) => match status.as_u16() {
                200 => Some(body.contains("public_key")),
                // octez-signer answers 500 for an unknown key, and a proxy 502 or 503 for a stopped
                // signer.
                404 | 500..=503 => Some(false),
                _ => None,
            },
            Some(has_key) = socket => Some(has_key),
            else => None,
        }
    }

    /// Recognizes Quorate by its error for an unknown key, which any load balancer passes through.
    async fn is_quorate(&self) -> bool {
        let Self::Port(url) = self else { return false };
        let response = ask_http(url, NO_KEY).await;
        response.is_some_and(|(_, body)| body.contains(node::request::reply::UNKNOWN_KEY_MARKER))
    }
}

/// Asks for a public key over HTTP.
async fn ask_http(url: &Url, key: impl fmt::Display) -> Option<(StatusCode, String)> {
    // Accept any certificate, because the response is used only to refuse an enrollment.
    let http = http_client::https_builder()
        .danger_accept_invalid_certs(true)
        .resolve_to_addrs(url.host_str()?, &dns::look_up_url(url).await)
        .redirect(Policy::none())
        .timeout(PROBE_TIMEOUT)
        .build()
        .ok()?;

    let base = url.as_str().trim_end_matches('/');
    let response = http.get(format!("{base}/keys/{key}")).send().await.ok()?;

    let status = response.status();
    let body = Limited::new(reqwest::Body::from(response), RESPONSE_BYTES_MAX)
        .collect()
        .await
        .ok()?
        .to_bytes();
    Some((status, String::from_utf8_lossy(&body).into_owned()))
}

/// Asks for a public key in Octez's socket protocol.
async fn ask_socket(
    signer: impl AsyncRead + AsyncWrite + Unpin,
    key: PublicKeyHash,
) -> Option<bool> {
    match ask_public_key(signer, key).await {
        Err(UpstreamError::NoResponse(_)) => None,
        response => Some(response.is_ok()),
    }
}

#[cfg(test)]
mod tests {
    use std::net::TcpListener;
    use std::os::unix::net::UnixListener;

    use super::*;

    #[tokio::test]
    async fn a_signer_is_down_once_it_stops_listening_on_any_transport() {
        let dir = tempfile::tempdir().unwrap();
        let socket = dir.path().join("socket");
        let unix = UnixListener::bind(&socket).unwrap();
        let tcp = TcpListener::bind("127.0.0.3:0").unwrap();
        let address = tcp.local_addr().unwrap();

        let signers = [
            format!("http://user:secret@{address}/"),
            format!("tcp://{address}"),
            format!("unix:{}?pkh=tz1", socket.display()),
        ]
        .map(|uri| uri.parse::<OldSigner>().unwrap());
        assert_eq!(signers[0].to_string(), address.to_string());
        for signer in &signers {
            assert!(!signer.is_down().await, "{signer}");
        }

        drop((unix, tcp));
        for signer in &signers {
            assert!(signer.is_down().await, "{signer}");
        }
    }

    #[test]
    fn a_uri_without_an_address_is_no_signer() {
        for uri in [
            "ledger://a-b-c-d/ed25519/0h/0h".to_owned(),
            format!("remote:{NO_KEY}"),
            format!("remote://{NO_KEY}"),
        ] {
            assert!(uri.parse::<OldSigner>().is_err(), "{uri}");
        }
    }

    #[tokio::test]
    async fn remote_address_does_not_match_a_local_signer_on_the_same_port() {
        let local: OldSigner = "0.0.0.0:6732".parse().unwrap();
        for (text, expected) in [
            ("127.0.0.1:6732", true),
            ("localhost:6732", true),
            ("[::1]:6732", true),
            ("127.0.0.1:7732", false),
            ("203.0.113.9:6732", false),
        ] {
            let address = text.parse().unwrap();
            assert_eq!(local.is_reached_at(&address).await, expected, "{text}");
        }
    }
}
