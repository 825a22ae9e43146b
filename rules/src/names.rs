//! Validated addresses, node names and version strings.
//!
//! These values arrive from other machines and end up in configuration files and shell commands, so
//! they are restricted to harmless characters when they are parsed.
//!
//! **Invariant:** none of these types can contain a space, a quote, a `$` or an invisible
//! character.

use std::fmt;
use std::net::{IpAddr, SocketAddr};
use std::ops::Deref;
use std::str::FromStr;

use serde::{Deserialize, Deserializer, Serialize};
use tezos::user_input::trim;

/// The default port for peer connections.
pub const PEERS_PORT: u16 = 7101;

/// Defines a string newtype that is validated by `$parse`, whether it's parsed or deserialized.
macro_rules! validated_string {
    ($(#[$doc:meta])* $name:ident, $parse:expr, $error:literal) => {
        $(#[$doc])*
        #[derive(Clone, Debug, Deserialize, Eq, Ord, PartialEq, PartialOrd, Serialize)]
        #[serde(try_from = "String")]
        pub struct $name(String);

        impl FromStr for $name {
            type Err = &'static str;

            fn from_str(text: &str) -> Result<Self, Self::Err> {
                $parse(text).map(Self).ok_or($error)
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
    Address, parse_address, "invalid address; expected HOST:PORT"
}

validated_string! {
    /// A node's lowercase name. It starts with a letter and contains no dots, so it can't be
    /// mistaken for a node ID or an IP address.
    NodeName,
    parse_node_name,
    "invalid node name; use up to 32 ASCII letters, digits and dashes, starting with a letter"
}

validated_string! {
    /// A Quorate version, such as `1.2.3`.
    Version, parse_version, "invalid version number"
}

fn parse_address(text: &str) -> Option<String> {
    let (host, port) = text.rsplit_once(':')?;

    // `parse` alone would accept a leading `+`.
    let is_valid_port = is_token(port, "", 5) && port.parse::<u16>().is_ok_and(|port| port > 0);
    if !is_valid_port {
        return None;
    }

    // A leading dash would look like an option on a command line.
    let is_host_name = is_token(host, "._-", 253) && !host.starts_with('-');
    if !is_host_name && text.parse::<SocketAddr>().is_err() {
        return None;
    }
    Some(text.to_owned())
}

fn parse_node_name(text: &str) -> Option<String> {
    if !is_token(text, "-", 32) || !text.starts_with(char::is_alphabetic) {
        return None;
    }
    Some(text.to_ascii_lowercase())
}

fn parse_version(text: &str) -> Option<String> {
    if !is_token(text, ".+-", 32) {
        return None;
    }
    Some(text.to_owned())
}

/// Returns whether `text` consists of 1 to `length_max` ASCII letters, digits and `punctuation`.
fn is_token(text: &str, punctuation: &str, length_max: usize) -> bool {
    (1..=length_max).contains(&text.len())
        && text
            .chars()
            .all(|c| c.is_ascii_alphanumeric() || punctuation.contains(c))
}

impl Version {
    /// Returns the version of this program.
    pub fn current() -> Self {
        Self(env!("CARGO_PKG_VERSION").to_owned())
    }

    /// Returns the oldest version that can run beside this one.
    pub fn oldest_supported() -> Self {
        Self("0.13.0".to_owned())
    }

    /// Returns whether a program of this version can run beside ours. One that we can't compare
    /// can't.
    pub fn is_supported(&self) -> bool {
        self.numbers() >= Self::oldest_supported().numbers()
    }

    /// Returns the dotted numbers. Unlike the text, they put 1.9.0 before 1.10.0.
    pub fn numbers(&self) -> Option<Vec<u64>> {
        self.split('.').map(|part| part.parse().ok()).collect()
    }
}

impl From<SocketAddr> for Address {
    fn from(address: SocketAddr) -> Self {
        Self(address.to_string())
    }
}

/// A placeholder that never resolves (RFC 6761).
impl Default for Address {
    fn default() -> Self {
        Self("invalid:1".to_owned())
    }
}

impl Address {
    /// Parses an address that a user typed or pasted.
    ///
    /// The port and the brackets around an IPv6 address are optional. A URL scheme, a `user@`
    /// prefix, a trailing slash and a CIDR prefix length are ignored.
    pub fn parse_user_input(text: &str, default_port: u16) -> Result<Self, &'static str> {
        let mut text = trim(text).trim_end_matches([',', ';']);
        if let Some((_scheme, rest)) = text.split_once("://") {
            text = rest;
        }
        if let Some((authority, path)) = text.split_once('/') {
            let is_prefix_length = path.parse::<u8>().is_ok();
            if !path.is_empty() && !is_prefix_length {
                return Err("this address has a path; remove the slash and everything after it");
            }
            text = authority;
        }
        if let Some((_user, rest)) = text.rsplit_once('@') {
            text = rest;
        }

        if let Ok(ip) = text.trim_matches(['[', ']']).parse() {
            return Ok(SocketAddr::new(ip, default_port).into());
        }
        if let Ok(address) = text.parse() {
            return Ok(address);
        }
        format!("{text}:{default_port}")
            .parse()
            .map_err(|_invalid| {
                "invalid address; use a host name or an IP address, such as 10.0.0.1 or \
             [fd00::1]:7101"
            })
    }

    /// Deserializes an address from the log or a snapshot.
    ///
    /// Versions up to 0.6.0 stored addresses without validating them. To keep their data readable,
    /// an invalid address in a binary format becomes the [placeholder](Self::default).
    pub fn stored<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        if deserializer.is_human_readable() {
            return Self::deserialize(deserializer);
        }

        let text = String::deserialize(deserializer)?;
        Ok(text.parse().unwrap_or_default())
    }

    /// Returns the host, including the brackets around an IPv6 address.
    pub fn host(&self) -> &str {
        self.rsplit_once(':').unwrap_or_default().0
    }

    /// Returns the host without brackets.
    pub fn bare_host(&self) -> &str {
        self.host().trim_matches(['[', ']'])
    }

    /// Returns the IP address, or `None` if the host is a DNS name.
    pub fn ip(&self) -> Option<IpAddr> {
        self.bare_host().parse().ok()
    }

    /// Returns the TCP port.
    pub fn port(&self) -> u16 {
        self.rsplit(':')
            .next()
            .and_then(|port| port.parse().ok())
            .unwrap_or_default()
    }

    /// Returns the address for display, omitting the port if it's [`PEERS_PORT`].
    pub fn without_default_port(&self) -> &str {
        if self.port() == PEERS_PORT {
            self.bare_host()
        } else {
            self
        }
    }

    /// Returns whether the address identifies a host, unlike the wildcards `0.0.0.0` and `[::]`.
    pub fn is_specific(&self) -> bool {
        self.ip()
            .is_none_or(|ip| !ip.to_canonical().is_unspecified())
    }
}
