//! Finds out whether this machine has an IP address.

use std::io::{self, ErrorKind};
use std::net::{IpAddr, Ipv6Addr, UdpSocket};

/// Any port would do, because nothing is sent.
const DISCARD_PORT: u16 = 9;

/// Returns whether an address belongs to this machine. The wildcard address always does.
///
/// Binding a socket isn't enough of a test. We advise `ip_nonlocal_bind` for the host of
/// octez-node, which may run a node too, and any bind succeeds there. The routing table still
/// knows.
pub fn is_own(address: IpAddr) -> io::Result<bool> {
    let address = address.to_canonical();
    if address.is_unspecified() {
        return Ok(true);
    }

    // IPv4 finds no route from a foreign source. IPv6 doesn't check that, but chooses a local
    // destination as its own source.
    let source = match address {
        IpAddr::V4(_) => address,
        IpAddr::V6(_) => Ipv6Addr::UNSPECIFIED.into(),
    };
    let routed = UdpSocket::bind((source, 0)).and_then(|socket| {
        socket.connect((address, DISCARD_PORT))?;
        socket.local_addr()
    });

    match routed {
        Ok(source) => Ok(source.ip() == address),
        Err(error) if means_no_route(&error) => Ok(false),
        Err(error) => Err(error),
    }
}

fn means_no_route(error: &io::Error) -> bool {
    matches!(
        error.kind(),
        ErrorKind::AddrNotAvailable | ErrorKind::NetworkUnreachable | ErrorKind::HostUnreachable
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    #[ignore = "needs network namespaces"]
    fn nonlocal_bind_makes_no_address_our_own() {
        test_kit::in_private_network(|| {
            test_kit::shell(
                "ip link add lan type veth peer name other
                 ip link set lan up && ip link set other up
                 ip address add 10.0.0.1/24 dev lan && ip address add 10.0.0.2/24 dev lan
                 ip address add fd00::1/64 dev lan nodad && ip address add fd00::2/64 dev lan nodad",
            );

            for allowed in [0, 1] {
                test_kit::shell(&format!(
                    "echo {allowed} | tee /proc/sys/net/ipv[46]/ip_nonlocal_bind"
                ));
                for own in "10.0.0.1 10.0.0.2 127.0.0.2 0.0.0.0 fd00::1 fd00::2 ::1".split(' ') {
                    assert!(is_own(own.parse().unwrap()).unwrap(), "{own}");
                }
                for foreign in ["10.0.0.3", "192.0.2.1", "fd00::3", "fd01::1"] {
                    assert!(!is_own(foreign.parse().unwrap()).unwrap(), "{foreign}");
                }
            }
        });
    }
}
