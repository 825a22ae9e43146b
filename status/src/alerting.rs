//! Decides when to suspend the monitoring pings, which makes the operator's alert fire.
//!
//! The leader regularly pings an external service, which alerts when the pings stop. An urgent
//! problem (`not_baking`) stops them for as long as it lasts. A `Soon` problem, which will cost
//! rewards at the next failure or on a known date, only pauses them once a day.

use std::collections::BTreeMap;

use crate::{Code, Severity, Status};

/// How long a [`Severity::Soon`] problem must last to trigger an alert. A reboot takes less.
const GRACE_MINUTES: u64 = 15;
/// How long the pings then pause. This exceeds the grace time that the manual recommends.
const PAUSE_MINUTES: u64 = 10;
/// How often the pause repeats. Pings resume in between, so that an outage raises a new alert.
const REPEAT_MINUTES: u64 = 24 * 60;

/// Tracks how long each [`Severity::Soon`] problem has lasted.
///
/// Followers track this too, so a change of leader doesn't restart the grace period.
#[derive(Debug, Default)]
pub struct AlertState {
    episodes: BTreeMap<Code, Episode>,
}

/// A period during which problems with the same topic kept being reported.
#[derive(Debug)]
struct Episode {
    first_seen_ms: u64,
    last_seen_ms: u64,
}

impl AlertState {
    /// Records the status at `now_ms` on any monotonic clock, and returns why pings must pause.
    pub fn pause_reason(&mut self, status: &Status, now_ms: u64) -> Option<String> {
        let minutes_since = |then_ms| {
            now_ms
                .saturating_sub(then_ms)
                .checked_div(status.minute_ms)
                .unwrap_or(0)
        };

        let mut reason = status.not_baking.clone();
        for problem in status.problems() {
            if problem.severity != Severity::Soon {
                continue;
            }

            let episode = self.episodes.entry(topic(problem.code)).or_insert(Episode {
                first_seen_ms: now_ms,
                last_seen_ms: now_ms,
            });
            episode.last_seen_ms = now_ms;

            let overdue = minutes_since(episode.first_seen_ms).checked_sub(GRACE_MINUTES);
            if overdue.is_some_and(|minutes| minutes % REPEAT_MINUTES < PAUSE_MINUTES) {
                reason.get_or_insert_with(|| problem.to_string());
            }
        }

        // An episode survives a gap of under a minute, or a node in a crash loop would never alert.
        self.episodes
            .retain(|_, episode| minutes_since(episode.last_seen_ms) == 0);
        reason
    }
}

/// Groups the causes of lost fault tolerance, because one failing node can alternate between them.
const fn topic(code: Code) -> Code {
    if matches!(
        code,
        Code::Balancer
            | Code::CannotRestart
            | Code::CompanionUnregistered
            | Code::KeyNeeded
            | Code::NewProtocol
            | Code::SharedBakers
            | Code::StaleGuard
    ) {
        code
    } else {
        Code::NoSpare
    }
}
