//! Sends readiness, status and watchdog notifications to systemd, if it started this node.
//!
//! **Invariant:** notifications never block, so the node keeps signing even if systemd hangs.

use std::env;
use std::ffi::OsStr;
use std::io;
use std::os::linux::net::SocketAddrExt as _;
use std::os::unix::ffi::OsStrExt as _;
use std::os::unix::net::{SocketAddr, UnixDatagram};
use std::time::Duration;

use tokio::time::interval;

use crate::metrics::Faults;
use crate::ops::health::Monitor;

const SOCKET_VARIABLE: &str = "NOTIFY_SOCKET";

/// Reports that the node is ready, then pings the watchdog for as long as the node is alive.
pub(super) async fn run_watchdog(monitor: Monitor, faults: Faults) {
    notify(&format!("READY=1\n{}", status("")));

    let Some(period) = watchdog_period() else {
        return;
    };
    let mut ticks = interval(period);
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

/// Returns how often to ping the watchdog, or `None` if it is disabled.
fn watchdog_period() -> Option<Duration> {
    let timeout_us = env::var("WATCHDOG_USEC").ok()?.parse().ok()?;
    let quarter = Duration::from_micros(timeout_us).checked_div(4)?;
    Some(quarter.max(Duration::from_millis(100)))
}

/// Returns whether systemd started this node.
pub(super) fn is_supervisor() -> bool {
    env::var_os(SOCKET_VARIABLE).is_some()
}

/// Formats a notification that makes `systemctl status` show `text`.
pub(super) fn status(text: &str) -> String {
    // The protocol would treat each further line as another assignment.
    format!("STATUS={}", text.replace('\n', "; "))
}

/// Sends a notification in the format of `sd_notify(3)`.
pub(super) fn notify(state: &str) {
    let Some(socket) = env::var_os(SOCKET_VARIABLE) else {
        return;
    };

    if let Err(error) = send(state, &socket) {
        tracing::warn!(%error, state, "cannot notify systemd");
    }
}

fn send(state: &str, socket_name: &OsStr) -> io::Result<()> {
    let address = match socket_name.as_bytes().strip_prefix(b"@") {
        Some(name) => SocketAddr::from_abstract_name(name)?,
        None => SocketAddr::from_pathname(socket_name)?,
    };

    let socket = UnixDatagram::unbound()?;
    socket.set_nonblocking(true)?;
    socket.send_to_addr(state.as_bytes(), &address)?;
    Ok(())
}
