//! Polls for a condition until a deadline.

use std::time::Duration;

use node::exit::ExitError;
use tokio::time::{Instant, sleep};

use crate::Result;

/// The pause between checks grows with the time spent waiting, because most checks cost the nodes
/// CPU time.
const MIN_PAUSE: Duration = Duration::from_millis(5);
const MAX_PAUSE: Duration = Duration::from_millis(50);

/// The time limit for each step of starting a cluster. Steps take a second or two on an idle
/// machine.
pub(super) const STEP_TIMEOUT: Duration = Duration::from_secs(30);

/// A point in time after which waiting is an error.
#[derive(Clone, Copy, Debug)]
pub struct Deadline {
    start: Instant,
    limit: Duration,
}

impl Deadline {
    pub fn after(limit: Duration) -> Self {
        Self {
            start: Instant::now(),
            limit,
        }
    }

    pub fn remaining(&self) -> Duration {
        self.limit.saturating_sub(self.start.elapsed())
    }

    pub fn has_expired(&self) -> bool {
        self.remaining().is_zero()
    }
}

/// Calls `check` until it succeeds, and returns its result.
///
/// On a timeout, the error reads "waiting for `goal`", followed by the last error from `check`.
pub async fn wait_for<T, F>(goal: &str, limit: Duration, mut check: impl FnMut() -> F) -> Result<T>
where
    F: Future<Output = Result<T, String>>,
{
    let deadline = Deadline::after(limit);
    loop {
        match check().await {
            Ok(found) => return Ok(found),
            Err(last_error) if deadline.has_expired() => {
                let seconds = limit.as_secs();
                return Err(ExitError::failed(format!(
                    "timed out after {seconds} s waiting for {goal}: {last_error}"
                )));
            }
            Err(_) => {
                let pause = deadline.start.elapsed().mul_f64(0.1);
                sleep(pause.clamp(MIN_PAUSE, MAX_PAUSE)).await;
            }
        }
    }
}
