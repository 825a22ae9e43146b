//! Finds the name and the address of this machine.

use std::net::{IpAddr, TcpListener};

use node::config::OPS_PORT;
use node::exit::{Exit, ExitError};
use node::octez_node::OctezNode;
use rules::names::{Address, NodeName, PEERS_PORT};

use crate::Result;
use crate::local::network::{address_towards, is_own, is_private, private_addresses};
use crate::ui::prompt;

/// The ports for other nodes, for the baker and for the browser.
pub(crate) const PORTS: [u16; 3] = [PEERS_PORT, 6732, OPS_PORT];

/// The address and name that the operator has chosen, if any.
pub(crate) struct HostOptions {
    pub(crate) address: Option<IpAddr>,
    pub(crate) name: Option<NodeName>,
}

impl HostOptions {
    /// Returns the name that this machine would like to have.
    pub(crate) fn wish(&self) -> Option<NodeName> {
        let system = rustix::system::uname();
        let host = system.nodename().to_string_lossy();
        let host: Option<NodeName> = host.split('.').next().unwrap_or_default().parse().ok();
        let says_nothing = ["debian", "localhost", "raspberrypi", "ubuntu"];
        self.name
            .clone()
            .or_else(|| host.filter(|host| !says_nothing.contains(&&**host)))
    }

    /// Returns the address, if there is no doubt: the only private one, or the one on the way to the octez-node.
    pub(crate) fn found(&self, octez_node: Option<&OctezNode>) -> Option<IpAddr> {
        let all = private_addresses();
        let on_the_way = || {
            let url = reqwest::Url::parse(&octez_node?.name()).ok()?;
            let to = url
                .socket_addrs(|| None)
                .ok()?
                .into_iter()
                .find(|to| is_private(to.ip()))?;
            address_towards(to).filter(|address| all.contains(address))
        };
        self.address
            .or_else(|| all.first().copied().filter(|_| all.len() == 1))
            .or_else(on_the_way)
    }

    pub(crate) async fn address(&self, octez_node: Option<&OctezNode>) -> Result<IpAddr> {
        match (self.found(octez_node), private_addresses()) {
            (Some(address), _) => Ok(address),
            (None, all) if all.is_empty() => Err(public()),
            (None, all) => {
                let question = format!(
                    "This machine has {}. Which one can the others reach?\nAddress",
                    status::words::and(all)
                );
                prompt::ask(&question, None, "--address IP", async |text| {
                    own_address(text)
                })
                .await
            }
        }
    }
}

pub(crate) fn own_address(text: &str) -> Result<IpAddr> {
    let address = Address::typed(text, PEERS_PORT).map_err(ExitError::failed)?;
    if !PORTS.contains(&address.port()) {
        return Err(ExitError::failed(
            "leave out the port; other ports than the usual ones need by-hand.md",
        ));
    }
    let own = address
        .ip()
        .filter(|ip| is_own(*ip) && address.is_specific());
    own.ok_or_else(|| {
        ExitError::failed("this is no IP address of this machine; `hostname -I` lists them")
    })
}

pub(crate) fn public() -> ExitError {
    let what = "on a public address, everybody could ask this node for signatures.\n\
        Connect your machines and your baker in a private network, such as WireGuard,\n\
        and use its addresses. For HTTPS instead, see /usr/share/doc/quorate/by-hand.md.";
    ExitError::new(Exit::Config, what)
}

/// Checks that a new node may listen on this address.
pub(crate) fn check_address(address: IpAddr) -> Result<()> {
    if !is_private(address) {
        return Err(public());
    }
    let mut ports = PORTS.into_iter();
    ports.find(|port| TcpListener::bind((address, *port)).is_err()).map_or(Ok(()), |port| {
        Err(ExitError::failed(format!(
            "another program uses port {port} of {address}; `ss -ltp` shows which.\nStop it, or let it listen only on 127.0.0.1. Nothing was changed."
        )))
    })
}

#[cfg(test)]
mod tests {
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
                super::check_address(address.parse().unwrap()),
                Err(super::public())
            );
        }
        for address in ["10.0.0.1", "192.168.1.2", "100.101.1.1", "fd00::1"] {
            assert!(super::is_private(address.parse().unwrap()));
        }
    }
}
