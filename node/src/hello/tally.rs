//! Per-key counts of the attestations and blocks that were signed or missed today.
//!
//! The leader's chain monitor updates the counts, and hellos carry them to the other nodes. Nothing
//! here reads a clock: timestamps are passed in, as seconds since the Unix epoch.

use raft_store::state_machine::GRANTED_LEVELS_MAX;
use serde::{Deserialize, Serialize};
use status::{
    BakerMisses, CycleReadings, DalParticipation, Delegate, DelegateKey, LostBlocks, RecentMisses,
};
use tezos::{ChainId, Level, PublicKeyHash};

const SECONDS_PER_DAY: u64 = 86_400;

/// A synced octez-node never lags for this long. If it still reports a lower head afterward, the
/// higher head must have been wrong.
const LAG_MAX_S: u64 = 120;

/// A streak of misses ends after this many attestations, or this many minutes, without a miss.
const RECOVERY_ATTESTATIONS: u32 = 5;
const RECOVERY_MINUTES: u32 = 5;

/// This many misses in one minute, with nothing signed, mean that the baker is down.
const BAKER_DOWN_MISSES: u32 = 3;

/// The counts for one key on one chain. Each count records the level that it has reached, so a new
/// leader can continue from any copy.
#[derive(Clone, Debug, Deserialize, Eq, PartialEq, Serialize)]
pub(crate) struct Tally {
    /// Increases with every change, so that nodes can tell which of two copies is newer.
    pub(crate) version: u64,
    pub(crate) chain: ChainId,
    #[serde(rename = "day")]
    pub(crate) period: TallyPeriod,
    /// Whether earlier counts of this period were lost, because all nodes were off.
    pub(crate) is_partial: bool,
    pub(crate) attestations: LevelCounter,
    /// The key's blocks that made it into the chain or, without an octez-node, those it signed.
    pub(crate) blocks: LevelCounter,
    /// The blocks that were due and are not in the chain, if the octez-node lists the rights.
    pub(crate) blocks_missed: Option<u32>,
    /// The baker that this key signs for.
    #[serde(rename = "delegate")]
    pub(crate) delegate_address: Option<PublicKeyHash>,
    /// The chain's head at the last poll.
    pub(crate) head: Option<Level>,
    /// When `head` was observed.
    pub(crate) head_at_s: u64,
    pub(crate) missed: Option<MissedAttestations>,
    /// The number of pending denunciations against the delegate.
    pub(crate) denunciations: u32,
    /// The time of the last poll before the most recent missed attestation.
    pub(crate) missed_after_s: u64,
    #[serde(default, rename = "missing")]
    pub(crate) miss_streak: MissStreak,
    /// The delegate's keys and activation status.
    #[serde(rename = "baker")]
    pub(crate) registration: Option<Delegate>,
    /// The protocol that the chain is adopting, and its first level.
    #[serde(rename = "adoption")]
    pub(crate) upcoming_protocol: Option<(String, Level)>,
    #[serde(default)]
    pub(crate) recent_misses: RecentMisses,
    /// Whether octez-node's head has stopped advancing, so that an unchanged `missed` proves
    /// nothing.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(crate) is_stalled: bool,
    /// The baker that this key is meant for, if the chain doesn't list the key for it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) unlisted_by: Option<PublicKeyHash>,
    /// The keys that the chain lists for that baker instead.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub(crate) listed_instead: Vec<DelegateKey>,
    /// The first level of the cycle in which a pending key becomes active.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) activation_level: Option<Level>,
    /// Missed attestations below this level are accounted for.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) misses_counted_below: Option<Level>,
    /// Set while `missed` describes a baker that this key isn't signing for.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) baker_misses: Option<BakerMisses>,
    /// The last level whose block was looked up. Unlike `blocks`, it outlasts the cycle.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) last_judged_block: Option<Level>,
    /// The lost blocks, and when the last one was found.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) lost_blocks: Option<(LostBlocks, u64)>,
    /// Why octez-node's list of the delegate's keys couldn't be understood.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) delegate_keys_error: Option<String>,
    /// The delegate's DAL participation, and when it was last read.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) dal: Option<(DalParticipation, u64)>,
    /// The key's last attestation, if octez-node no longer has the block that names its delegate.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) pruned_attestation: Option<Level>,
    /// The delegate's slots in the current cycle.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) cycle_readings: Option<CycleReadings>,
    /// The earliest level that the key is known to have attested in this cluster.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) earliest_attestation: Option<Level>,
}

/// A streak of attestations that the chain counted as missed even though the key was signing.
#[derive(Clone, Copy, Debug, Default, Deserialize, Eq, PartialEq, Serialize)]
pub(crate) struct MissStreak {
    pub(crate) count: u32,
    /// The key's attestation count at the last miss or reset.
    attested: u32,
    /// The minutes since then.
    minutes: u32,
}

/// The period that the counts cover. The chain counts by cycle, which lasts a day on Mainnet.
#[derive(Clone, Copy, Debug, Deserialize, Eq, PartialEq, Serialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum TallyPeriod {
    Cycle(u32),
    /// Days since the Unix epoch, used while the cycle is unknown.
    Date(u64),
}

/// A counter that counts each level at most once.
#[derive(Clone, Copy, Debug, Default, Deserialize, Eq, PartialEq, Serialize)]
pub(crate) struct LevelCounter {
    pub(crate) count: u32,
    /// The first level that is not counted yet.
    pub(crate) next: u32,
}

/// The attestations that the chain counts as missed in this cycle.
#[derive(Clone, Copy, Debug, Deserialize, Eq, PartialEq, Serialize)]
pub(crate) struct MissedAttestations {
    pub(crate) levels: u32,
    /// When octez-node reported this.
    pub(crate) at_s: u64,
}

impl LevelCounter {
    /// Creates a counter that ignores the levels below `next`.
    pub(crate) const fn starting_at(next: u32) -> Self {
        Self { count: 0, next }
    }

    /// Counts the levels that haven't been seen yet. `levels` must be in ascending order.
    pub(crate) fn add(&mut self, levels: &[Level]) {
        for level in levels {
            self.advance_past(*level, true);
        }
    }

    /// Corrects the count for a period that turns out to have ended at `last`, by taking back the
    /// `recent` levels after it.
    pub(crate) fn end_at(&mut self, last: u32, recent: &[Level]) {
        self.add(recent);
        for _ in recent.iter().filter(|level| level.get() > last) {
            self.count = self.count.saturating_sub(1);
        }
    }

    /// Advances past `level` if it hasn't been seen yet, and counts it if `should_count` is set.
    pub(crate) fn advance_past(&mut self, level: Level, should_count: bool) {
        if level.get() >= self.next {
            self.count = self.count.saturating_add(should_count.into());
            self.next = level.get().saturating_add(1);
        }
    }
}

impl Tally {
    pub(crate) fn new(chain: ChainId, now_s: u64, is_partial: bool) -> Self {
        Self {
            version: 0,
            chain,
            period: TallyPeriod::Date(now_s / SECONDS_PER_DAY),
            is_partial,
            attestations: LevelCounter::default(),
            blocks: LevelCounter::default(),
            blocks_missed: None,
            delegate_address: None,
            head: None,
            head_at_s: 0,
            missed: None,
            denunciations: 0,
            missed_after_s: 0,
            miss_streak: MissStreak::default(),
            registration: None,
            unlisted_by: None,
            listed_instead: Vec::new(),
            activation_level: None,
            upcoming_protocol: None,
            recent_misses: RecentMisses::default(),
            is_stalled: false,
            misses_counted_below: None,
            baker_misses: None,
            last_judged_block: None,
            lost_blocks: None,
            delegate_keys_error: None,
            dal: None,
            pruned_attestation: None,
            cycle_readings: None,
            earliest_attestation: None,
        }
    }

    /// Returns the key's delegate, or else the baker that has yet to register the key.
    pub(crate) fn baker(&self) -> Option<PublicKeyHash> {
        self.delegate_address.or(self.unlisted_by)
    }

    /// Returns whether the last reading showed that the delegate has no rights in this cycle.
    pub(crate) fn has_no_rights(&self) -> bool {
        self.cycle_readings
            .as_ref()
            .is_some_and(CycleReadings::has_no_rights)
    }

    /// Resets the counts at midnight UTC. A tally that counts by cycle falls back to dates only
    /// after a full day without a response from octez-node.
    pub(crate) fn set_time(&mut self, now_s: u64) {
        let today = now_s / SECONDS_PER_DAY;
        let is_over = match self.period {
            TallyPeriod::Date(day) => day < today,
            TallyPeriod::Cycle(_) => now_s.saturating_sub(self.head_at_s) > SECONDS_PER_DAY,
        };
        if !is_over {
            return;
        }

        self.is_partial = matches!(self.period, TallyPeriod::Cycle(_));
        self.period = TallyPeriod::Date(today);
        self.attestations.count = 0;
        self.blocks.count = 0;
        self.blocks_missed = None;
        self.denunciations = 0;
    }

    /// Records the chain's head. Returns `false` and ignores it if this node's octez-node lags
    /// behind the one that the previous leader used.
    pub(crate) fn set_head(&mut self, head: Level, now_s: u64) -> bool {
        let is_recent = now_s.saturating_sub(self.head_at_s) < LAG_MAX_S;
        if is_recent && Some(head) < self.head {
            return false;
        }

        self.head = Some(head);
        self.head_at_s = now_s;
        true
    }

    /// Records the current cycle, and resets the counts if it has changed.
    pub(crate) fn set_cycle(&mut self, cycle: u32, first_level: u32) {
        match self.period {
            TallyPeriod::Cycle(previous) if previous == cycle => return,
            TallyPeriod::Cycle(_) => self.is_partial = false,
            // The cycle is recounted from the replicated state, which keeps only recent levels.
            TallyPeriod::Date(_) => {
                self.is_partial |= self.attestations.count > GRANTED_LEVELS_MAX.into()
            }
        }

        self.period = TallyPeriod::Cycle(cycle);
        self.attestations = LevelCounter::starting_at(first_level);
        self.blocks = LevelCounter::starting_at(first_level);
        self.blocks_missed = None;
        self.cycle_readings = None;
        // The chain's count restarts with the cycle. With `None` instead of zero, the cycle's first
        // misses could be taken for a baseline.
        if let Some(missed) = &mut self.missed {
            missed.levels = 0;
        }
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

    /// Updates the streak with the attestations that were missed in the past minute.
    ///
    /// New misses extend the streak, unless they show that the baker is down, which ends it. A
    /// minute without misses ends it only once either recovery threshold has been reached.
    pub(crate) fn update_miss_streak(&mut self, new_misses: u32) {
        let streak = &mut self.miss_streak;
        // The count restarts with each period, so it can be below `attested`. `signed` is then only
        // a sign of change, not an exact number.
        let signed = self.attestations.count.abs_diff(streak.attested);

        // A small baker rarely has attestation rights, so one minute without a miss proves little.
        if new_misses == 0 && signed < RECOVERY_ATTESTATIONS && streak.minutes < RECOVERY_MINUTES {
            streak.minutes = streak.minutes.saturating_add(1);
            return;
        }

        // A baker that is down is reported as a different problem.
        let is_baker_down = new_misses >= BAKER_DOWN_MISSES && signed == 0;
        if new_misses == 0 || is_baker_down {
            streak.count = 0;
        } else {
            streak.count = streak.count.saturating_add(new_misses);
        }
        streak.attested = self.attestations.count;
        streak.minutes = 0;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn levels(levels: impl IntoIterator<Item = u32>) -> Vec<Level> {
        levels.into_iter().filter_map(Level::new).collect()
    }

    #[test]
    fn a_level_counts_once_and_for_its_own_cycle() {
        let mut tally = Tally::new(ChainId::MAINNET, 0, true);
        tally.set_cycle(7, 90);
        tally.attestations.add(&levels(88..98));
        tally.set_cycle(7, 90);
        tally.attestations.add(&levels(95..103));
        assert_eq!((tally.attestations.count, tally.is_partial), (13, true));

        tally.set_time(SECONDS_PER_DAY);
        assert_eq!(tally.attestations.count, 13);

        tally.set_cycle(8, 100);
        tally.attestations.add(&levels(95..104));
        assert_eq!((tally.attestations.count, tally.is_partial), (4, false));
    }

    #[test]
    fn counts_reset_at_midnight_while_the_cycle_is_unknown() {
        let mut tally = Tally::new(ChainId::MAINNET, SECONDS_PER_DAY, false);
        for (now_s, last, count) in [
            (SECONDS_PER_DAY, 5, 5),
            (2 * SECONDS_PER_DAY - 1, 6, 6),
            (2 * SECONDS_PER_DAY, 8, 2),
        ] {
            tally.set_time(now_s);
            tally.attestations.add(&levels(1..=last));
            assert_eq!(tally.attestations.count, count);
        }
    }

    #[test]
    fn a_lagging_head_is_ignored_and_a_stale_cycle_expires() {
        let mut tally = Tally::new(ChainId::MAINNET, 0, false);
        for (head, now_s, counts) in [(100, 10, true), (99, 70, false), (99, 130, true)] {
            assert_eq!(tally.set_head(Level::new(head).unwrap(), now_s), counts);
        }

        tally.set_cycle(7, 90);
        tally.attestations.add(&levels(90..99));
        tally.set_time(SECONDS_PER_DAY + 131);
        assert_eq!(
            (tally.period, tally.attestations.count),
            (TallyPeriod::Date(1), 0)
        );
    }

    #[test]
    fn misses_add_up_while_the_key_signs() {
        let mut tally = Tally::new(ChainId::MAINNET, 0, false);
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

        for (signed, missed, missing) in minutes {
            tally.attestations.count += signed;
            tally.update_miss_streak(missed);
            assert_eq!(
                tally.miss_streak.count, missing,
                "{signed} signed, {missed} missed"
            );
        }
    }

    #[test]
    fn only_misses_since_the_previous_poll_are_new() {
        let mut tally = Tally::new(ChainId::MAINNET, 0, false);
        tally.set_cycle(7, 90);
        for (levels, at_s, missed_after_s) in [(40, 60, 0), (43, 120, 60), (43, 180, 60)] {
            tally.set_missed(levels, at_s);
            assert_eq!(tally.missed_after_s, missed_after_s);
        }

        tally.set_cycle(8, 100);
        tally.set_missed(2, 240);
        assert_eq!(tally.missed_after_s, 180);
    }
}
