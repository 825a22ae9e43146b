//! Polling for conditions that can't be awaited directly.

use std::time::{Duration, Instant};
use std::{fmt, thread};

const MIN_PAUSE: Duration = Duration::from_millis(5);
const MAX_PAUSE: Duration = Duration::from_millis(50);

/// Calls `check` until it succeeds or `limit` has passed. A check that is in progress is never
/// interrupted.
///
/// This uses tokio's clock, so it also works while time is paused.
pub async fn wait_for<T, F>(
    what: &str,
    limit: Duration,
    mut check: impl FnMut() -> F,
) -> Result<T, TimedOut>
where
    F: Future<Output: CheckResult<Value = T>>,
{
    let started = tokio::time::Instant::now();
    loop {
        let last_seen = match check().await.into_result() {
            Ok(value) => return Ok(value),
            Err(seen) => seen,
        };
        let pause = next_pause(started.elapsed(), limit)
            .ok_or_else(|| TimedOut::new(what, limit, &last_seen))?;
        tokio::time::sleep(pause).await;
    }
}

/// Like [`wait_for`], but blocks the current thread.
pub fn wait_for_blocking<R: CheckResult>(
    what: &str,
    limit: Duration,
    mut check: impl FnMut() -> R,
) -> Result<R::Value, TimedOut> {
    let started = Instant::now();
    loop {
        let last_seen = match check().into_result() {
            Ok(value) => return Ok(value),
            Err(seen) => seen,
        };
        let pause = next_pause(started.elapsed(), limit)
            .ok_or_else(|| TimedOut::new(what, limit, &last_seen))?;
        thread::sleep(pause);
    }
}

/// Returns `None` once the time is up. The pause grows with the time spent waiting, so that tests
/// react promptly to quick events without spending much CPU time on slow ones.
fn next_pause(elapsed: Duration, limit: Duration) -> Option<Duration> {
    let remaining = limit
        .checked_sub(elapsed)
        .filter(|remaining| !remaining.is_zero())?;
    Some(
        elapsed
            .mul_f64(0.1)
            .clamp(MIN_PAUSE, MAX_PAUSE)
            .min(remaining),
    )
}

/// What a check can return: a `bool`, or a `Result` whose error describes what it saw instead.
pub trait CheckResult {
    /// What a successful wait returns.
    type Value;

    /// Returns an error if the wait should continue.
    fn into_result(self) -> Result<Self::Value, String>;
}

impl CheckResult for bool {
    type Value = ();

    fn into_result(self) -> Result<(), String> {
        if self { Ok(()) } else { Err(String::new()) }
    }
}

impl<T> CheckResult for Result<T, String> {
    type Value = T;

    fn into_result(self) -> Self {
        self
    }
}

/// A condition wasn't met in time. Tests unwrap this error themselves, so that the panic points to
/// their own line.
pub struct TimedOut(String);

impl TimedOut {
    fn new(what: &str, limit: Duration, last_seen: &str) -> Self {
        let separator = if last_seen.is_empty() { "" } else { ": " };
        Self(format!(
            "timed out after {limit:?} waiting for {what}{separator}{last_seen}"
        ))
    }
}

// The derived implementation would escape the line breaks in logs and command output.
impl fmt::Debug for TimedOut {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str(&self.0)
    }
}
