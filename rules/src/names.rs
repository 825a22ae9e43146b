//! Addresses, names and versions. They come from other machines, and go into files and commands.
//!
//! **Invariant:** none of them can hold a space, a quote, a `$` or a hidden character.

use std::fmt;
use std::net::{IpAddr, SocketAddr};
use std::ops::Deref;
use std::str::FromStr;

use serde::{Deserialize, Deserializer, Serialize};
use tezos::typed::trim;

/// The usual port for other nodes.
pub const PEERS_PORT: u16 = 7101;

/// Defines a text that `$read` has accepted.
macro_rules! validated_string {
    ($(#[$doc:meta])* $name:ident, $read:expr, $error:literal) => {
        $(#[$doc])*
        #[derive(Clone, Debug, Deserialize, Eq, Ord, PartialEq, PartialOrd, Serialize)]
        #[serde(try_from = "String")]
        pub struct $name(String);

        impl FromStr for $name {
            type Err = &'static str;

            fn from_str(text: &str) -> Result<Self, Self::Err> {
                $read(text).map(Self).ok_or($error)
            }
        }

        impl TryFrom<String> for $name {
            type Error = &'static str;

            fn try_from(text: String) -> Result<Self, Self::Error> {
                text.parse()
            }
        }

        impl Deref for $name {
            type Target = str;

            fn deref(&self) -> &str {
                &self.0
            }
        }

        impl fmt::Display for $name {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                f.pad(self)
            }
        }
    };
}

validated_string! {
    /// `host:port`, with brackets around an IPv6 address.
    Address, address, "this is not HOST:PORT"
}

validated_string! {
    /// The name of a node. It starts with a letter and has no dot, so it is neither an id nor an address.
    NodeName,
    |text: &str| (is_word(text, "-", 32) && text.starts_with(char::is_alphabetic)).then(|| text.to_ascii_lowercase()),
    "this is no name; write a letter from a to z, then up to 31 such letters, digits and dashes"
}

validated_string! {
    /// A version of Quorate.
    Version, |text: &str| is_word(text, ".+-", 32).then(|| text.to_owned()), "this is no version"
}

fn is_word(text: &str, more: &str, length_max: usize) -> bool {
    (1..=length_max).contains(&text.len())
        && text
            .chars()
            .all(|c| c.is_ascii_alphanumeric() || more.contains(c))
}

fn address(text: &str) -> Option<String> {
    let (host, port) = text.rsplit_once(':')?;
    let is_name = is_word(host, "._-", 253) && !host.starts_with('-');
    let is_port = is_word(port, "", 5) && port.parse::<u16>().is_ok_and(|port| port > 0);
    (is_port && (is_name || text.parse::<SocketAddr>().is_ok())).then(|| text.to_owned())
}

impl Version {
    /// Returns the version of this program.
    pub fn own() -> Self {
        Self(env!("CARGO_PKG_VERSION").to_owned())
    }
}

impl From<SocketAddr> for Address {
    fn from(address: SocketAddr) -> Self {
        Self(address.to_string())
    }
}

/// An address at which nothing answers (RFC 6761).
impl Default for Address {
    fn default() -> Self {
        Self("invalid:1".to_owned())
    }
}

impl Address {
    /// Reads an address as people type and copy it: with a scheme, a user, a slash or the length of a prefix, and
    /// without brackets or the usual `port`.
    pub fn typed(text: &str, port: u16) -> Result<Self, &'static str> {
        let text = trim(text).trim_end_matches([',', ';']);
        let text = text.split_once("://").map_or(text, |(_scheme, rest)| rest);
        let (text, path) = text.split_once('/').unwrap_or((text, ""));
        let text = text.rsplit('@').next().unwrap_or(text);
        if !path.is_empty() && path.parse::<u8>().is_err() {
            return Err("this address has a path; leave out the slash and what follows it");
        }
        match text.trim_matches(['[', ']']).parse() {
            Ok(ip) => Ok(SocketAddr::new(ip, port).into()),
            Err(_other) => text.parse().or_else(|_no_port| format!("{text}:{port}").parse()),
        }
        .map_err(|_neither| "this is no address; write an IP address or a host name, as in 10.0.0.1 or [fd00::1]:7101")
    }

    /// Reads an address in the log or in a snapshot. Versions up to 0.6.0 stored any text, and their data must open.
    pub fn stored<'de, D: Deserializer<'de>>(from: D) -> Result<Self, D::Error> {
        match from.is_human_readable() {
            true => Self::deserialize(from),
            false => Ok(String::deserialize(from)?.parse().unwrap_or_default()),
        }
    }

    /// Returns the host, with its brackets.
    pub fn host(&self) -> &str {
        self.rsplit_once(':').unwrap_or_default().0
    }

    /// Returns the host without brackets.
    pub fn bare_host(&self) -> &str {
        self.host().trim_matches(['[', ']'])
    }

    /// Returns the host, if it is no name.
    pub fn ip(&self) -> Option<IpAddr> {
        self.bare_host().parse().ok()
    }

    /// Returns the port.
    pub fn port(&self) -> u16 {
        self.rsplit(':')
            .next()
            .and_then(|port| port.parse().ok())
            .unwrap_or_default()
    }

    /// Returns it as people type it: without the usual port.
    pub fn short(&self) -> &str {
        if self.port() == PEERS_PORT {
            self.bare_host()
        } else {
            self
        }
    }

    /// Returns whether it can be that of another machine. Each takes `0.0.0.0` and `[::]` for itself.
    pub fn is_specific(&self) -> bool {
        self.ip()
            .is_none_or(|ip| !ip.to_canonical().is_unspecified())
    }
}
