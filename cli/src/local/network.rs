//! The addresses of this machine.

use std::net::{IpAddr, SocketAddr, UdpSocket};

use nix::ifaddrs::getifaddrs;
use nix::net::if_::InterfaceFlags;

pub(crate) fn is_own(address: IpAddr) -> bool {
    UdpSocket::bind((address, 0)).is_ok()
}

/// Returns the address that this machine uses to reach another one. Nothing is sent.
pub(crate) fn address_towards(other: SocketAddr) -> Option<IpAddr> {
    let socket = UdpSocket::bind(if other.is_ipv4() {
        "0.0.0.0:0"
    } else {
        "[::]:0"
    })
    .ok()?;
    socket
        .connect(other)
        .and_then(|()| socket.local_addr())
        .ok()
        .map(|own| own.ip())
}

/// Returns the private addresses of this machine that other machines may reach.
pub(crate) fn private_addresses() -> Vec<IpAddr> {
    let all = getifaddrs()
        .into_iter()
        .flatten()
        .filter(|it| it.flags.contains(InterfaceFlags::IFF_UP));
    let ips = all
        .filter(|it| !is_bridge(&it.interface_name))
        .filter_map(|it| {
            let address = it.address?;
            address
                .as_sockaddr_in()
                .map(|v4| v4.ip().into())
                .or_else(|| address.as_sockaddr_in6().map(|v6| v6.ip().into()))
        });
    ips.filter(|ip: &IpAddr| is_private(*ip) && !ip.is_loopback())
        .collect()
}

/// Returns whether an interface leads only to the containers or virtual machines of this one.
fn is_bridge(name: &str) -> bool {
    let starts = [
        "docker", "virbr", "lxdbr", "lxcbr", "incusbr", "cni", "podman", "flannel", "cilium",
        "vboxnet", "vmnet",
    ];
    // Docker calls its other networks by a number. `br-lan` is a real one.
    let is_number = |rest: &str| rest.len() == 12 && rest.chars().all(|c| c.is_ascii_hexdigit());
    starts.iter().any(|start| name.starts_with(start))
        || name.strip_prefix("br-").is_some_and(is_number)
}

/// Returns whether the internet has no route to an address. Tailscale uses 100.64.0.0/10.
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
    fn only_bridges_of_containers_are_left_out() {
        assert!(
            ["docker0", "br-3f1a9c0b77de", "virbr0", "lxdbr0", "cni0"]
                .into_iter()
                .all(super::is_bridge)
        );
        assert!(
            !["eth0", "br0", "br-lan", "vmbr0", "wg0", "tailscale0"]
                .into_iter()
                .any(super::is_bridge)
        );
    }
}
