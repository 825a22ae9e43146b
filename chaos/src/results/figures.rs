//! Computes the figures of a history: requests, gaps and faults.

mod bands;
mod gaps;
mod requests;

use checker::history::Line;
use serde::{Deserialize, Serialize};

use super::{FaultBand, Gap, GapAfter};
use requests::Requests;

/// The name of the fault that kills the leader. The report lists the gaps that follow it.
pub const KILL_LEADER: &str = "leader killed (SIGKILL)";

/// The name of the fault that shuts the leader down. The report lists the gaps that follow it.
pub const TRANSFER: &str = "planned transfer (SIGTERM)";

/// The figures of a history. Times are milliseconds since its start.
#[derive(Clone, Debug, Default, Deserialize, Eq, PartialEq, Serialize)]
#[serde(deny_unknown_fields)]
pub struct Figures {
    pub duration_ms: u64,
    /// All requests, including retries.
    pub requests: u64,
    pub signed: u64,
    /// Refused requests (status 4xx).
    pub refused: u64,
    /// All other requests.
    pub failed: u64,
    /// Messages that were neither signed nor refused, although the baker tried again.
    pub lost: u64,
    /// The longest time without a signature while a baker was waiting.
    pub worst_gap: Option<Gap>,
    /// The time from the healing to the first signature of a new message.
    pub recovery_ms: Option<u64>,
    /// The gaps after each killed leader and each planned transfer.
    pub gaps: Vec<GapAfter>,
    pub faults: Vec<FaultBand>,
}

impl Figures {
    pub fn of(lines: &[Line]) -> Self {
        let clock = Clock::of(lines);
        let requests = Requests::of(lines);
        let faults = bands::faults(lines, clock);
        let gaps = gaps::all(lines, clock);

        Self {
            duration_ms: clock.duration_ms,
            requests: requests.sent(),
            signed: requests.signed(),
            refused: requests.refused(),
            failed: requests.failed(),
            lost: requests.lost(),
            worst_gap: gaps.iter().max_by_key(|gap| gap.ms()).cloned(),
            recovery_ms: gaps::recovery(lines, clock),
            gaps: gaps::after(&faults, &gaps),
            faults,
        }
    }

    /// Returns the length of the longest gap in milliseconds, or 0.
    pub fn worst_gap_ms(&self) -> u64 {
        self.worst_gap.as_ref().map_or(0, Gap::ms)
    }
}

/// Converts to milliseconds since the start of the history.
#[derive(Clone, Copy, Debug)]
struct Clock {
    first_us: u64,
    duration_ms: u64,
}

impl Clock {
    fn of(lines: &[Line]) -> Self {
        let first_us = lines.first().map_or(0, |line| line.at_us);
        let last_us = lines.last().map_or(0, |line| line.at_us);
        Self {
            first_us,
            duration_ms: last_us.saturating_sub(first_us) / 1_000,
        }
    }

    const fn ms(self, at_us: u64) -> u64 {
        at_us.saturating_sub(self.first_us) / 1_000
    }
}

#[cfg(test)]
mod tests;
