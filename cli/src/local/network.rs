//! Finds and classifies IP addresses, above all this machine's own.

use std::fs;
use std::net::{IpAddr, Ipv6Addr, SocketAddr, UdpSocket};

use nix::ifaddrs::{InterfaceAddress, getifaddrs};
use nix::net::if_::InterfaceFlags;

/// `IFA_F_TEMPORARY`, among the flags in `/proc/net/if_inet6`.
const TEMPORARY_FLAG: u32 = 0x01;

/// Returns whether an address is known to belong to this machine.
pub(crate) fn is_own(address: IpAddr) -> bool {
    matches!(node::own_address::is_own(address), Ok(true))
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

/// Returns the address that a node on this machine should have, if it must reach a host at one of
/// these `destinations`.
pub(crate) fn lasting_address_towards(mut destinations: Vec<SocketAddr>) -> Option<IpAddr> {
    // Many routers hand out IPv6 addresses that nobody has chosen, and that nothing listens on.
    destinations.sort_by_key(SocketAddr::is_ipv6);
    let source = destinations.into_iter().find_map(address_towards)?;
    if !is_temporary(source) {
        return Some(source);
    }

    // The kernel derives a temporary address from a lasting one in the same subnet.
    lasting_addresses()
        .into_iter()
        .find(|address| ipv6_subnet(*address) == ipv6_subnet(source))
}

/// Returns the first 64 bits of an IPv6 address.
fn ipv6_subnet(address: IpAddr) -> Option<u128> {
    match address {
        IpAddr::V4(_) => None,
        IpAddr::V6(v6) => Some(v6.to_bits() >> 64),
    }
}

/// Returns whether IPv6 privacy extensions created this address. The kernel prefers it for outgoing
/// connections, but it expires within days, and at every reboot.
pub(crate) fn is_temporary(address: IpAddr) -> bool {
    // The file doesn't exist if IPv6 is turned off.
    let table = fs::read_to_string("/proc/net/if_inet6").unwrap_or_default();
    table
        .lines()
        .filter_map(parse_ipv6_entry)
        .any(|(listed, flags)| address == listed && flags & TEMPORARY_FLAG != 0)
}

/// Returns the address and the flags from a line of `/proc/net/if_inet6`.
fn parse_ipv6_entry(line: &str) -> Option<(Ipv6Addr, u32)> {
    let fields = Vec::from_iter(line.split_whitespace());
    let [address, _interface, _prefix_length, _scope, flags, ..] = fields.as_slice() else {
        return None;
    };

    let address = u128::from_str_radix(address, 16).ok()?;
    Some((address.into(), u32::from_str_radix(flags, 16).ok()?))
}

/// Returns the private addresses at which other machines might reach this one.
pub(crate) fn private_addresses() -> Vec<IpAddr> {
    let mut addresses = lasting_addresses();
    addresses.retain(|ip| is_private(*ip) && !ip.is_loopback());
    addresses
}

fn lasting_addresses() -> Vec<IpAddr> {
    let Ok(interfaces) = getifaddrs() else {
        return Vec::new();
    };

    interfaces
        .filter(|interface| interface.flags.contains(InterfaceFlags::IFF_UP))
        .filter(|interface| !is_local_bridge(&interface.interface_name))
        .filter_map(|interface| ip_address(&interface))
        .filter(|ip| !is_temporary(*ip))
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
    use super::*;

    #[test]
    #[ignore = "needs network namespaces"]
    fn a_temporary_address_is_never_chosen_for_a_node() {
        test_kit::in_private_network(|| {
            test_kit::add_lan_with_temporary_address();
            let [v4, v6] = ["10.0.0.1", "fd00::1"].map(|text| text.parse::<IpAddr>().unwrap());
            let [peer_v4, peer_v6] =
                ["10.0.0.10:8732", "[fd00::10]:8732"].map(|text| text.parse().unwrap());
            assert!(is_temporary(address_towards(peer_v6).unwrap()));

            assert_eq!(private_addresses(), [v4, v6]);
            assert_eq!(lasting_address_towards(vec![peer_v6]), Some(v6));
            assert_eq!(lasting_address_towards(vec![peer_v6, peer_v4]), Some(v4));
        });
    }

    #[test]
    fn only_container_and_vm_bridges_are_excluded() {
        assert!(
            ["docker0", "br-3f1a9c0b77de", "virbr0", "lxdbr0", "cni0"]
                .into_iter()
                .all(is_local_bridge)
        );
        assert!(
            !["eth0", "br0", "br-lan", "vmbr0", "wg0", "tailscale0"]
                .into_iter()
                .any(is_local_bridge)
        );
    }
}
