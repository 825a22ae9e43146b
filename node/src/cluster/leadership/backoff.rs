//! Spaces out transfers that don't last.
//!
//! If a node leads again and wants to repeat a transfer, the previous one didn't help, so each
//! repetition waits twice as long.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use tokio::time::Instant;

use super::policy::{Decision, Reason};
use crate::config::Times;

const WAIT_MAX: Duration = Duration::from_hours(1);

/// A transfer can take a few levels to turn out useless.
const MEMORY_MIN: Duration = Duration::from_mins(1);

/// The transfers that this node has made.
#[derive(Debug, Default)]
pub(super) struct Backoff(BTreeMap<Decision, Attempt>);

#[derive(Debug)]
struct Attempt {
    at: Instant,
    wait: Duration,
}

impl Backoff {
    pub(super) fn record(&mut self, decision: Decision, now: Instant, times: &Times) {
        // A transfer that lasted much longer than its wait did help.
        self.0.retain(|_, attempt| {
            now.duration_since(attempt.at) < attempt.wait.saturating_mul(4).max(MEMORY_MIN)
        });

        let wait = match self.0.get(&decision) {
            Some(previous) => previous.wait.saturating_mul(2),
            None => first_wait(decision.reason, times),
        };
        self.0.insert(
            decision,
            Attempt {
                at: now,
                wait: wait.min(WAIT_MAX),
            },
        );
    }

    /// Returns the transfers that must not be repeated yet.
    pub(super) fn blocked(&self, now: Instant) -> BTreeSet<Decision> {
        self.0
            .iter()
            .filter(|(_, attempt)| now.duration_since(attempt.at) < attempt.wait)
            .map(|(decision, _)| *decision)
            .collect()
    }
}

/// The more it costs to stay, the sooner a transfer can be repeated.
const fn first_wait(reason: Reason, times: &Times) -> Duration {
    match reason {
        // For `Blind`, the successor has to prove itself each time, which spaces the transfers enough.
        Reason::MissingKey | Reason::Leaving | Reason::Blind | Reason::Rotation => Duration::ZERO,
        Reason::Stalled | Reason::Slow => times.deadline,
        Reason::DifferentKeys | Reason::Healthier => times.transfer_interval,
        // Two minutes by default.
        Reason::Trial | Reason::Faster => times.transfer_interval.saturating_mul(12),
    }
}
