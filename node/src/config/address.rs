//! Parses `host:port` settings and suggests corrections for common mistakes.

use std::net::{Ipv6Addr, SocketAddr};

use rules::names::Address;
use serde::de::Error as _;
use serde::{Deserialize, Deserializer};

use super::checker::Checker;

/// If `address` is an IPv6 address without brackets, returns it as `[host]:port`.
pub(super) fn with_brackets(address: &str, default_port: &str) -> Option<String> {
    if let Some((host, port)) = address.rsplit_once(':')
        && let Ok(host) = host.parse::<Ipv6Addr>()
        && let Ok(port) = port.parse::<u16>()
    {
        return Some(format!("[{host}]:{port}"));
    }

    let host: Ipv6Addr = address.parse().ok()?;
    Some(format!("[{host}]:{default_port}"))
}

/// Validates `peers.address`, which defaults to `listen`. On failure, records an error and returns
/// a placeholder.
pub(super) fn peers_address(
    address: Option<String>,
    listen: SocketAddr,
    checker: &mut Checker<'_>,
) -> Address {
    let is_set = address.is_some();
    let address = address.unwrap_or_else(|| listen.to_string());
    let problem = match address.parse::<Address>() {
        Ok(address) if address.is_specific() => return address,
        _ if !is_set => format!("is missing, and peers.listen ({listen}) has no host or port"),
        Ok(_) => format!("{address:?} is not an address that other nodes can connect to"),
        Err(_) => format!("{address:?} is not host:port"),
    };

    let suggestion = with_brackets(&address, "7101").unwrap_or_else(|| "HOST:7101".to_owned());
    let text =
        format!("{problem}; set address = \"{suggestion}\" to tell peers where to reach this node");
    checker.error("peers.address", text);
    Address::default()
}

/// Deserializes a listen address into a `SocketAddr` or an `Option<SocketAddr>`.
pub(super) fn listen<'de, T: From<SocketAddr>, D: Deserializer<'de>>(
    deserializer: D,
) -> Result<T, D::Error> {
    let text = String::deserialize(deserializer)?;
    let address: SocketAddr = text.parse().map_err(|_not_an_address| {
        let suggestion =
            with_brackets(&text, "PORT").unwrap_or_else(|| "127.0.0.1:6732".to_owned());
        D::Error::custom(format!(
            "{text:?} is not an IP address and port; use a value such as \"{suggestion}\""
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
                "not an address that other nodes can connect to; set address = \"HOST:7101\"",
            ),
            (
                peers("[::]:7101"),
                "not an address that other nodes can connect to; set address = \"HOST:7101\"",
            ),
            (peers("fd00::2:7102"), "set address = \"[fd00::2]:7102\""),
            (peers("fd00::2"), "set address = \"[fd00::2]:7101\""),
            (
                format!("{good}listen = \"::1:7101\"\n"),
                "use a value such as \"[::1]:7101\"",
            ),
            (
                format!("{good}[ops]\nlisten = \"::1\"\n"),
                "use a value such as \"[::1]:PORT\"",
            ),
            (
                format!("power = {{ ups = \"u@fd00::2\" }}\n{good}"),
                "use \"u@[fd00::2]:3493\"",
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
