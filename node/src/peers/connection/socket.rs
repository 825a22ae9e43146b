//! Tunes TCP for low latency and for detecting an unreachable host quickly.

use std::io;
use std::time::Duration;

use rustix::net::sockopt;
use socket2::SockRef;
use tokio::net::TcpStream;

/// How long the other host can be unresponsive before a connection is closed. A paused or busy
/// process doesn't trigger this at the TCP level, because its kernel still acknowledges packets.
pub(super) const DEAD_AFTER: Duration = Duration::from_secs(4);

const KEEPALIVE_INTERVAL: Duration = Duration::from_secs(1);

/// Configures either end of a peer connection.
pub(crate) fn set_socket_options(tcp: &TcpStream) -> io::Result<()> {
    let dead_after_ms = u32::try_from(DEAD_AFTER.as_millis()).map_err(io::Error::other)?;

    tcp.set_nodelay(true)?;
    sockopt::set_socket_keepalive(tcp, true)?;
    sockopt::set_tcp_keepidle(tcp, KEEPALIVE_INTERVAL)?;
    sockopt::set_tcp_keepintvl(tcp, KEEPALIVE_INTERVAL)?;
    sockopt::set_tcp_user_timeout(tcp, dead_after_ms)?;

    // With exponential backoff, the next retransmission could come long after a brief outage is
    // over. This is best effort, because not every kernel supports the option.
    SockRef::from(tcp).set_tcp_thin_linear_timeouts(true).ok();
    Ok(())
}
