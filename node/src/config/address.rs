//! Checks addresses that have a host and a port.

use std::net::{Ipv6Addr, SocketAddr};

use rules::names::Address;
use serde::de::Error as _;
use serde::{Deserialize, Deserializer};

use super::checker::Checker;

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
pub(super) fn peers_address(
    address: Option<String>,
    listen: SocketAddr,
    checker: &mut Checker<'_>,
) -> Address {
    let is_set = address.is_some();
    let address = address.unwrap_or_else(|| listen.to_string());
    let wrong = match address.parse::<Address>() {
        Ok(address) if address.is_specific() => return address,
        _ if !is_set => format!("is missing, and peers.listen ({listen}) has no host or port"),
        Ok(_) => format!("{address:?} is not the address of a machine"),
        Err(_) => format!("{address:?} is not host:port"),
    };
    let suggestion = with_brackets(&address, "7101").unwrap_or_else(|| "HOST:7101".to_owned());
    let text = format!(
        "{wrong}; write address = \"{suggestion}\", under which other nodes can reach this one"
    );
    checker.error("peers.address", text);
    Address::default()
}

/// Reads an address to listen on, for a setting that may be optional.
pub(super) fn listen<'de, T: From<SocketAddr>, D: Deserializer<'de>>(
    deserializer: D,
) -> Result<T, D::Error> {
    let text = String::deserialize(deserializer)?;
    let address: SocketAddr = text.parse().map_err(|_not_an_address| {
        let suggestion =
            with_brackets(&text, "PORT").unwrap_or_else(|| "127.0.0.1:6732".to_owned());
        D::Error::custom(format!(
            "{text:?} is not an address and a port; write one such as \"{suggestion}\""
        ))
    })?;
    Ok(address.into())
}

#[cfg(test)]
mod tests {
    use std::path::Path;

    use crate::config::Config;

    #[test]
    fn an_address_that_no_node_can_reach_is_explained() {
        let peers =
            |address: &str| format!("data_dir = \"/d\"\n[peers]\naddress = \"{address}\"\n");
        let good = peers("n1:7101");
        for (text, expected) in [
            (
                peers("0.0.0.0:7101"),
                "not the address of a machine; write address = \"HOST:7101\"",
            ),
            (
                peers("[::]:7101"),
                "not the address of a machine; write address = \"HOST:7101\"",
            ),
            (peers("fd00::2:7102"), "write address = \"[fd00::2]:7102\""),
            (peers("fd00::2"), "write address = \"[fd00::2]:7101\""),
            (
                format!("{good}listen = \"::1:7101\"\n"),
                "write one such as \"[::1]:7101\"",
            ),
            (
                format!("{good}[ops]\nlisten = \"::1\"\n"),
                "write one such as \"[::1]:PORT\"",
            ),
            (
                format!("power = {{ ups = \"u@fd00::2\" }}\n{good}"),
                "write \"u@[fd00::2]:3493\"",
            ),
        ] {
            let found = Config::parse(&text, Path::new("node.toml"))
                .unwrap_err()
                .to_string();
            assert!(found.contains(expected), "{text}: {found}");
        }
        let config = Config::parse(&peers("[fd00::2]:7101"), Path::new("node.toml")).unwrap();
        assert_eq!(&*config.peers_address, "[fd00::2]:7101");
    }
}
