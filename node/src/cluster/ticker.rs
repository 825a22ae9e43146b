//! Aligns the periodic loops of a node, so that one wake-up serves all those that are due.

use std::time::Duration;

use tokio::time::{Instant, Interval, MissedTickBehavior, interval_at, sleep_until};

/// Creates timers that fire at multiples of their period, counted from a common origin.
#[derive(Clone, Copy, Debug)]
pub struct Ticker {
    origin: Instant,
}

impl Ticker {
    pub(crate) fn start() -> Self {
        Self {
            origin: Instant::now(),
        }
    }

    /// Returns an interval that ticks immediately, and then at each multiple of `period`.
    pub(crate) fn interval(self, period: Duration) -> Interval {
        let mut interval = interval_at(self.origin, period);
        interval.set_missed_tick_behavior(MissedTickBehavior::Skip);
        interval
    }

    /// Waits for the next multiple of `period`.
    pub(crate) async fn next(self, period: Duration) {
        let now = Instant::now();
        let phase = now
            .duration_since(self.origin)
            .as_nanos()
            .checked_rem(period.as_nanos())
            .unwrap_or_default();
        let remaining = period.saturating_sub(Duration::from_nanos_u128(phase));
        sleep_until(now.checked_add(remaining).unwrap_or(now)).await;
    }
}

#[cfg(test)]
mod tests {
    use tokio::time::sleep;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn timers_stay_aligned_after_a_late_start_or_slow_work() {
        let period = Duration::from_millis(100);
        let ticker = Ticker::start();
        for (work_ms, expected_ms) in [(0, 100), (30, 200), (250, 500)] {
            sleep(Duration::from_millis(work_ms)).await;
            ticker.next(period).await;
            assert_eq!(ticker.origin.elapsed().as_millis(), expected_ms);
        }

        sleep(Duration::from_millis(30)).await;
        let mut interval = ticker.interval(period);
        for (work_ms, expected_ms) in [(0, 530), (0, 600), (250, 850), (0, 900)] {
            sleep(Duration::from_millis(work_ms)).await;
            interval.tick().await;
            assert_eq!(ticker.origin.elapsed().as_millis(), expected_ms);
        }
    }
}
