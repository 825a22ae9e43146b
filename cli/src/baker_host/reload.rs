//! Finds out whether HAProxy has loaded a new configuration.
//!
//! A reload is only a signal to HAProxy's master process. If it succeeds, the master starts a new
//! worker. If it fails, the old worker carries on, and neither the signal nor systemd says so.

use std::collections::BTreeSet;
use std::fs::{self, File};
use std::io::{self, ErrorKind};
use std::net::TcpListener;
use std::path::Path;
use std::thread::sleep;
use std::time::{Duration, Instant, SystemTime};

use node::exit::ExitError;
use node::keys::device::listeners::Listener;
use raft_store::disk::{self, FileError};

use super::haproxy_config::HaproxyConfig;
use super::slot::{ConnectionSlot, read, write, write_like};
use crate::Result;
use crate::local::process::Process;

/// HAProxy gives up on a reload after two seconds.
const TIMEOUT: Duration = Duration::from_secs(5);
const POLL_INTERVAL: Duration = Duration::from_millis(50);

/// Runs an attempt to load the configuration, and records its outcome for `quorate check`.
///
/// The marker exists until an attempt succeeds, so it outlives a process that is stopped halfway.
pub(crate) fn record(slot: &ConnectionSlot, attempt: impl FnOnce() -> Result<()>) -> Result<()> {
    let marker = slot.reload_marker();
    if !marker.exists() {
        write(&marker, "")?;
    }

    let version = modified_at(&slot.haproxy_file("cfg"));
    if let Err(error) = attempt() {
        // The rest can quote the configuration, which may be more private than the marker.
        let summary = error.message.lines().next().unwrap_or_default();
        write(&marker, summary.trim_end_matches(':'))?;
        // The marker's date identifies the version of the file that has failed.
        version
            .and_then(|version| File::open(&marker)?.set_modified(version))
            .map_err(FileError::at(&marker))?;
        keep_failed_config(slot)?;
        return Err(error);
    }
    Ok(disk::remove(&marker)?)
}

/// Keeps a copy for the operator to investigate, because the previous settings may be restored.
fn keep_failed_config(slot: &ConnectionSlot) -> Result<()> {
    let config = slot.haproxy_file("cfg");
    let Some(text) = read(&config)? else {
        return Ok(());
    };
    write_like(&slot.haproxy_file("cfg.failed"), &text, &config, None)
}

fn modified_at(path: &Path) -> io::Result<SystemTime> {
    fs::metadata(path)?.modified()
}

/// Returns the error of the last [recorded](record) attempt, if it failed.
pub(crate) fn last_outcome(slot: &ConnectionSlot) -> Result<()> {
    match read(&slot.reload_marker())? {
        Some(error) if !error.is_empty() => Err(ExitError::failed(error)),
        Some(_) | None => Ok(()),
    }
}

/// Returns whether an attempt is unfinished, or the configuration has changed since one failed.
pub(crate) fn is_outcome_unknown(slot: &ConnectionSlot) -> bool {
    let Ok(marker) = fs::metadata(slot.reload_marker()) else {
        return false;
    };
    marker.len() == 0 || marker.modified().ok() != modified_at(&slot.haproxy_file("cfg")).ok()
}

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

/// Calls `request_reload`, and waits until a running `master` has a new worker. If it doesn't,
/// the error ends with `advice`.
pub(super) fn confirm(
    master: Option<Process>,
    advice: &str,
    request_reload: impl FnOnce() -> Result<()>,
) -> Result<()> {
    let old_workers = master.map_or_default(workers);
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
        return Err(ExitError::failed(format!(
            "HAProxy failed to reload, and is still using its previous configuration; {advice}"
        )));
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
