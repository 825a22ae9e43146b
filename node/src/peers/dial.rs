//! Opens a TLS connection to another node's peer port.

use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use rustls::ClientConfig;
use rustls::pki_types::ServerName;
use socket2::SockRef;
use tokio::net::{TcpSocket, TcpStream};
use tokio::time::{Instant, sleep, timeout};
use tokio_rustls::TlsConnector;
use tokio_rustls::client::TlsStream;

use super::addresses::Addresses;
use super::connection::set_socket_options;
use super::tls::HANDSHAKE_TIMEOUT;
use super::transport::PACKET_MAX;
use crate::resolver::{Resolver, connect_timed_out};

/// Long enough for a busy node's stalled handshakes to time out and free their slots.
pub(super) const RETRY_PERIOD: Duration = HANDSHAKE_TIMEOUT.saturating_mul(2);
const RETRY_INTERVAL: Duration = Duration::from_millis(100);

/// Connects to the node that `resolver` names, and records each address that it tries in `dialed`.
///
/// `tcp_timeout` excludes both the DNS lookup and the TLS handshake, which have their own timeouts.
pub(super) async fn connect(
    tls: Arc<ClientConfig>,
    resolver: &Arc<Resolver>,
    dialed: &Addresses,
    tcp_timeout: Duration,
) -> io::Result<TlsStream<TcpStream>> {
    let tcp = resolver
        .connect(tcp_timeout, |address| {
            dialed.add(address.ip());
            connect_tcp(address)
        })
        .await?;
    set_socket_options(&tcp)?;

    timeout(HANDSHAKE_TIMEOUT, handshake(tls, tcp))
        .await
        .map_err(|_elapsed| connect_timed_out())?
}

/// Repeats a connection attempt for up to `period`, as long as the other end drops the connection.
///
/// A node does that while it has too many handshakes in progress. A caller that tried only once
/// could mistake it for an absent or different node. If the time runs out, the error kind is
/// `ResourceBusy`.
pub(super) async fn retry_if_dropped<F>(
    period: Duration,
    mut attempt: impl FnMut() -> F,
) -> F::Output
where
    F: Future<Output = io::Result<TlsStream<TcpStream>>>,
{
    let started = Instant::now();
    loop {
        match attempt().await {
            Err(error) if was_dropped(&error) => {
                if started.elapsed() >= period {
                    return Err(io::Error::new(io::ErrorKind::ResourceBusy, error));
                }
                sleep(RETRY_INTERVAL).await;
            }
            result => return result,
        }
    }
}

fn was_dropped(error: &io::Error) -> bool {
    matches!(
        error.kind(),
        io::ErrorKind::UnexpectedEof | io::ErrorKind::ConnectionReset | io::ErrorKind::BrokenPipe
    )
}

pub(super) async fn handshake(
    tls: Arc<ClientConfig>,
    tcp: TcpStream,
) -> io::Result<TlsStream<TcpStream>> {
    // rustls requires a server name, but ours is neither sent nor verified.
    let name = ServerName::try_from("quorate").map_err(io::Error::other)?;
    TlsConnector::from(tls).connect(name, tcp).await
}

async fn connect_tcp(address: SocketAddr) -> io::Result<TcpStream> {
    let socket = match address {
        SocketAddr::V4(_) => TcpSocket::new_v4()?,
        SocketAddr::V6(_) => TcpSocket::new_v6()?,
    };

    // Setting this before connecting advertises it in the SYN, so it applies in both directions.
    SockRef::from(&socket).set_tcp_mss(PACKET_MAX.into())?;
    socket.connect(address).await
}
