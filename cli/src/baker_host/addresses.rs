//! Resolves and probes the nodes' addresses, to decide how HAProxy should reach them.
//!
//! A `Node` describes either a node as the cluster lists it, or its `server` line in HAProxy's
//! configuration. Its `signer` is the address of its signer API, and `ops_port` serves its health
//! checks.
//!
//! **Invariant:** a host name has one resolver. While the [follower](super::connection) runs, it
//! gives HAProxy only IP addresses, because HAProxy wouldn't notice a new name server. Otherwise,
//! HAProxy resolves the names itself.

use std::net::SocketAddr;
use std::time::Duration;

use futures_util::future::join_all;
use rules::names::Address;
use tokio::net::TcpStream;
use tokio::time::{Instant, timeout};

use super::haproxy_config::HaproxyConfig;
use super::record::Node;
use crate::local::dns::look_up;

const CONNECT_TIMEOUT: Duration = Duration::from_secs(3);

/// Smaller differences in the round-trip time are noise.
const ROUND_TRIP_STEP_MS: u128 = 20;

/// Returns the round-trip time to a node, or its unreachable ports.
pub(crate) async fn try_ports(node: &Node) -> Result<Duration, Vec<u16>> {
    // Resolve the name first, so that slow DNS isn't mistaken for a firewall or for network
    // latency.
    let addresses = look_up(&node.signer).await;

    let started = Instant::now();
    let attempts = [node.signer.port(), node.ops_port].map(async |port| {
        let targets: Vec<_> = addresses
            .iter()
            .map(|address| SocketAddr::new(address.ip(), port))
            .collect();
        if accepts(&targets).await {
            Ok(())
        } else {
            Err(port)
        }
    });
    let closed: Vec<_> = join_all(attempts)
        .await
        .into_iter()
        .filter_map(Result::err)
        .collect();

    if closed.is_empty() {
        Ok(started.elapsed())
    } else {
        Err(closed)
    }
}

/// Sorts the nodes for HAProxy, which sends all requests to the first one that is ready. Also returns
/// the round-trip time of each one that is reachable.
pub(crate) async fn nearest_first(nodes: Vec<Node>) -> (Vec<Node>, Vec<Option<Duration>>) {
    let round_trips = join_all(nodes.iter().map(round_trip)).await;

    let mut measured: Vec<_> = nodes.into_iter().zip(round_trips).collect();
    measured.sort_by_key(|(_, round_trip)| match round_trip {
        Some(time) => time.as_millis() / ROUND_TRIP_STEP_MS,
        None => u128::MAX,
    });
    measured.into_iter().unzip()
}

/// Takes the better of two attempts, so that one lost packet doesn't make a node seem distant.
async fn round_trip(node: &Node) -> Option<Duration> {
    let first = try_ports(node).await.ok()?;
    let second = try_ports(node).await.unwrap_or(first);
    Some(first.min(second))
}

/// Returns the `server` entry for a node, given the `current` entries. It has an IP address, unless
/// the node's name has yet to resolve.
pub(crate) async fn server_for(node: &Node, current: &[Node]) -> Node {
    let last_known = current
        .iter()
        .find(|server| server.name == node.name)
        .map(|server| &server.signer);

    // A `server` line has no fingerprint. Leave it out, so that an unchanged entry equals the one
    // parsed from the file and causes no reload.
    Node {
        signer: best_address(node, last_known).await,
        fingerprint: None,
        ..node.clone()
    }
}

/// Like [`server_for`], but keeps a name that HAProxy can resolve, so that it follows DNS changes by
/// itself. We still resolve the others, because HAProxy ignores `/etc/hosts` and search domains.
pub(crate) async fn server_without_follower(node: &Node, current: &[Node]) -> Node {
    let mut server = server_for(node, current).await;
    if is_in_dns(&node.signer, &server.signer).await {
        server.signer = node.signer.clone();
    }
    server
}

/// Writes the `server` entries into a configuration. HAProxy forgets what it has resolved when it
/// reloads, so each name also gets an address that works during a DNS outage.
pub(crate) async fn configure(config: &HaproxyConfig, servers: &[Node]) -> HaproxyConfig {
    let lookups = servers
        .iter()
        .filter(|server| server.signer.ip().is_none())
        .map(async |server| (server, look_up(&server.signer).await));

    let mut config = config.with_servers(servers);
    for (server, addresses) in join_all(lookups).await {
        // IPv4 sorts first, which matches HAProxy's `resolve-prefer`.
        let mut ips: Vec<_> = addresses.iter().map(SocketAddr::ip).collect();
        ips.sort();
        config = config.with_initial_address(&server.name, &ips);
    }
    config
}

/// Picks one of a node's addresses. Preferring the last known one avoids needless reloads.
async fn best_address(node: &Node, last_known: Option<&Address>) -> Address {
    let name = &node.signer;
    let last_ip = last_known.and_then(Address::ip);
    let mut addresses = look_up(name).await;
    addresses.sort_by_key(|address| (Some(address.ip()) != last_ip, address.is_ipv6(), *address));

    // A resolver can be wrong, so a working address is replaced only by another one that works.
    let mut candidates = addresses.clone();
    if name.ip().is_none() {
        let previous = last_ip.map(|ip| SocketAddr::new(ip, name.port()));
        candidates.extend(previous.filter(|previous| !addresses.contains(previous)));
    }

    if candidates.len() > 1 {
        for address in &candidates {
            // The signer's port isn't enough, because our own load balancer listens on it too.
            let ops = SocketAddr::new(address.ip(), node.ops_port);
            if accepts(&[*address]).await && accepts(&[ops]).await {
                return (*address).into();
            }
        }
    }
    // A node that is down still needs an entry, and a DNS outage must not cost it its address.
    match addresses.first() {
        Some(address) => (*address).into(),
        None => last_known.unwrap_or(name).clone(),
    }
}

/// Returns whether a plain DNS query, such as HAProxy's, resolves `name` to `expected`.
async fn is_in_dns(name: &Address, expected: &Address) -> bool {
    if name.ip().is_some() {
        return false;
    }

    // The trailing dot turns off search domains, and keeps entries in `/etc/hosts` from matching.
    let absolute = format!("{}.:{}", name.host().trim_end_matches('.'), name.port());
    look_up(&absolute)
        .await
        .iter()
        .any(|address| Some(address.ip()) == expected.ip())
}

async fn accepts(addresses: &[SocketAddr]) -> bool {
    matches!(
        timeout(CONNECT_TIMEOUT, TcpStream::connect(addresses)).await,
        Ok(Ok(_))
    )
}

#[cfg(test)]
mod tests {
    use std::net::TcpListener;

    use super::*;

    #[tokio::test]
    async fn a_name_keeps_its_working_address_until_the_resolved_one_works() {
        let old_node = [(); 2].map(|()| TcpListener::bind("127.0.0.2:0").unwrap());
        let [signer_port, ops_port] = old_node
            .each_ref()
            .map(|listener| listener.local_addr().unwrap().port());
        let at = |host| Node {
            name: "n1".parse().unwrap(),
            signer: format!("{host}:{signer_port}").parse().unwrap(),
            ops_port,
            fingerprint: None,
        };
        let old = at("127.0.0.2");
        let new = at("127.0.0.1");
        // This name resolves to the new address.
        let named = at("localhost");
        let current = [old.clone()];

        assert_eq!(server_for(&named, &current).await, old);
        // An IP address in the node list can't be a wrong answer.
        assert_eq!(server_for(&new, &current).await, new);

        // A filtering resolver points at this host, where the load balancer has the signer's port.
        let new_signer = TcpListener::bind(("127.0.0.1", signer_port)).unwrap();
        assert_eq!(server_for(&named, &current).await, old);

        let new_ops = TcpListener::bind(("127.0.0.1", ops_port)).unwrap();
        assert_eq!(server_for(&named, &current).await, new);

        drop((old_node, new_signer, new_ops));
        assert_eq!(server_for(&named, &current).await, new);
    }
}
