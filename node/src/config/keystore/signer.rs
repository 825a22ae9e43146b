//! The settings of `backend = "signer"`, which uses an upstream signer on this machine.
//!
//! A baker that reached the upstream signer directly would bypass the cluster's watermarks. Its
//! address must therefore be local, and not one that an old wallet is likely to point to.

use std::collections::BTreeSet;
use std::fmt;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::path::PathBuf;
use std::str::FromStr;
use std::time::Duration;

use serde::{Deserialize, Serialize};
use tezos::PublicKeyHash;
use tezos::user_input::{is_hidden, trim};

use super::{KeystoreConfig, RawKeystore};
use crate::config::checker::Checker;

pub(super) const SETTINGS: [&str; 2] = ["address", "keys"];

/// A signer in front of a device or a KMS.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct DeviceConfig {
    /// Has passed [`SignerAddress::check_port`].
    pub address: SignerAddress,
    pub keys: BTreeSet<PublicKeyHash>,
    /// The timeout for one request.
    pub timeout: Duration,
}

/// The address of a signer on this machine, with its protocol.
#[derive(Clone, Debug, Deserialize, Eq, Ord, PartialEq, PartialOrd, Serialize)]
#[serde(into = "String", try_from = "String")]
pub enum SignerAddress {
    /// Octez's HTTP protocol.
    Http(SocketAddr),
    /// Octez's socket protocol over TCP.
    Tcp(SocketAddr),
    /// Octez's socket protocol over a Unix socket.
    Unix(PathBuf),
}

impl SignerAddress {
    /// The default ports of octez-signer (HTTP and socket), Signatory, tacoinfra's signer, TezBake
    /// and TezSign.
    pub const COMMON_SIGNER_PORTS: [u16; 5] = [6732, 7732, 5000, 20090, 20091];
    /// The port that the manual recommends for an upstream signer.
    pub const RECOMMENDED_PORT: u16 = 20190;
    /// The link-local address of a USB device that runs its own signer.
    pub const USB_LINK_ADDRESS: SocketAddr =
        SocketAddr::new(IpAddr::V4(Ipv4Addr::new(169, 254, 1, 1)), 7732);

    /// Returns its IP address and port, unless it is a Unix socket.
    pub const fn socket(&self) -> Option<SocketAddr> {
        match self {
            Self::Http(socket) | Self::Tcp(socket) => Some(*socket),
            Self::Unix(_) => None,
        }
    }

    /// Rejects the default ports of common signers, which a baker's wallet may still point to.
    pub fn check_port(&self) -> Result<(), String> {
        let Some(socket) = self.socket() else {
            return Ok(());
        };

        let port = socket.port();
        // A USB device's address is fixed, so a firewall rule has to keep bakers away instead.
        if socket != Self::USB_LINK_ADDRESS && Self::COMMON_SIGNER_PORTS.contains(&port) {
            return Err(format!(
                "{port} is a well-known signer port, so a baker could still connect to it and \
                 bypass Quorate; move the signer to port {}",
                Self::RECOMMENDED_PORT
            ));
        }
        Ok(())
    }
}

impl FromStr for SignerAddress {
    type Err = String;

    /// Errors don't quote the input, because a URL can contain a password.
    fn from_str(text: &str) -> Result<Self, String> {
        const INVALID: &str = "not a local signer address; use http://127.0.0.1:PORT, \
            tcp://127.0.0.1:PORT or unix:/PATH, with nothing after it";

        let (scheme, rest) = trim(text)
            .trim_end_matches('/')
            .split_once(':')
            .ok_or(INVALID)?;
        let scheme = scheme.to_lowercase();

        if scheme == "unix" {
            if !rest.starts_with('/') || rest.contains(|c| c == '?' || is_hidden(c)) {
                return Err(INVALID.to_owned());
            }
            return Ok(Self::Unix(PathBuf::from(rest).components().collect()));
        }

        let socket = parse_authority(rest).ok_or(INVALID)?;
        match scheme.as_str() {
            "http" if socket.ip().is_loopback() => Ok(Self::Http(socket)),
            "tcp" if socket.ip().is_loopback() || socket == Self::USB_LINK_ADDRESS => {
                Ok(Self::Tcp(socket))
            }
            "http" | "tcp" => Err(format!(
                "a baker could bypass Quorate by connecting to the signer at {} directly; run the \
                 signer on this machine and bind it to 127.0.0.1",
                socket.ip()
            )),
            _ => Err(INVALID.to_owned()),
        }
    }
}

/// Parses `//IP:PORT` or `//localhost:PORT`.
fn parse_authority(text: &str) -> Option<SocketAddr> {
    text.strip_prefix("//")?
        .replace("localhost:", "127.0.0.1:")
        .parse::<SocketAddr>()
        .ok()
        .filter(|socket| socket.port() != 0)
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
    table: RawKeystore,
    prefix: &str,
    timeout: Duration,
    checker: &mut Checker<'_>,
) -> Option<DeviceConfig> {
    let address = format!("{prefix}.address");
    let keys = format!("{prefix}.keys");
    checker.require(
        &address,
        &format!(
            "set address = \"http://127.0.0.1:{}\"",
            SignerAddress::RECOMMENDED_PORT
        ),
    );
    checker.require(
        &keys,
        "list the baking keys that the signer holds, as in keys = [\"tz...\"]",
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

/// Rejects a key that an earlier keystore lists at another address, because only the first signer
/// would ever be used.
pub(super) fn check_duplicate_keys(
    new: &DeviceConfig,
    earlier: &[KeystoreConfig],
    prefix: &str,
    checker: &mut Checker<'_>,
) {
    for other in earlier.iter().filter_map(KeystoreConfig::device) {
        if other.address == new.address {
            continue;
        }
        if let Some(key) = other.keys.intersection(&new.keys).next() {
            let text = format!(
                "this node already uses {} for {key}; attach the second device to another node",
                other.address
            );
            checker.error(&format!("{prefix}.keys"), text);
        }
    }
}
