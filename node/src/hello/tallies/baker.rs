//! The tally of one baker on the monitored chain.

use serde::{Deserialize, Serialize};
use status::{CycleReadings, DalParticipation, DelegateKey, MissStreak, RecentMisses};
use tezos::{Level, PublicKeyHash};

#[derive(Clone, Debug, Default, Deserialize, Eq, PartialEq, Serialize)]
#[serde(default)]
pub(crate) struct BakerTally {
    /// Whether the baker is no longer watched, because its keys are disabled and deleted.
    pub(crate) has_left: bool,
    /// Its active and pending keys. Empty if octez-node doesn't report them.
    pub(crate) keys: Vec<DelegateKey>,
    /// Why octez-node's list of those keys couldn't be understood.
    pub(crate) keys_error: Option<String>,
    pub(crate) is_deactivated: bool,
    /// When its keys and its baking power were last due to be read in this cycle, or 0.
    pub(crate) refreshed_at_s: u64,
    /// The number of pending denunciations.
    pub(crate) denunciations: u32,
    /// The cycle that the counts belong to.
    pub(crate) cycle: Option<u32>,
    pub(crate) missed: Option<MissedAttestations>,
    /// Missed attestations below this level are accounted for.
    pub(crate) misses_counted_below: Option<Level>,
    /// Our key that signs for it. The next three fields cover only that key's time.
    pub(crate) signer: Option<PublicKeyHash>,
    /// The time of the last check before the most recent missed attestation.
    pub(crate) missed_after_s: u64,
    pub(crate) recent_misses: RecentMisses,
    pub(crate) miss_streak: MissStreak,
    /// Its slots in the current cycle.
    pub(crate) readings: Option<CycleReadings>,
    /// Its DAL participation, and when that was last read.
    pub(crate) dal: Option<(DalParticipation, u64)>,
}

/// The attestations that the chain counts as missed in this cycle.
#[derive(Clone, Copy, Debug, Deserialize, Eq, PartialEq, Serialize)]
pub(crate) struct MissedAttestations {
    pub(crate) levels: u32,
    /// When octez-node reported this.
    pub(crate) at_s: u64,
}

impl BakerTally {
    /// Returns whether the last reading showed that the baker has no rights in this cycle.
    pub(crate) fn has_no_rights(&self) -> bool {
        self.readings
            .as_ref()
            .is_some_and(CycleReadings::has_no_rights)
    }

    /// Records the current cycle, and resets the counts if it has changed.
    pub(crate) fn set_cycle(&mut self, cycle: u32) {
        if self.cycle.replace(cycle) == Some(cycle) {
            return;
        }

        self.refreshed_at_s = 0;
        self.readings = None;
        // The chain's count restarts with the cycle. With `None` instead of zero, the cycle's first
        // misses could be taken for a baseline.
        if let Some(missed) = &mut self.missed {
            missed.levels = 0;
        }
    }

    /// Records who signs for the baker, and returns whether that has changed.
    pub(crate) fn set_signer(&mut self, signer: Option<PublicKeyHash>) -> bool {
        if self.signer == signer {
            return false;
        }

        // Earlier misses must not suggest that the new signer has stopped.
        self.signer = signer;
        self.missed_after_s = 0;
        self.recent_misses = RecentMisses::default();
        self.miss_streak = MissStreak::default();
        true
    }

    /// Records the chain's total of missed attestations. The first total doesn't date a miss,
    /// because its misses could be from any time in the cycle.
    pub(crate) const fn set_missed(&mut self, levels: u32, at_s: u64) {
        if let Some(previous) = self.missed.replace(MissedAttestations { levels, at_s })
            && levels > previous.levels
        {
            self.missed_after_s = previous.at_s;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_misses_since_the_previous_poll_are_new() {
        let mut tally = BakerTally::default();
        tally.set_cycle(7);
        for (levels, at_s, missed_after_s) in [(40, 60, 0), (43, 120, 60), (43, 180, 60)] {
            tally.set_missed(levels, at_s);
            assert_eq!(tally.missed_after_s, missed_after_s);
        }

        tally.set_cycle(8);
        tally.set_missed(2, 240);
        assert_eq!(tally.missed_after_s, 180);
    }
}
