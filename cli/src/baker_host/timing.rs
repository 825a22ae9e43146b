//! Times the request that a baker makes before every signature, on each node.

use std::collections::BTreeMap;
use std::io;
use std::net::SocketAddr;
use std::time::Duration;

use futures_util::future::join_all;
use rules::names::Address;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;
use tokio::time::{Instant, timeout};

use super::record::Node;
use super::server_order::PROBE_INTERVAL;
use crate::local::dns::look_up;

const REQUEST: &[u8] =
    b"GET /authorized_keys HTTP/1.1\r\nHost: quorate\r\nConnection: close\r\n\r\n";
const RESPONSE_BYTES_MAX: u64 = 1 << 20;

/// How long a DNS result is reused, so that the probes neither flood the DNS server nor time it.
const ADDRESS_LIFETIME: Duration = Duration::from_mins(1);

#[derive(Default)]
pub(crate) struct Prober {
    addresses: BTreeMap<Address, (Instant, Option<SocketAddr>)>,
}

impl Prober {
    /// Returns each server with its response time, or `None` if the request failed at once.
    pub(crate) async fn time_all(&mut self, servers: Vec<Node>) -> Vec<(Node, Option<Duration>)> {
        self.addresses
            .retain(|_, (resolved_at, _)| resolved_at.elapsed() < ADDRESS_LIFETIME);
        let unresolved = servers
            .iter()
            .filter(|server| !self.addresses.contains_key(&server.signer));
        let lookups = join_all(unresolved.map(|server| async {
            // A DNS outage must not hold up the probes of the other nodes.
            let addresses = timeout(PROBE_INTERVAL, look_up(&server.signer)).await;
            // IPv4 sorts first, which matches HAProxy's `resolve-prefer`.
            let address = addresses.unwrap_or_default().into_iter().min();
            (server.signer.clone(), (Instant::now(), address))
        }))
        .await;
        self.addresses.extend(lookups);

        let times = join_all(servers.iter().map(|server| self.time(server))).await;
        servers.into_iter().zip(times).collect()
    }

    async fn time(&self, server: &Node) -> Option<Duration> {
        let (_, address) = *self.addresses.get(&server.signer)?;
        let started = Instant::now();
        match timeout(PROBE_INTERVAL, request(address?)).await {
            Ok(Ok(())) => Some(started.elapsed()),
            Ok(Err(_)) => None,
            Err(_elapsed) => Some(PROBE_INTERVAL),
        }
    }
}

async fn request(address: SocketAddr) -> io::Result<()> {
    let mut stream = TcpStream::connect(address).await?;
    stream.write_all(REQUEST).await?;

    // A tunnel to a stopped node accepts the connection, and then closes it without a response.
    stream.read_u8().await?;
    stream
        .take(RESPONSE_BYTES_MAX)
        .read_to_end(&mut Vec::new())
        .await
        .map(drop)
}
