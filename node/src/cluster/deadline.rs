//! Converts between timeouts and deadlines without panicking on overflow.

use std::time::Duration;

use tokio::time::Instant;

/// Returns the deadline that is `duration` from now.
///
/// On overflow, the deadline has already expired, so don't pass `Duration::MAX` to mean "never".
/// Real timeouts are far too short to overflow, and those from peers are capped before this call.
pub(crate) fn after(duration: Duration) -> Instant {
    let now = Instant::now();
    now.checked_add(duration).unwrap_or(now)
}

/// Returns the time until `deadline`, or zero if it has passed.
pub(super) fn time_left(deadline: Instant) -> Duration {
    deadline.saturating_duration_since(Instant::now())
}
