//! Recognizes a baker that keeps attesting blocks, but has stopped attesting DAL slots.
//!
//! A baker whose DAL node is down still requests the same signatures, so only the chain shows the
//! loss. It pays nothing for a cycle in which the baker attested less than 64% of its slots.

use serde::{Deserialize, Serialize};
use tezos::Level;

/// How many readings a stall must span. They are five minutes apart, so a restart doesn't qualify.
const STALL_READINGS: u32 = 5;

/// How many of those readings must show newly missed slots. With little traffic or a small stake,
/// one lost attestation can be the only event in that time.
const MISSED_READINGS_MIN: u32 = 3;

/// After this many whole cycles without an attested slot, we assume that the DAL is off on purpose.
const ABANDONED_CYCLES: u32 = 2;

/// A delegate's DAL slots so far in one cycle. The cycle's last block resets both counts.
#[derive(Clone, Copy, Debug, Default, Deserialize, Eq, PartialEq, Serialize)]
pub struct DalSlots {
    pub cycle: u32,
    pub attested: u32,
    /// The slots that the network has attested, and for which the delegate was assigned shards. This
    /// stands still while the DAL has no traffic.
    pub attestable: u32,
    /// Whether the delegate has been denounced for attesting a trap, which forfeits the cycle's DAL
    /// rewards.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_denounced: bool,
}

/// What successive readings of a delegate's [`DalSlots`] have shown.
#[derive(Clone, Copy, Debug, Default, Deserialize, Eq, PartialEq, Serialize)]
pub struct DalParticipation {
    slots: DalSlots,
    /// The key's last attestation at the time of that reading.
    attested_level: Option<Level>,
    /// The last cycle in which the delegate is known to have attested a slot.
    attested_cycle: Option<u32>,
    /// The number of readings since slots began to be missed.
    elapsed_readings: u32,
    missed_readings: u32,
    is_stalled: bool,
}

impl DalParticipation {
    /// Describes a delegate that is assumed to have attested slots in `cycle`.
    pub fn assumed_in(cycle: u32) -> Self {
        Self {
            attested_cycle: Some(cycle),
            ..Self::default()
        }
    }

    /// Adds a reading, together with the last level that the delegate's key has attested.
    pub fn record(
        &mut self,
        slots: DalSlots,
        attested_level: Option<Level>,
        is_missing_attestations: bool,
    ) {
        let previous = if slots.cycle == self.slots.cycle {
            self.slots
        } else {
            DalSlots::default()
        };
        // The counts have been reset, and the next cycle is about to begin.
        if slots.attestable < previous.attestable {
            return;
        }

        // A baker that is down or keeps crashing misses its slots too, but that is a different problem.
        let is_baking = attested_level != self.attested_level && !is_missing_attestations;
        if slots.attested > previous.attested {
            *self = Self {
                attested_cycle: Some(slots.cycle),
                ..Self::default()
            };
        } else if slots.attestable > previous.attestable && is_baking {
            self.elapsed_readings = self.elapsed_readings.saturating_add(1);
            self.missed_readings = self.missed_readings.saturating_add(1);
            self.is_stalled = self.elapsed_readings >= STALL_READINGS
                && self.missed_readings >= MISSED_READINGS_MIN;
        } else if self.missed_readings > 0 && is_baking {
            self.elapsed_readings = self.elapsed_readings.saturating_add(1);
        }

        self.slots = slots;
        self.attested_level = attested_level;
    }

    /// Returns whether the delegate has recently taken part in the DAL.
    pub fn uses_dal(&self) -> bool {
        self.attested_cycle
            .is_some_and(|cycle| self.slots.cycle <= cycle.saturating_add(ABANDONED_CYCLES))
    }

    /// Returns whether a delegate that uses the DAL has stopped attesting its slots.
    pub fn has_stopped(&self) -> bool {
        self.is_stalled && self.uses_dal()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Plays one reading per character, and marks those after which a stall is reported with `!`.
    ///
    /// `a` attests slots, `m` misses some, `-` has no traffic, and `d` misses some while the baker is
    /// down. `x` misses some along with their attestations. `r` is the reset in a cycle's last
    /// block, and `c` begins the next cycle.
    #[expect(clippy::arithmetic_side_effects, reason = "a panic only fails a test")]
    fn verdicts(readings: &str) -> String {
        let mut participation = DalParticipation::default();
        let mut slots = DalSlots::default();
        let mut level = 0;

        let verdict = |reading| {
            slots.attested += u32::from(reading == 'a');
            slots.attestable += u32::from("amdx".contains(reading));
            if "rc".contains(reading) {
                slots = DalSlots {
                    cycle: slots.cycle + u32::from(reading == 'c'),
                    ..DalSlots::default()
                };
            }
            level += u32::from(reading != 'd');

            participation.record(slots, Level::new(level), reading == 'x');
            if participation.has_stopped() {
                '!'
            } else {
                '.'
            }
        };
        readings.chars().map(verdict).collect()
    }

    #[test]
    fn a_stall_lasts_until_a_slot_is_attested_or_two_whole_cycles_have_passed() {
        assert_eq!(verdicts("ammmmm-a"), ".....!!.");
        assert_eq!(verdicts("am---m---m"), ".........!");
        assert_eq!(verdicts("ammrcmm"), "......!");
        assert_eq!(verdicts("ammmmmrcmcmcm"), ".....!!!!!!..");
        assert_eq!(verdicts("aaammmmmca"), ".......!!.");
    }

    #[test]
    fn routine_events_are_no_stall() {
        for (event, readings) in [
            ("the baker has no DAL node", "mmmmmmmmcmmmmmm"),
            ("the DAL has no traffic", "a--------rc--------"),
            ("the DAL node restarts", "ammmmammm--------"),
            ("a small baker loses two attestations", "am-------m-------"),
            ("the baker keeps crashing", "axxxxxxxxm------"),
            ("the baker is down", "amddddddddm------"),
        ] {
            assert!(!verdicts(readings).contains('!'), "{event}");
        }
    }
}
