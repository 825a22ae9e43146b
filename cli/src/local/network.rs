//! Finds and classifies this machine's IP addresses.

use std::net::{IpAddr, SocketAddr, UdpSocket};

use nix::ifaddrs::{InterfaceAddress, getifaddrs};
use nix::net::if_::InterfaceFlags;

/// Returns whether an address belongs to this machine.
pub(crate) fn is_own(address: IpAddr) -> bool {
    UdpSocket::bind((address, 0)).is_ok()
}

/// Returns the address that this machine uses to reach another one. Nothing is sent.
pub(crate) fn address_towards(other: SocketAddr) -> Option<IpAddr> {
    let wildcard = if other.is_ipv4() {
        "0.0.0.0:0"
    } else {
        "[::]:0"
    };
    let socket = UdpSocket::bind(wildcard).ok()?;
    socket.connect(other).ok()?;
    Some(socket.local_addr().ok()?.ip())
}

/// Returns the private addresses at which other machines might reach this one.
pub(crate) fn private_addresses() -> Vec<IpAddr> {
    let Ok(interfaces) = getifaddrs() else {
        return Vec::new();
    };

    interfaces
        .filter(|interface| interface.flags.contains(InterfaceFlags::IFF_UP))
        .filter(|interface| !is_local_bridge(&interface.interface_name))
        .filter_map(|interface| ip_address(&interface))
        .filter(|ip| is_private(*ip) && !ip.is_loopback())
        .collect()
}

fn ip_address(interface: &InterfaceAddress) -> Option<IpAddr> {
    let address = interface.address?;
    if let Some(v4) = address.as_sockaddr_in() {
        return Some(v4.ip().into());
    }
    Some(address.as_sockaddr_in6()?.ip().into())
}

/// Returns whether an interface leads only to local containers or virtual machines.
fn is_local_bridge(name: &str) -> bool {
    let prefixes = [
        "docker", "virbr", "lxdbr", "lxcbr", "incusbr", "cni", "podman", "flannel", "cilium",
        "vboxnet", "vmnet",
    ];
    if prefixes.iter().any(|prefix| name.starts_with(prefix)) {
        return true;
    }

    // Docker names its other bridges after a network ID, whereas `br-lan` is a real network.
    name.strip_prefix("br-")
        .is_some_and(|id| id.len() == 12 && id.chars().all(|digit| digit.is_ascii_hexdigit()))
}

/// Returns whether an address can't be routed on the internet. That includes 100.64.0.0/10, which
/// Tailscale uses, and the benchmarking range 198.18.0.0/15.
pub(crate) fn is_private(address: IpAddr) -> bool {
    match address {
        _ if address.is_loopback() => true,
        IpAddr::V4(v4) => {
            v4.is_private()
                || v4.is_link_local()
                || v4.is_documentation()
                || matches!(v4.octets(), [100, 64..128, ..] | [198, 18..20, ..])
        }
        IpAddr::V6(v6) => v6.is_unique_local(),
    }
}

#[cfg(test)]
mod tests {
    #[test]
    fn only_container_and_vm_bridges_are_excluded() {
        assert!(
            ["docker0", "br-3f1a9c0b77de", "virbr0", "lxdbr0", "cni0"]
                .into_iter()
                .all(super::is_local_bridge)
        );
        assert!(
            !["eth0", "br0", "br-lan", "vmbr0", "wg0", "tailscale0"]
                .into_iter()
                .any(super::is_local_bridge)
        );
    }
}
