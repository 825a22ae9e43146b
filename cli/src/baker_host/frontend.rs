//! The addresses at which [wallets](crate::local::wallets::Wallet) reach a load balancer.
//!
//! Each of a wallet's aliases can name a remote signer as `http://HOST:PORT/KEY`. The *binds* are
//! the addresses on which HAProxy listens.

use std::net::{IpAddr, Ipv4Addr, SocketAddr};

use tezos::PublicKeyHash;

use crate::local::dns::look_up_blocking;
use crate::local::network::{is_own, private_addresses};
use crate::local::signer_url::SignerUrl;
use crate::local::wallets::Alias;

/// The default address, which is also octez-signer's.
pub(crate) const DEFAULT_ADDRESS: SocketAddr =
    SocketAddr::new(IpAddr::V4(Ipv4Addr::LOCALHOST), 6732);

/// What Podman and Docker call the host. These names resolve only inside a container.
const HOST_NAMES: [&str; 2] = ["host.containers.internal", "host.docker.internal"];

/// Where a connection's load balancer listens.
pub(crate) struct Frontend {
    /// The URL for programs on this host.
    pub(crate) url: String,
    binds: Vec<SocketAddr>,
}

impl Frontend {
    /// Describes a load balancer that we know only by its URL.
    pub(crate) fn at(url: &str) -> Self {
        Self {
            url: url.to_owned(),
            binds: Vec::new(),
        }
    }

    pub(super) fn bound_to(primary: SocketAddr, binds: Vec<SocketAddr>) -> Self {
        let ip = if primary.ip().is_unspecified() {
            DEFAULT_ADDRESS.ip()
        } else {
            primary.ip()
        };
        Self {
            url: format!("http://{}", SocketAddr::new(ip, primary.port())),
            binds,
        }
    }

    /// Lets `--listen` choose the external URL among the addresses that a wildcard covers.
    pub(crate) fn preferring(mut self, address: Option<SocketAddr>) -> Self {
        if let Some(address) = address {
            self.binds.insert(0, address);
        }
        self
    }

    /// Returns whether a container with its own network can't reach the load balancer with this
    /// wallet entry.
    pub(crate) fn is_host_only(&self, alias: &Alias) -> bool {
        self.binds.iter().all(|bind| bind.ip().is_loopback())
            || alias.signer_url().is_some_and(SignerUrl::is_loopback)
    }

    /// Returns a URL that also works in a container with its own network.
    pub(crate) fn external_url(&self) -> Option<String> {
        let mut address = *self.binds.iter().find(|bind| !bind.ip().is_loopback())?;
        if address.ip().is_unspecified() {
            address.set_ip(private_addresses().into_iter().find(IpAddr::is_ipv4)?);
        }
        Some(format!("http://{address}"))
    }

    /// Returns whether a wallet entry requests its own key from this load balancer.
    pub(crate) fn serves(&self, alias: &Alias) -> bool {
        self.key_requested_by(alias) == Some(alias.key)
    }

    pub(crate) fn key_requested_by(&self, alias: &Alias) -> Option<PublicKeyHash> {
        alias.signer_url().filter(|url| self.is_at(url))?.key
    }

    /// Like [`Self::is_at`], for the URI of any kind of signer.
    pub(crate) fn is_at_uri(&self, uri: &str) -> bool {
        uri.parse().is_ok_and(|url| self.is_at(&url))
    }

    /// Returns whether a URL leads to this load balancer. If it has the right port and an unfamiliar
    /// host name, this waits for a lookup.
    pub(crate) fn is_at(&self, url: &SignerUrl) -> bool {
        if url.canonical_base() == self.url {
            return true;
        }

        let port = url.base.port_or_known_default();
        if !url.is_plain() || !self.binds.iter().any(|bind| Some(bind.port()) == port) {
            return false;
        }
        url.base
            .domain()
            .is_some_and(|name| HOST_NAMES.contains(&name))
            || look_up_blocking(&url.base)
                .into_iter()
                .any(|target| self.accepts(target))
    }

    pub(crate) fn accepts(&self, target: SocketAddr) -> bool {
        if self.binds.contains(&target) {
            return true;
        }

        let has_wildcard_bind = self
            .binds
            .iter()
            .any(|bind| bind.ip().is_unspecified() && bind.port() == target.port());
        has_wildcard_bind && is_own(target.ip())
    }
}
