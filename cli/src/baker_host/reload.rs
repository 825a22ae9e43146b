//! Finds out whether HAProxy has loaded a new configuration.
//!
//! A reload is only a signal to HAProxy's master process. If it succeeds, the master starts a new
//! worker. If it fails, the old worker carries on, and neither the signal nor systemd says so.

use std::collections::BTreeSet;
use std::io::ErrorKind;
use std::net::TcpListener;
use std::thread::sleep;
use std::time::{Duration, Instant};

use node::exit::ExitError;
use node::keys::device::listeners::Listener;

use super::haproxy_config::HaproxyConfig;
use crate::Result;
use crate::local::process::Process;

/// HAProxy gives up on a reload after two seconds.
const TIMEOUT: Duration = Duration::from_secs(5);
const POLL_INTERVAL: Duration = Duration::from_millis(50);

/// Fails if another program has a port that the configuration adds. HAProxy would close its other
/// ports for two seconds before it gave up, and Octez doesn't retry a refused connection.
pub(super) fn check_ports(master: Process, config: &HaproxyConfig) -> Result<()> {
    let own_ports: BTreeSet<_> = workers(master)
        .into_iter()
        .chain([master.pid])
        .flat_map(Listener::for_process)
        .map(|listener| listener.address.port())
        .collect();
    // If we aren't allowed to inspect HAProxy, its own ports would look taken.
    if own_ports.is_empty() {
        return Ok(());
    }

    for address in config.all_binds() {
        if !own_ports.contains(&address.port())
            && let Err(error) = TcpListener::bind(address)
            && matches!(
                error.kind(),
                ErrorKind::AddrInUse | ErrorKind::AddrNotAvailable
            )
        {
            return Err(ExitError::failed(format!(
                "HAProxy was not reloaded, because it cannot listen on {address}: {error}"
            )));
        }
    }
    Ok(())
}

/// Calls `request_reload`, and waits until a running `master` has a new worker.
pub(super) fn confirm(
    master: Option<Process>,
    request_reload: impl FnOnce() -> Result<()>,
) -> Result<()> {
    let old_workers = master.map(workers).unwrap_or_default();
    request_reload()?;
    // Without workers, HAProxy was started afresh, which reports its own errors.
    let Some(master) = master.filter(|_| !old_workers.is_empty()) else {
        return Ok(());
    };

    // Recent versions start the worker first, so a new one proves nothing until it has replaced the
    // old ones or outlived the timeout.
    let started = Instant::now();
    while !workers(master).is_disjoint(&old_workers) && started.elapsed() < TIMEOUT {
        sleep(POLL_INTERVAL);
    }
    if workers(master).is_subset(&old_workers) {
        return Err(ExitError::failed(
            "HAProxy failed to reload, and is still using its previous configuration; see its log",
        ));
    }
    Ok(())
}

fn workers(master: Process) -> BTreeSet<u32> {
    Process::all()
        .filter(|process| {
            process
                .parent()
                .is_some_and(|parent| parent.pid == master.pid)
        })
        .map(|process| process.pid)
        .collect()
}
