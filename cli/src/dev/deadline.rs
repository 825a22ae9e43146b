//! Waiting for a condition, with a limit.

use std::time::Duration;

use node::exit::ExitError;
use tokio::time::{Instant, sleep};

use crate::Result;

/// The pause between checks grows with the time spent waiting, because most checks cost the nodes CPU time.
const MIN_PAUSE: Duration = Duration::from_millis(5);
const MAX_PAUSE: Duration = Duration::from_millis(50);

/// The time limit for each step of starting a cluster. Steps take a second or two on an idle machine.
pub(super) const STEP_MAX: Duration = Duration::from_secs(30);

/// A point in time after which waiting is an error.
#[derive(Clone, Copy, Debug)]
pub struct Deadline {
    start: Instant,
    limit: Duration,
}

impl Deadline {
    /// Creates a deadline this long from now.
    pub fn after(limit: Duration) -> Self {
        Self {
            start: Instant::now(),
            limit,
        }
    }

    /// Returns the time that is left.
    pub fn left(&self) -> Duration {
        self.limit.saturating_sub(self.start.elapsed())
    }

    /// Returns whether no time is left.
    pub fn passed(&self) -> bool {
        self.left().is_zero()
    }
}

/// Calls `check` until it succeeds, and returns its result. Its errors say what was found instead.
pub async fn wait_for<T, F>(what: &str, limit: Duration, mut check: impl FnMut() -> F) -> Result<T>
where
    F: Future<Output = Result<T, String>>,
{
    let deadline = Deadline::after(limit);
    loop {
        match check().await {
            Ok(found) => return Ok(found),
            Err(instead) if deadline.passed() => {
                let seconds = limit.as_secs();
                return Err(ExitError::failed(format!(
                    "timed out after {seconds} s waiting for {what}: {instead}"
                )));
            }
            Err(_) => {
                sleep(
                    deadline
                        .start
                        .elapsed()
                        .mul_f64(0.1)
                        .clamp(MIN_PAUSE, MAX_PAUSE),
                )
                .await
            }
        }
    }
}
