//! Checks addresses that have a host and a port.

use std::net::{Ipv6Addr, SocketAddr};

use serde::de::Error as _;
use serde::{Deserialize, Deserializer};

use super::checker::Checker;

/// Returns whether a text is `host:port`, and other machines may find that host. An IPv6 address needs
/// brackets.
pub fn is_host_and_port(address: &str) -> bool {
    let plain = |c: char| c.is_ascii_alphanumeric() || matches!(c, '.' | '-' | '_');
    address.rsplit_once(':').is_some_and(|(host, port)| {
        let bare = host.strip_prefix('[').and_then(|host| host.strip_suffix(']'));
        let is_host = match bare {
            Some(ip) => ip.parse::<Ipv6Addr>().is_ok(),
            None => !host.is_empty() && host.chars().all(plain),
        };
        is_host && port.parse::<u16>().is_ok_and(|port| port > 0) && !is_unspecified(address)
    })
}

/// Returns whether an address is `0.0.0.0` or `[::]`, which every machine takes for itself.
fn is_unspecified(address: &str) -> bool {
    let address = address.parse::<SocketAddr>();
    address.is_ok_and(|address| address.ip().to_canonical().is_unspecified())
}

/// Returns an IPv6 address with the brackets that it lacks, and with a port.
pub(super) fn with_brackets(address: &str, port: &str) -> Option<String> {
    let with_port = address.rsplit_once(':').and_then(|(host, port)| {
        let host: Ipv6Addr = host.parse().ok()?;
        Some((host, port.parse::<u16>().ok()?.to_string()))
    });
    let (host, port) = match with_port {
        Some(found) => found,
        None => (address.parse().ok()?, port.to_owned()),
    };
    Some(format!("[{host}]:{port}"))
}

/// Returns the address that other nodes connect to. Default: `listen`, if that has a host and a port.
pub(super) fn peers_address(address: Option<String>, listen: SocketAddr, checker: &mut Checker<'_>) -> String {
    let is_set = address.is_some();
    let address = address.unwrap_or_else(|| listen.to_string());
    if is_host_and_port(&address) {
        return address;
    }
    let wrong = match is_set {
        false => format!("is missing, and peers.listen ({listen}) has no host or port"),
        true if is_unspecified(&address) => format!("{address:?} is not the address of a machine"),
        true => format!("{address:?} is not host:port"),
    };
    let right = with_brackets(&address, "7101").unwrap_or_else(|| "HOST:7101".to_owned());
    let text = format!("{wrong}; write address = \"{right}\", under which other nodes can reach this one");
    checker.error("peers.address", text);
    address
}

/// Reads an address to listen on, for a setting that may be optional.
pub(super) fn listen<'de, T: From<SocketAddr>, D: Deserializer<'de>>(from: D) -> Result<T, D::Error> {
    let text = String::deserialize(from)?;
    let address: SocketAddr = text.parse().map_err(|_not_an_address| {
        let right = with_brackets(&text, "PORT").unwrap_or_else(|| "127.0.0.1:6732".to_owned());
        D::Error::custom(format!("{text:?} is not an address and a port; write one such as \"{right}\""))
    })?;
    Ok(address.into())
}

#[cfg(test)]
mod tests {
    use std::path::Path;

    use crate::config::Config;

    #[test]
    fn an_address_that_no_node_can_reach_is_explained() {
        let peers = |address: &str| format!("data_dir = \"/d\"\n[peers]\naddress = \"{address}\"\n");
        let good = peers("n1:7101");
        for (text, expected) in [
            (peers("0.0.0.0:7101"), "not the address of a machine; write address = \"HOST:7101\""),
            (peers("[::]:7101"), "not the address of a machine; write address = \"HOST:7101\""),
            (peers("fd00::2:7102"), "write address = \"[fd00::2]:7102\""),
            (peers("fd00::2"), "write address = \"[fd00::2]:7101\""),
            (format!("{good}listen = \"::1:7101\"\n"), "write one such as \"[::1]:7101\""),
            (format!("{good}[ops]\nlisten = \"::1\"\n"), "write one such as \"[::1]:PORT\""),
            (format!("power = {{ ups = \"u@fd00::2\" }}\n{good}"), "write \"u@[fd00::2]:3493\""),
        ] {
            let found = Config::parse(&text, Path::new("node.toml")).unwrap_err().to_string();
            assert!(found.contains(expected), "{text}: {found}");
        }
        let config = Config::parse(&peers("[fd00::2]:7101"), Path::new("node.toml")).unwrap();
        assert_eq!(config.peers_address, "[fd00::2]:7101");
    }
}
