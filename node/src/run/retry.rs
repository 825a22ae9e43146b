//! Waits at the start for what a machine may still lack after a boot: a volume, an address, or space
//! on a disk.
//!
//! Only under systemd. A person in a terminal gets the error immediately, and other supervisors
//! start the process again.

use std::fmt::Display;
use std::thread::sleep;
use std::time::{Duration, Instant};

use super::systemd;
use crate::exit::ExitError;

/// How often a step is tried again.
const RETRY_INTERVAL: Duration = Duration::from_secs(1);

/// How long a process waits. A mount may be read-only for this process, and writable for the next one.
const RETRY_TIMEOUT: Duration = Duration::from_secs(600);

/// Repeats a step of the start until it succeeds, or fails with an error that cannot pass.
///
/// # Errors
/// Returns that error. After [`RETRY_TIMEOUT`], returns one after which systemd starts the node again.
pub(super) fn retry<T, E: Display + Into<ExitError>>(
    mut step: impl FnMut() -> Result<T, E>,
    is_transient: impl Fn(&E) -> bool,
) -> Result<T, ExitError> {
    let started = Instant::now();
    let mut logged = String::new();
    loop {
        let error = match step() {
            Err(error) if systemd::is_supervisor() && is_transient(&error) => error.to_string(),
            result => return result.map_err(Into::into),
        };
        if started.elapsed() > RETRY_TIMEOUT {
            return Err(ExitError::io(error));
        }
        // The boot and `systemctl start` do not wait for this node. They could delay what it needs.
        systemd::notify(&format!("READY=1\nWATCHDOG=1\n{}", systemd::status(&error)));
        if error != logged {
            tracing::warn!("waiting to start: {error}");
            logged = error;
        }
        sleep(RETRY_INTERVAL);
    }
}
