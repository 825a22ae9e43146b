//! The `[signer]` table, which configures the HTTP API for bakers.

use std::net::{Ipv4Addr, SocketAddr};
use std::path::PathBuf;
use std::time::Duration;

use serde::de::Error as _;
use serde::{Deserialize, Deserializer, Serialize};
use tezos::PublicKey;

use super::checker::{Checker, number};
use super::{address, times};

/// The HTTP API for bakers.
#[derive(Clone, Debug, Deserialize, Eq, PartialEq)]
#[serde(default, deny_unknown_fields)]
pub struct SignerApi {
    /// The address to listen on. Default `127.0.0.1:6732`.
    #[serde(deserialize_with = "address::listen")]
    pub listen: SocketAddr,
    /// The prefix of every path: empty, or `/a/b`.
    #[serde(deserialize_with = "base_path")]
    pub base_path: String,
    /// The certificate for HTTPS; `None` for plain HTTP.
    pub tls: Option<TlsFiles>,
    /// Who may use plain HTTP.
    pub allow_plain_http: PlainHttp,
    /// Whether to serve `GET /known_keys`. Default false, as in octez-signer.
    pub allow_list_known_keys: bool,
    /// Whether to serve `GET /bls_prove_possession/<pkh>`. Default false.
    pub allow_to_prove_possession: bool,
    /// The authorized keys that can request partial signatures for threshold keys. Default: none.
    pub bakers: Vec<PublicKey>,
    pub limits: Limits,
}

/// The PEM files of an HTTPS listener.
#[derive(Clone, Debug, Deserialize, Eq, PartialEq)]
#[serde(deny_unknown_fields)]
pub struct TlsFiles {
    /// The certificate chain, starting with the certificate of this node.
    pub certificate: PathBuf,
    /// The private key, with mode 0600.
    pub key: PathBuf,
}

/// Who may use plain HTTP. Programs on this machine always may.
#[derive(Clone, Copy, Debug, Deserialize, Eq, PartialEq, Serialize)]
#[serde(rename_all = "kebab-case")]
pub enum PlainHttp {
    /// Only programs on this machine. The default.
    Loopback,
    /// Other machines too, but only for keys that have authorized keys.
    AuthorizedKeysOnly,
    /// Everybody who can reach the port.
    Anyone,
}

/// Limits on the resources that clients can use.
#[derive(Clone, Debug, Deserialize, Eq, PartialEq, Serialize)]
#[serde(default, deny_unknown_fields)]
pub struct Limits {
    /// The maximum size of a request body. Default 128 KiB, which is the size of the largest
    /// signed operation in hexadecimal.
    #[serde(deserialize_with = "number::<1_024, 16_777_216, _, _>")]
    pub body_bytes_max: usize,
    /// The maximum size of a request's headers, which can't be less than hyper's read buffer.
    /// Default 16 KiB.
    #[serde(deserialize_with = "number::<8_192, 1_048_576, _, _>")]
    pub header_bytes_max: usize,
    /// How long a client can take to send the headers. Default 5 s.
    #[serde(rename = "header_ms", deserialize_with = "milliseconds")]
    #[serde(serialize_with = "times::milliseconds::serialize")]
    pub header_time: Duration,
    /// How long a client can take to send the body. Default 5 s.
    #[serde(rename = "body_ms", deserialize_with = "milliseconds")]
    #[serde(serialize_with = "times::milliseconds::serialize")]
    pub body_time: Duration,
    /// The maximum number of connections, of which one address can use 75%. Default 256.
    #[serde(deserialize_with = "number::<1, 65_536, _, _>")]
    pub connections_max: usize,
    /// The maximum number of signing requests in progress. Default 256.
    #[serde(deserialize_with = "number::<1, 65_536, _, _>")]
    pub in_flight_max: usize,
    /// The maximum number of signing requests in progress for one key. Default 64.
    #[serde(deserialize_with = "number::<1, 65_536, _, _>")]
    pub in_flight_per_key_max: usize,
}

impl Default for Limits {
    fn default() -> Self {
        Self {
            body_bytes_max: 131_072,
            header_bytes_max: 16_384,
            header_time: Duration::from_millis(5_000),
            body_time: Duration::from_millis(5_000),
            connections_max: 256,
            in_flight_max: 256,
            in_flight_per_key_max: 64,
        }
    }
}

impl Default for SignerApi {
    fn default() -> Self {
        Self {
            // The default port of octez-signer.
            listen: SocketAddr::from((Ipv4Addr::LOCALHOST, 6732)),
            base_path: String::new(),
            tls: None,
            allow_plain_http: PlainHttp::Loopback,
            allow_list_known_keys: false,
            allow_to_prove_possession: false,
            bakers: Vec::new(),
            limits: Limits::default(),
        }
    }
}

impl SignerApi {
    /// Requires an explicit opt-in before plain HTTP is exposed to other machines.
    pub(super) fn check_plain_http(&self, checker: &mut Checker<'_>) {
        let listen = self.listen;
        let loopback_only = self.allow_plain_http == PlainHttp::Loopback;
        if loopback_only && !checker.is_set("signer.tls") && !listen.ip().is_loopback() {
            let text = format!(
                "plain HTTP on {listen} is open to other machines; add [signer.tls], listen on \
                 127.0.0.1, or allow this with allow_plain_http"
            );
            checker.error("signer.listen", text);
        }
    }
}

/// Normalizes the prefix to have a leading slash and no trailing one.
pub(super) fn base_path<'de, D: Deserializer<'de>>(deserializer: D) -> Result<String, D::Error> {
    let text = String::deserialize(deserializer)?;
    match text.trim_matches('/') {
        "" => Ok(String::new()),
        path if path.split('/').all(is_plain_segment) => Ok(format!("/{path}")),
        other => Err(D::Error::custom(format!(
            "{other:?} is not a plain URL path; use segments of letters, digits, '-', '_', '.' and \
             '~', as in \"/signer/a\""
        ))),
    }
}

fn is_plain_segment(segment: &str) -> bool {
    !matches!(segment, "" | "." | "..")
        && segment
            .chars()
            .all(|c| c.is_ascii_alphanumeric() || matches!(c, '-' | '_' | '.' | '~'))
}

fn milliseconds<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Duration, D::Error> {
    number::<1, 600_000, _, _>(deserializer).map(Duration::from_millis)
}
