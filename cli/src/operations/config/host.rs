//! Chooses the name and IP address of this machine's node.

use std::net::{IpAddr, TcpListener};

use node::config::OPS_PORT;
use node::exit::{Exit, ExitError};
use node::octez_node::OctezNode;
use rules::names::{Address, NodeName, PEERS_PORT};
use status::manual;
use status::phrasing::join_with_and;

use crate::Result;
use crate::local::dns::look_up_url;
use crate::local::network::{
    is_own, is_private, is_temporary, lasting_address_towards, private_addresses,
};
use crate::ui::prompt;

/// The default ports for peers, the signer API and the status page.
pub(crate) const PORTS: [u16; 3] = [PEERS_PORT, 6732, OPS_PORT];

/// Host names that installers assign by default, and that wouldn't tell the nodes apart.
const GENERIC_HOST_NAMES: [&str; 4] = ["debian", "localhost", "raspberrypi", "ubuntu"];

/// The address and name that the operator has chosen, if any.
pub(crate) struct HostOptions {
    pub(crate) address: Option<IpAddr>,
    pub(crate) name: Option<NodeName>,
}

impl HostOptions {
    pub(crate) fn preferred_name(&self) -> Option<NodeName> {
        self.name.clone().or_else(distinctive_host_name)
    }

    /// Returns the address if the choice is obvious: the one given, the only private one, or the
    /// one that routes to the octez-node.
    pub(crate) async fn detect_address(&self, octez_node: Option<&OctezNode>) -> Option<IpAddr> {
        if self.address.is_some() {
            return self.address;
        }

        let candidates = private_addresses();
        if let [only] = candidates.as_slice() {
            return Some(*only);
        }

        let url = reqwest::Url::parse(&octez_node?.name()).ok()?;
        let mut destinations = look_up_url(&url).await;
        destinations.retain(|destination| is_private(destination.ip()));
        lasting_address_towards(destinations).filter(|address| candidates.contains(address))
    }

    /// Detects the address, or asks for it.
    pub(crate) async fn choose_address(&self, octez_node: Option<&OctezNode>) -> Result<IpAddr> {
        if let Some(address) = self.detect_address(octez_node).await {
            return Ok(address);
        }

        let candidates = private_addresses();
        if candidates.is_empty() {
            return Err(needs_private_address());
        }

        let question = format!(
            "This machine has the addresses {}. Which one can the other nodes reach?\nAddress",
            join_with_and(candidates)
        );
        prompt::ask(&question, None, "--address IP", async |text| {
            parse_local_address(text)
        })
        .await
    }
}

fn distinctive_host_name() -> Option<NodeName> {
    let system = rustix::system::uname();
    let full_name = system.nodename().to_string_lossy();
    let name: NodeName = full_name.split('.').next()?.parse().ok()?;
    if GENERIC_HOST_NAMES.contains(&&*name) {
        return None;
    }
    Some(name)
}

/// Parses an IP address, which must belong to this machine.
pub(crate) fn parse_local_address(text: &str) -> Result<IpAddr> {
    let address = Address::parse_user_input(text, PEERS_PORT).map_err(ExitError::failed)?;
    if !PORTS.contains(&address.port()) {
        return Err(ExitError::failed(format!(
            "leave out the port; to use custom ports, see {}",
            manual::page("manual-install")
        )));
    }

    match address.ip() {
        Some(ip) if is_own(ip) && address.is_specific() => Ok(ip),
        Some(_) | None => Err(ExitError::failed(
            "not an IP address of this machine; `hostname -I` lists them",
        )),
    }
}

fn needs_private_address() -> ExitError {
    ExitError::new(
        Exit::Config,
        format!(
            "this node needs a private address. On a public one, anyone could request \
             signatures.\n\
             Connect your nodes and the baker host through a private network such as WireGuard, \
             and use its addresses. To use HTTPS instead, see {}.",
            manual::page("manual-install")
        ),
    )
}

/// Checks that an address is safe for a node, and will last.
pub(super) fn check_is_suitable(address: IpAddr) -> Result<()> {
    if !is_private(address) {
        return Err(needs_private_address());
    }
    if is_temporary(address) {
        return Err(ExitError::failed(format!(
            "{address} is a temporary IPv6 address, which this machine loses at its next reboot. \
             Nothing was changed.\n\
             Choose one that `ip address` doesn't mark as temporary."
        )));
    }
    Ok(())
}

/// Checks that a new node can safely listen on this address.
pub(crate) fn check_address(address: IpAddr) -> Result<()> {
    check_is_suitable(address)?;

    for port in PORTS {
        if TcpListener::bind((address, port)).is_err() {
            return Err(ExitError::failed(format!(
                "port {port} is already in use on {address}. Nothing was changed.\n\
                 Find the program with `ss -ltp`, then stop it or make it listen only on 127.0.0.1."
            )));
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::local::network::address_towards;

    #[test]
    #[ignore = "needs network namespaces"]
    fn a_temporary_address_is_refused_even_if_the_operator_names_it() {
        test_kit::in_private_network(|| {
            test_kit::add_lan_with_temporary_address();
            let temporary = address_towards("[fd00::10]:8732".parse().unwrap()).unwrap();

            let error = check_is_suitable(temporary).unwrap_err();
            assert!(error.to_string().contains("temporary"), "{error}");
            assert_eq!(check_is_suitable("fd00::1".parse().unwrap()), Ok(()));
        });
    }

    #[test]
    fn plain_http_is_never_opened_to_the_internet() {
        for address in [
            "8.8.8.8",
            "172.32.0.1",
            "100.128.0.1",
            "2a01:4f8::1",
            "0.0.0.0",
            "::",
        ] {
            assert_eq!(
                check_address(address.parse().unwrap()),
                Err(needs_private_address())
            );
        }

        for address in ["10.0.0.1", "192.168.1.2", "100.101.1.1", "fd00::1"] {
            assert!(is_private(address.parse().unwrap()));
        }
    }
}
