//! What a delegate has recently missed. The chain monitor updates these records, and nodes exchange
//! them in their status messages.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};
use tezos::Level;

/// The most recent missed level, and those in the 100 levels before it.
///
/// It is stored compactly, to keep status messages small.
#[derive(Clone, Debug, Default, Deserialize, Eq, PartialEq, Serialize)]
#[serde(default)]
pub struct RecentMisses {
    /// The level from which every miss has been located. Nothing is known about earlier levels.
    pub tracked_since: Option<Level>,
    newest: Option<Level>,
    /// How far each missed level is below `newest`.
    offsets: BTreeSet<u8>,
    /// Whether the latest increase of the chain's count could be traced to specific levels.
    is_exact: bool,
}

impl RecentMisses {
    const WINDOW: u8 = 100;

    /// Records an increase of the chain's count. If its levels are unknown, `is_exact` is false.
    pub fn record(&mut self, missed: impl IntoIterator<Item = Level>, is_exact: bool) {
        let levels: BTreeSet<Level> = self.levels().chain(missed).collect();

        self.is_exact = is_exact;
        self.newest = levels.last().copied();
        self.offsets = levels
            .iter()
            .filter_map(|level| u8::try_from(self.newest?.get().abs_diff(level.get())).ok())
            .filter(|offset| *offset <= Self::WINDOW)
            .collect();
    }

    pub const fn newest(&self) -> Option<Level> {
        self.newest
    }

    pub(crate) const fn is_exact(&self) -> bool {
        self.is_exact
    }

    /// Returns whether exactly one miss has been recorded above `level`. That is unknown once
    /// `level` has left the window.
    pub(crate) fn has_single_miss_after(&self, level: Level) -> bool {
        let is_in_window = self
            .newest
            .is_some_and(|newest| newest.get().abs_diff(level.get()) <= Self::WINDOW.into());
        is_in_window && self.levels().filter(|missed| *missed > level).count() == 1
    }

    pub(crate) fn levels(&self) -> impl Iterator<Item = Level> {
        self.offsets
            .iter()
            .filter_map(|offset| Level::new(self.newest?.get().checked_sub((*offset).into())?))
    }
}

/// The attestations that a baker has missed since it last had a clean run.
#[derive(Clone, Copy, Debug, Default, Deserialize, Eq, PartialEq, Serialize)]
pub struct MissStreak {
    pub count: u32,
    /// The number of minutes in which something was missed.
    pub(crate) minutes: u32,
    minutes_since_miss: u32,
    /// Our key's count of attestations at the last miss or reset.
    attested: u32,
}

impl MissStreak {
    /// A streak ends after this many attestations, or more than this many minutes, without a miss.
    const RECOVERY_ATTESTATIONS: u32 = 5;
    const RECOVERY_MINUTES: u32 = 5;

    /// We can't see another signer's successes, so its streak ends after this long without a miss.
    /// Even the smallest baker almost always has rights in that time.
    const OTHER_SIGNER_RECOVERY_MINUTES: u32 = 3;

    /// This many misses in one minute, with nothing signed, mean that the baker is down.
    const BAKER_DOWN_MISSES: u32 = 3;

    /// Adds the misses of the past minute. `attested` is the count of attestations of the key that
    /// signs for the baker, unless another signer has that key.
    pub fn record_minute(&mut self, missed: u32, attested: Option<u32>) {
        // The count restarts with each period, so it can be below the previous one. `signed` is then
        // only a sign of change, not an exact number.
        let signed = attested.map(|count| count.abs_diff(self.attested));

        // A small baker rarely has attestation rights, so one minute without a miss proves little.
        if missed == 0 {
            self.minutes_since_miss = self.minutes_since_miss.saturating_add(1);
            if !self.has_recovered(signed) {
                return;
            }
        }

        // A baker that is down is reported as a different problem.
        let is_baker_down = missed >= Self::BAKER_DOWN_MISSES && signed == Some(0);
        if missed == 0 || is_baker_down {
            *self = Self::default();
        } else {
            self.count = self.count.saturating_add(missed);
            self.minutes = self.minutes.saturating_add(1);
            self.minutes_since_miss = 0;
        }
        self.attested = attested.unwrap_or(0);
    }

    const fn has_recovered(&self, signed: Option<u32>) -> bool {
        match signed {
            Some(signed) => {
                signed >= Self::RECOVERY_ATTESTATIONS
                    || self.minutes_since_miss > Self::RECOVERY_MINUTES
            }
            None => self.minutes_since_miss >= Self::OTHER_SIGNER_RECOVERY_MINUTES,
        }
    }
}

/// The blocks that a key was due to bake in round 0, and that another baker ended up baking.
#[derive(Clone, Debug, Default, Deserialize, Eq, PartialEq, Serialize)]
pub struct LostBlocks {
    /// The last lost level, and those in the 100 levels before it, in ascending order.
    pub(crate) levels: Vec<Level>,
    /// How many have been lost since the key last baked a block.
    pub(crate) in_a_row: u32,
}

impl LostBlocks {
    pub fn record_loss(&mut self, level: Level) {
        self.in_a_row = self.in_a_row.saturating_add(1);
        self.levels
            .retain(|earlier| level.get().abs_diff(earlier.get()) <= RecentMisses::WINDOW.into());
        self.levels.push(level);
    }

    pub const fn record_success(&mut self) {
        self.in_a_row = 0;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn misses_add_up_while_the_key_signs() {
        let minutes = [
            (10, 10, 10),
            (10, 8, 18),
            (10, 0, 0),
            (1, 1, 1),
            (1, 0, 1),
            (0, 1, 2),
            (0, 10, 0),
            (4, 6, 6),
        ];

        let mut streak = MissStreak::default();
        let mut attested = 0;
        for (signed, missed, expected) in minutes {
            attested += signed;
            streak.record_minute(missed, Some(attested));
            assert_eq!(streak.count, expected, "{signed} signed, {missed} missed");
        }
    }

    #[test]
    fn a_quiet_key_takes_twice_as_long_to_recover_as_another_signer() {
        for (attested, expected_minutes) in [(Some(0), 6), (None, 3)] {
            let mut streak = MissStreak::default();
            streak.record_minute(1, attested);
            let minutes = (1..10).find(|_| {
                streak.record_minute(0, attested);
                streak.count == 0
            });
            assert_eq!(minutes, Some(expected_minutes));
        }
    }
}
