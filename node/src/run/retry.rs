//! Retries startup steps that can fail shortly after boot, when a volume, an IP address or disk
//! space may not be available yet.
//!
//! This applies only under systemd. In a terminal, the user should see the error immediately, and
//! other supervisors restart the process themselves.

use std::fmt::Display;
use std::thread::sleep;
use std::time::{Duration, Instant};

use super::systemd;
use crate::exit::ExitError;

const RETRY_INTERVAL: Duration = Duration::from_secs(1);

/// When to give up and let systemd restart the node. A mount can be read-only for this process and
/// still be writable for the next one.
const RETRY_TIMEOUT: Duration = Duration::from_mins(10);

/// Repeats `step` until it succeeds or fails permanently. After [`RETRY_TIMEOUT`], fails with an
/// exit code that makes systemd restart the node.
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

        // Report readiness now, because holding up the boot could delay what we're waiting for.
        systemd::notify(&format!("READY=1\nWATCHDOG=1\n{}", systemd::status(&error)));
        if error != logged {
            tracing::warn!("waiting to start: {error}");
            logged = error;
        }
        sleep(RETRY_INTERVAL);
    }
}
