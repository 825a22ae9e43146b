//! Reports to systemd, if it started this node.
//!
//! **Invariant:** no report waits. If systemd hangs, the node keeps signing.

use std::env;
use std::io;
use std::os::linux::net::SocketAddrExt as _;
use std::os::unix::ffi::OsStrExt as _;
use std::os::unix::net::{SocketAddr, UnixDatagram};
use std::time::Duration;

use tokio::time::interval;

use crate::metrics::Faults;
use crate::ops::health::Monitor;

/// The environment variable with the socket for reports.
const SOCKET_VARIABLE: &str = "NOTIFY_SOCKET";

/// Reports that the node has started, and from then on that it is alive.
pub(super) async fn run_watchdog(monitor: Monitor, faults: Faults) {
    notify(&format!("READY=1\n{}", status("")));
    let limit = env::var("WATCHDOG_USEC").ok();
    let Some(limit) = limit.and_then(|limit| limit.parse().ok()) else {
        return;
    };
    let quarter = Duration::from_micros(limit).checked_div(4);
    let mut ticks = interval(quarter.unwrap_or_default().max(Duration::from_millis(100)));
    loop {
        ticks.tick().await;
        if monitor.is_alive() {
            let faults = faults
                .all()
                .iter()
                .map(ToString::to_string)
                .collect::<Vec<_>>()
                .join("; ");
            notify(&format!("WATCHDOG=1\n{}", status(&faults)));
        }
    }
}

/// Returns whether systemd started this node.
pub(super) fn is_supervisor() -> bool {
    env::var_os(SOCKET_VARIABLE).is_some()
}

/// Returns the state that `systemctl status` shows as this text.
pub(super) fn status(text: &str) -> String {
    // Each line is a state, so a text must have one.
    format!("STATUS={}", text.replace('\n', "; "))
}

/// Reports a state, as `sd_notify` describes it.
pub(super) fn notify(state: &str) {
    let Some(socket) = env::var_os(SOCKET_VARIABLE) else {
        return;
    };
    let sent = match socket.as_bytes().strip_prefix(b"@") {
        Some(name) => SocketAddr::from_abstract_name(name),
        None => SocketAddr::from_pathname(&socket),
    };
    let sent = sent.and_then(|address| send(state, &address));
    if let Err(error) = sent {
        tracing::warn!(%error, state, "cannot report to systemd");
    }
}

fn send(state: &str, to: &SocketAddr) -> io::Result<()> {
    let socket = UnixDatagram::unbound()?;
    socket.set_nonblocking(true)?;
    socket.send_to_addr(state.as_bytes(), to).map(drop)
}
