//! Keeps clients and peers from flooding the log.

use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::Instant;

/// Rate-limits one kind of log line.
#[derive(Debug)]
pub(crate) struct LogLimiter {
    lines_max: usize,
    logged_at: Mutex<Vec<Instant>>,
}

impl LogLimiter {
    const WINDOW: Duration = Duration::from_mins(1);

    pub(crate) fn per_minute(lines_max: usize) -> Self {
        Self {
            lines_max,
            logged_at: Mutex::default(),
        }
    }

    /// Takes one line from the budget, or returns `false` if it is exhausted.
    pub(crate) fn try_acquire(&self) -> bool {
        let mut logged_at = self.logged_at.lock();
        logged_at.retain(|time| time.elapsed() < Self::WINDOW);
        if logged_at.len() >= self.lines_max {
            return false;
        }

        logged_at.push(Instant::now());
        true
    }
}
