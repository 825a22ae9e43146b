//! The settings of another signer on this machine, `backend = "signer"`.

use std::collections::BTreeSet;
use std::fmt;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::path::PathBuf;
use std::str::FromStr;
use std::time::Duration;

use serde::{Deserialize, Serialize};
use tezos::PublicKeyHash;
use tezos::typed::{is_hidden, trim};

use super::{KeystoreConfig, Table};
use crate::config::checker::Checker;

pub(super) const SETTINGS: [&str; 2] = ["address", "keys"];

/// A signer in front of a device or a KMS.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct DeviceConfig {
    /// Where it listens. It has passed [`SignerAddress::check_port`].
    pub address: SignerAddress,
    /// The keys that this node asks it for.
    pub keys: BTreeSet<PublicKeyHash>,
    /// The time limit of one request.
    pub timeout: Duration,
}

/// The address of a signer on this machine, with its protocol.
#[derive(Clone, Debug, Deserialize, Eq, Ord, PartialEq, PartialOrd, Serialize)]
#[serde(into = "String", try_from = "String")]
pub enum SignerAddress {
    /// Octez's HTTP protocol.
    Http(SocketAddr),
    /// Its socket protocol, on a port.
    Tcp(SocketAddr),
    /// The same on a Unix socket.
    Unix(PathBuf),
}

impl SignerAddress {
    /// The default ports of octez-signer and Signatory, of octez-signer's socket, of tacoinfra's signer, and of TezBake
    /// and TezSign.
    pub const USUAL_PORTS: [u16; 5] = [6732, 7732, 5000, 20090, 20091];
    /// The port that the manual gives a signer behind Quorate.
    pub const PORT: u16 = 20190;
    /// A device that is its own signer has this address, at the other end of its USB cable.
    pub const CABLE: SocketAddr = SocketAddr::new(IpAddr::V4(Ipv4Addr::new(169, 254, 1, 1)), 7732);

    /// Returns its IP address and port, unless it is a Unix socket.
    pub const fn socket(&self) -> Option<SocketAddr> {
        match self {
            Self::Http(socket) | Self::Tcp(socket) => Some(*socket),
            Self::Unix(_) => None,
        }
    }

    /// Checks that the address in an old wallet does not lead to this signer.
    pub fn check_port(&self) -> Result<(), String> {
        let port = self
            .socket()
            .filter(|it| *it != Self::CABLE)
            .map(|it| it.port());
        port.filter(|port| Self::USUAL_PORTS.contains(port)).map_or(Ok(()), |port| {
            Err(format!(
                "{port} is a usual port of a signer, so a baker may still use it; move the signer to {}",
                Self::PORT
            ))
        })
    }
}

impl FromStr for SignerAddress {
    type Err = String;

    /// The errors do not repeat the text, because a URL may have a password.
    fn from_str(text: &str) -> Result<Self, String> {
        let problem = || {
            "this is no address of a signer on this machine; write http://127.0.0.1:PORT, tcp://127.0.0.1:PORT or \
             unix:/PATH, with nothing after it"
                .to_owned()
        };
        let (scheme, rest) = trim(text)
            .trim_end_matches('/')
            .split_once(':')
            .ok_or_else(problem)?;
        let socket = rest
            .strip_prefix("//")
            .and_then(|it| it.replace("localhost:", "127.0.0.1:").parse().ok());
        match (
            &*scheme.to_lowercase(),
            socket.filter(|it: &SocketAddr| it.port() != 0),
        ) {
            ("unix", _)
                if rest.starts_with('/') && !rest.contains(|c| c == '?' || is_hidden(c)) =>
            {
                Ok(Self::Unix(PathBuf::from(rest).components().collect()))
            }
            ("http", Some(socket)) if socket.ip().is_loopback() => Ok(Self::Http(socket)),
            ("tcp", Some(socket)) if socket.ip().is_loopback() || socket == Self::CABLE => {
                Ok(Self::Tcp(socket))
            }
            ("http" | "tcp", Some(socket)) => Err(format!(
                "a baker could ask a signer at {} directly; run it on this machine, and let it listen only on 127.0.0.1",
                socket.ip()
            )),
            _ => Err(problem()),
        }
    }
}

impl fmt::Display for SignerAddress {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Http(socket) => write!(f, "http://{socket}"),
            Self::Tcp(socket) => write!(f, "tcp://{socket}"),
            Self::Unix(path) => write!(f, "unix:{}", path.display()),
        }
    }
}

impl TryFrom<String> for SignerAddress {
    type Error = String;

    fn try_from(text: String) -> Result<Self, String> {
        text.parse()
    }
}

impl From<SignerAddress> for String {
    fn from(address: SignerAddress) -> Self {
        address.to_string()
    }
}

pub(super) fn check(
    table: Table,
    prefix: &str,
    timeout: Duration,
    checker: &mut Checker<'_>,
) -> Option<DeviceConfig> {
    let [address, keys] = SETTINGS.map(|setting| format!("{prefix}.{setting}"));
    checker.require(
        &address,
        &format!(
            "write address = \"http://127.0.0.1:{}\"",
            SignerAddress::PORT
        ),
    );
    checker.require(
        &keys,
        "write keys = [\"tz...\"], with each key that the signer has for your baker",
    );
    if table.keys.as_ref().is_some_and(BTreeSet::is_empty) {
        checker.error(
            &keys,
            "is empty; list the keys, or remove this [[keystore]]",
        );
    }
    if let Err(error) = table.address.as_ref()?.check_port() {
        checker.error(&address, error);
    }
    Some(DeviceConfig {
        address: table.address?,
        keys: table.keys?,
        timeout,
    })
}

/// Checks that no earlier keystore has a key at another address. That signer would never be asked.
pub(super) fn check_duplicate_keys(
    new: &DeviceConfig,
    earlier: &[KeystoreConfig],
    prefix: &str,
    checker: &mut Checker<'_>,
) {
    for other in earlier
        .iter()
        .filter_map(KeystoreConfig::device)
        .filter(|it| it.address != new.address)
    {
        if let Some(key) = other.keys.intersection(&new.keys).next() {
            let text = format!(
                "this node already asks {} for {key}; give a second device to another node",
                other.address
            );
            checker.error(&format!("{prefix}.keys"), text);
        }
    }
}
