//! Converts between timeouts and deadlines without panicking on overflow.

use std::time::Duration;

use tokio::time::Instant;

/// Returns the deadline that is `duration` from now.
pub(crate) fn after(duration: Duration) -> Instant {
    let now = Instant::now();
    now.checked_add(duration).unwrap_or(now)
}

/// Returns the time until `deadline`, or zero if it has passed.
pub(super) fn time_left(deadline: Instant) -> Duration {
    deadline.saturating_duration_since(Instant::now())
}
