//! Judges a baker's recent rate of misses, from successive readings of its slots in one cycle.

use serde::{Deserialize, Serialize};

use super::BLOCK_TIME_S;

/// A baker is *still missing* slots if it has missed this share of those in the [`WINDOW_LEVELS`].
const STILL_MISSING_PERCENT: u32 = 20;

/// A lower rate counts too if it is *steady*, and would exhaust the allowance. It must show in this many
/// of the recent readings, and in more than the few slots that any baker can miss.
const STEADY_READINGS_MIN: usize = 3;
const STEADY_SLOTS_MIN: u32 = 3;

/// A healthy baker misses up to 1% of its slots, which can look like this much for half an hour. Only half
/// of a lower rate is therefore expected to last. If all of it lasts, that half still exceeds what is left
/// of the allowance before the allowance runs out.
const STRAY_PERCENT_MAX: u32 = 3;

/// Half an hour on Mainnet.
pub(super) const WINDOW_LEVELS: u64 = 30 * 60 / BLOCK_TIME_S;

/// The levels between the readings that we keep. They travel in every status message, so they must
/// be few.
const KEPT_READING_LEVELS: u64 = WINDOW_LEVELS / 8;

/// The elapsed levels, the missed slots and the slots that were due, all since the cycle began. This
/// is a tuple because its JSON is much shorter that way.
#[derive(Clone, Copy, Debug, Default, Deserialize, Eq, PartialEq, Serialize)]
pub(super) struct Reading(pub(super) u32, pub(super) u32, pub(super) u32);

impl Reading {
    const fn minus(self, other: Self) -> Self {
        Self(
            self.0.saturating_sub(other.0),
            self.1.saturating_sub(other.1),
            self.2.saturating_sub(other.2),
        )
    }
}

/// Enough readings to tell what was missed in the [`WINDOW_LEVELS`].
#[derive(Clone, Debug, Default, Deserialize, Eq, PartialEq, Serialize)]
pub(super) struct RecentReadings {
    /// In ascending order. The first is the last one from before the window, if we have any.
    kept: Vec<Reading>,
    pub(super) latest: Option<Reading>,
}

impl RecentReadings {
    pub(super) fn add(&mut self, reading: Reading) {
        let Reading(now, ..) = reading;
        let age = |Reading(then, ..): &Reading| u64::from(now.saturating_sub(*then));

        self.latest = Some(reading);
        if self
            .kept
            .last()
            .is_none_or(|last| age(last) >= KEPT_READING_LEVELS)
        {
            self.kept.push(reading);
        }
        while self
            .kept
            .get(1)
            .is_some_and(|second| age(second) >= WINDOW_LEVELS)
        {
            self.kept.remove(0);
        }
    }

    pub(super) fn forget_history(&mut self) {
        self.kept = Vec::from_iter(self.latest);
    }

    /// Returns how many of the kept readings have shown new misses.
    pub(super) fn missed_readings(&self) -> usize {
        let pairs = self.kept.iter().zip(self.kept.iter().skip(1));
        pairs
            .filter(|(Reading(_, before, _), Reading(_, after, _))| after > before)
            .count()
    }

    /// Returns whether the recent misses are either many, or would use up the `slots_left` before the
    /// cycle has reached its `length`.
    pub(super) fn is_still_missing(&self, slots_left: Option<u32>, length: Option<u32>) -> bool {
        let expected = length.and_then(|length| self.expected_misses(length));
        self.is_missing_within(WINDOW_LEVELS)
            || expected
                .zip(slots_left)
                .is_some_and(|(expected, left)| expected > left)
    }

    /// Returns how many more slots the cycle will lose at the recent rate, if that is steady.
    ///
    /// One short outage spans two readings, and says nothing about the rest of the cycle. The rate
    /// therefore leaves out the two consecutive ones with the most misses.
    fn expected_misses(&self, length: u32) -> Option<u32> {
        let latest @ Reading(now, ..) = self.latest?;
        let readings = || self.kept.iter().copied().chain([latest]);
        let worst = readings()
            .zip(readings().skip(2))
            .map(|(before, after)| after.minus(before))
            .max_by_key(|Reading(_, missed, _)| *missed)?;
        let Reading(levels, missed, due) = latest.minus(*self.kept.first()?).minus(worst);

        if self.missed_readings() < STEADY_READINGS_MIN || missed < STEADY_SLOTS_MIN {
            return None;
        }

        let expected = scale(missed, length.saturating_sub(now).into(), levels.into())?;
        let may_be_stray = percent(missed, due)? < STRAY_PERCENT_MAX;
        Some(if may_be_stray { expected / 2 } else { expected })
    }

    /// Returns whether a substantial share of the slots in about this many `levels` was missed.
    pub(super) fn is_missing_within(&self, levels: u64) -> bool {
        let Some(latest @ Reading(now, ..)) = self.latest else {
            return false;
        };
        let is_old_enough =
            |Reading(then, ..): &&Reading| u64::from(now.saturating_sub(*then)) >= levels;
        let baseline = self.kept.iter().rfind(is_old_enough);
        let Some(baseline) = baseline.or_else(|| self.kept.first()) else {
            return false;
        };

        let Reading(_, missed, due) = latest.minus(*baseline);
        percent(missed, due).is_some_and(|percent| percent >= STILL_MISSING_PERCENT)
    }
}

pub(super) fn percent(part: u32, whole: u32) -> Option<u32> {
    scale(part, 100, whole.into())
}

/// Multiplies by a fraction, and rounds down. Returns `None` if the denominator is 0.
pub(super) fn scale(value: u32, numerator: u64, denominator: u64) -> Option<u32> {
    let scaled = u64::from(value)
        .saturating_mul(numerator)
        .checked_div(denominator)?;
    Some(u32::try_from(scaled).unwrap_or(u32::MAX))
}
