//! Decides whether a second node is near enough to the baker to take over in the middle of a level.
//!
//! HAProxy's *fast failover* moves the rest of a level to the next node after a short stall. Over a
//! high-latency link, that takes longer than the stall, so it must be off without such a standby.

use std::time::Duration;

/// At this round-trip time, a level through a follower takes 1.8 seconds.
const ROUND_TRIP_MAX: Duration = Duration::from_millis(100);

/// How many rounds of probes in a row must agree. Each change costs a reload, so a restart or a node
/// right at the limit must rarely cause one.
const ROUNDS_TO_LOSE: u32 = 5;
const ROUNDS_TO_REGAIN: u32 = 15;

/// Returns whether two nodes are nearby, given the round-trip time to each one that is reachable. A
/// single node never needs a change of settings, because HAProxy itself notices that there is no other.
pub(crate) fn has_nearby_standby(round_trips: &[Option<Duration>]) -> bool {
    let reachable = round_trips.iter().flatten();
    let nearby = reachable.filter(|time| **time <= ROUND_TRIP_MAX).count();
    nearby >= 2 || round_trips.len() == 1
}

/// Explains the setting to the operator.
pub(crate) fn describe(is_nearby: bool) -> String {
    let state = if is_nearby { "on" } else { "off" };
    format!(
        "fast failover is {state}; it needs round trips of under {} ms to two running nodes",
        ROUND_TRIP_MAX.as_millis()
    )
}

/// The result of the latest probes, and for how many rounds it has held.
#[derive(Debug, Default)]
pub struct StandbyWatch {
    is_nearby: bool,
    rounds: u32,
}

impl StandbyWatch {
    /// Records one round of probes. Returns whether a standby is nearby, or `None` if that result is
    /// too recent to act on.
    pub fn update<K>(&mut self, probes: &[(K, Option<Duration>)]) -> Option<bool> {
        // A probe takes two round trips, because it opens a connection.
        let round_trips = probes
            .iter()
            .map(|(_node, time)| time.and_then(|time| time.checked_div(2)));
        let is_nearby = has_nearby_standby(&Vec::from_iter(round_trips));

        if is_nearby != self.is_nearby {
            self.is_nearby = is_nearby;
            self.rounds = 0;
        }
        self.rounds = self.rounds.saturating_add(1);

        let needed = if is_nearby {
            ROUNDS_TO_REGAIN
        } else {
            ROUNDS_TO_LOSE
        };
        (self.rounds >= needed).then_some(is_nearby)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const NEAR: Option<Duration> = Some(Duration::from_millis(1));
    const FAR: Option<Duration> = Some(Duration::from_millis(300));
    const DOWN: Option<Duration> = None;

    #[test]
    fn a_standby_must_be_both_reachable_and_near() {
        assert!(has_nearby_standby(&[NEAR, NEAR, FAR]));
        assert!(has_nearby_standby(&[DOWN, NEAR, NEAR]));
        assert!(has_nearby_standby(&[DOWN]));

        assert!(!has_nearby_standby(&[NEAR, FAR, FAR]));
        assert!(!has_nearby_standby(&[NEAR, DOWN, FAR]));
    }

    #[test]
    fn a_restart_changes_nothing_and_a_flapping_standby_stays_unused() {
        let mut watch = StandbyWatch::default();
        let mut changes = vec![(0, true)];
        for round in 0..200 {
            let standby = match round {
                20..24 => DOWN,
                40..130 if round % 20 < 10 => FAR,
                _ => NEAR,
            };
            let result = watch.update(&[(1, NEAR), (2, standby), (3, FAR)]);
            changes.extend(result.map(|is_nearby| (round, is_nearby)));
        }

        changes.dedup_by_key(|(_round, is_nearby)| *is_nearby);
        assert_eq!(changes, [(0, true), (44, false), (144, true)]);
    }
}
