//! The tally of the attestations and blocks that one key has signed today.

use raft_store::state_machine::GRANTED_LEVELS_MAX;
use serde::{Deserialize, Serialize};
use status::{BakerLink, LostBlocks};
use tezos::{ChainId, Level};

use super::SECONDS_PER_DAY;

#[derive(Clone, Debug, Deserialize, Eq, PartialEq, Serialize)]
pub(crate) struct KeyTally {
    pub(crate) chain: ChainId,
    pub(crate) baker: Option<BakerLink>,
    pub(crate) period: TallyPeriod,
    /// Whether earlier counts of this period were lost, because all nodes were off.
    pub(crate) is_partial: bool,
    pub(crate) attestations: LevelCounter,
    /// The key's blocks that made it into the chain or, without an octez-node, those it signed.
    pub(crate) blocks: LevelCounter,
    /// The blocks that were due and are not in the chain, if the octez-node lists the rights.
    pub(crate) blocks_missed: Option<u32>,
    /// The last level whose block was looked up. Unlike `blocks`, it outlasts the cycle.
    pub(crate) last_judged_block: Option<Level>,
    /// The lost blocks, and when the last one was found.
    pub(crate) lost_blocks: Option<(LostBlocks, u64)>,
    /// The key's last attestation, if octez-node no longer has the block that names its baker.
    pub(crate) pruned_attestation: Option<Level>,
    /// The earliest level that the key is known to have attested in this cluster.
    pub(crate) earliest_attestation: Option<Level>,
    /// The level around which all nodes went off, if this tally began after such an outage.
    pub(crate) outage_began: Option<Level>,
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

impl KeyTally {
    pub(crate) fn new(chain: ChainId, now_s: u64, is_partial: bool) -> Self {
        Self {
            chain,
            baker: None,
            period: TallyPeriod::Date(now_s / SECONDS_PER_DAY),
            is_partial,
            attestations: LevelCounter::default(),
            blocks: LevelCounter::default(),
            blocks_missed: None,
            last_judged_block: None,
            lost_blocks: None,
            pruned_attestation: None,
            earliest_attestation: None,
            outage_began: None,
        }
    }

    /// Resets the counts at midnight UTC, and returns the finished tally. One that counts by cycle
    /// falls back to dates only once the cycle is no longer known.
    pub(crate) fn set_time(&mut self, now_s: u64, is_cycle_known: bool) -> Option<Self> {
        let today = now_s / SECONDS_PER_DAY;
        let is_over = match self.period {
            TallyPeriod::Date(day) => day < today,
            TallyPeriod::Cycle(_) => !is_cycle_known,
        };
        if !is_over {
            return None;
        }

        let finished = self.clone();
        self.is_partial = matches!(self.period, TallyPeriod::Cycle(_));
        self.period = TallyPeriod::Date(today);
        self.attestations.count = 0;
        self.blocks.count = 0;
        self.blocks_missed = None;
        Some(finished)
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
        let mut tally = KeyTally::new(ChainId::MAINNET, 0, true);
        tally.set_cycle(7, 90);
        tally.attestations.add(&levels(88..98));
        tally.set_cycle(7, 90);
        tally.attestations.add(&levels(95..103));
        assert_eq!((tally.attestations.count, tally.is_partial), (13, true));

        tally.set_time(SECONDS_PER_DAY, true);
        assert_eq!(tally.attestations.count, 13);

        tally.set_cycle(8, 100);
        tally.attestations.add(&levels(95..104));
        assert_eq!((tally.attestations.count, tally.is_partial), (4, false));
    }

    #[test]
    fn counts_reset_at_midnight_while_the_cycle_is_unknown() {
        let mut tally = KeyTally::new(ChainId::MAINNET, SECONDS_PER_DAY, false);
        for (now_s, last, count) in [
            (SECONDS_PER_DAY, 5, 5),
            (2 * SECONDS_PER_DAY - 1, 6, 6),
            (2 * SECONDS_PER_DAY, 8, 2),
        ] {
            tally.set_time(now_s, false);
            tally.attestations.add(&levels(1..=last));
            assert_eq!(tally.attestations.count, count);
        }
    }

    #[test]
    fn counts_fall_back_to_dates_once_the_cycle_is_unknown() {
        let mut tally = KeyTally::new(ChainId::MAINNET, 0, false);
        tally.set_cycle(7, 90);
        tally.attestations.add(&levels(90..99));

        let finished = tally.set_time(SECONDS_PER_DAY + 131, false).unwrap();
        assert_eq!(finished.attestations.count, 9);
        assert_eq!(
            (tally.period, tally.attestations.count),
            (TallyPeriod::Date(1), 0)
        );
    }
}
