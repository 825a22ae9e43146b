//! What one key has signed and missed today. These functions are pure.

use raft_store::state_machine::GRANTED_LEVELS_MAX;
use serde::{Deserialize, Serialize};
use status::{Baker, RecentMisses};
use tezos::{ChainId, Level, PublicKeyHash};

/// The counts of one key on one chain. It says up to which level it has counted, so the next leader can
/// continue with any copy.
#[derive(Clone, Debug, Deserialize, Eq, PartialEq, Serialize)]
pub(crate) struct Tally {
    /// Rises with each change. Of two copies, the higher one counts.
    pub(crate) version: u64,
    pub(crate) chain: ChainId,
    pub(crate) day: Day,
    /// Whether earlier counts of this day were lost, because all nodes were off.
    pub(crate) is_partial: bool,
    pub(crate) attestations: Count,
    /// The blocks in the chain. Without an octez-node, those that were signed.
    pub(crate) blocks: Count,
    /// The blocks that were due and are not in the chain, if the octez-node lists the rights.
    pub(crate) blocks_missed: Option<u32>,
    /// The baker that this key signs for.
    pub(crate) delegate: Option<PublicKeyHash>,
    /// The head of the chain when it was last asked.
    pub(crate) head: Option<Level>,
    /// When that was, in seconds since 1970.
    pub(crate) head_at_s: u64,
    /// The last answer about the delegate.
    pub(crate) missed: Option<Missed>,
    /// The number of its pending denunciations.
    pub(crate) denunciations: u32,
    /// The delegate has missed an attestation after this time, in seconds since 1970.
    pub(crate) missed_after_s: u64,
    /// The misses while the key signs.
    #[serde(default)]
    pub(crate) missing: Missing,
    /// More about the delegate.
    pub(crate) baker: Option<Baker>,
    /// The protocol that the chain is adopting, and its first level.
    pub(crate) adoption: Option<(String, Level)>,
    /// Versions up to 0.7.0 neither send nor keep this.
    #[serde(default)]
    pub(crate) recent_misses: RecentMisses,
}

/// The attestations that were missed since a key last worked well.
#[derive(Clone, Copy, Debug, Default, Deserialize, Eq, PartialEq, Serialize)]
pub(crate) struct Missing {
    pub(crate) count: u32,
    /// The number of attestations when the last one was missed.
    attested: u32,
    /// The minutes since then.
    minutes: u32,
}

/// The time that the counts are for. The chain counts by cycles, which take a day on Mainnet.
#[derive(Clone, Copy, Debug, Deserialize, Eq, PartialEq, Serialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum Day {
    Cycle(u32),
    /// Days since 1970, while no octez-node has answered.
    Date(u64),
}

/// A number of levels.
#[derive(Clone, Copy, Debug, Default, Deserialize, Eq, PartialEq, Serialize)]
pub(crate) struct Count {
    pub(crate) count: u32,
    /// The first level that is not counted yet.
    pub(crate) next: u32,
}

/// The attestations that the chain counts as missed in this cycle.
#[derive(Clone, Copy, Debug, Deserialize, Eq, PartialEq, Serialize)]
pub(crate) struct Missed {
    pub(crate) levels: u32,
    /// When the octez-node said so, in seconds since 1970.
    pub(crate) at_s: u64,
}

const DAY_S: u64 = 86_400;

/// Longer than a synced octez-node lags. After that, the higher head was wrong.
const LAG_MAX_S: u64 = 120;

impl Count {
    /// Starts to count at this level.
    pub(crate) const fn from(next: u32) -> Self {
        Self { count: 0, next }
    }

    /// Counts those of these rising levels that are new.
    pub(crate) fn add(&mut self, levels: &[Level]) {
        levels.iter().for_each(|level| self.pass(*level, true));
    }

    /// Moves past a level, unless that is done, and counts it or not.
    pub(crate) fn pass(&mut self, level: Level, counts: bool) {
        if level.get() >= self.next {
            self.count = self.count.saturating_add(counts.into());
            self.next = level.get().saturating_add(1);
        }
    }
}

impl Tally {
    pub(crate) fn new(chain: ChainId, now_s: u64, is_partial: bool) -> Self {
        Self {
            version: 0,
            chain,
            day: Day::Date(now_s / DAY_S),
            is_partial,
            attestations: Count::default(),
            blocks: Count::default(),
            blocks_missed: None,
            delegate: None,
            head: None,
            head_at_s: 0,
            missed: None,
            denunciations: 0,
            missed_after_s: 0,
            missing: Missing::default(),
            baker: None,
            adoption: None,
            recent_misses: RecentMisses::default(),
        }
    }

    /// Starts again at midnight UTC. If the cycle is known, that needs a day without an answer from the chain.
    pub(crate) fn set_time(&mut self, now_s: u64) {
        let today = now_s / DAY_S;
        let is_over = match self.day {
            Day::Date(day) => day < today,
            Day::Cycle(_) => now_s.saturating_sub(self.head_at_s) > DAY_S,
        };
        if is_over {
            self.is_partial = matches!(self.day, Day::Cycle(_));
            (self.day, self.blocks_missed, self.denunciations) = (Day::Date(today), None, 0);
            (self.attestations.count, self.blocks.count) = (0, 0);
        }
    }

    /// Takes the head of the chain. Returns false if the octez-node lags behind the one of the last leader.
    pub(crate) fn set_head(&mut self, head: Level, now_s: u64) -> bool {
        let is_recent = now_s.saturating_sub(self.head_at_s) < LAG_MAX_S;
        let lags = is_recent && Some(head) < self.head;
        if !lags {
            (self.head, self.head_at_s) = (Some(head), now_s);
        }
        !lags
    }

    /// Starts again if this is another cycle. `first` is its first level.
    pub(crate) fn set_cycle(&mut self, cycle: u32, first: u32) {
        match self.day {
            Day::Cycle(before) if before == cycle => return,
            Day::Cycle(_) => self.is_partial = false,
            // The nodes remember only the last levels, and the count may go further back.
            Day::Date(_) => self.is_partial |= self.attestations.count > GRANTED_LEVELS_MAX.into(),
        }
        (self.attestations, self.blocks) = (Count::from(first), Count::from(first));
        (self.day, self.blocks_missed) = (Day::Cycle(cycle), None);
        if let Some(missed) = &mut self.missed {
            missed.levels = 0;
        }
    }

    /// Takes the number of missed attestations from the chain. Returns how many of them are new.
    pub(crate) fn set_missed(&mut self, levels: u32, at_s: u64) -> u32 {
        let Some(before) = self.missed.replace(Missed { levels, at_s }) else {
            return 0;
        };
        if levels > before.levels {
            self.missed_after_s = before.at_s;
        }
        levels.saturating_sub(before.levels)
    }

    /// Takes the misses of one more minute.
    pub(crate) fn add_missing(&mut self, new: u32) {
        let (before, attested) = (self.missing, self.attestations.count);
        let signed = attested.abs_diff(before.attested);
        self.missing = match new {
            // A small baker has few turns, so a minute without a miss says little.
            0 if signed < 5 && before.minutes < 5 => Missing {
                minutes: before.minutes.saturating_add(1),
                ..before
            },
            // All is well, or the baker is off, which is another problem.
            _ if new == 0 || new >= 3 && signed == 0 => Missing {
                attested,
                ..Missing::default()
            },
            _ => Missing {
                count: before.count.saturating_add(new),
                attested,
                minutes: 0,
            },
        };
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
        tally.set_time(DAY_S);
        assert_eq!(tally.attestations.count, 13);
        tally.set_cycle(8, 100);
        tally.attestations.add(&levels(95..104));
        assert_eq!((tally.attestations.count, tally.is_partial), (4, false));
    }

    #[test]
    fn without_a_cycle_the_count_starts_again_at_midnight() {
        let mut tally = Tally::new(ChainId::MAINNET, DAY_S, false);
        for (now_s, last, count) in [(DAY_S, 5, 5), (2 * DAY_S - 1, 6, 6), (2 * DAY_S, 8, 2)] {
            tally.set_time(now_s);
            tally.attestations.add(&levels(1..=last));
            assert_eq!(tally.attestations.count, count);
        }
    }

    #[test]
    fn a_head_counts_unless_it_lags_or_is_a_day_old() {
        let mut tally = Tally::new(ChainId::MAINNET, 0, false);
        for (head, now_s, counts) in [(100, 10, true), (99, 70, false), (99, 130, true)] {
            assert_eq!(tally.set_head(Level::new(head).unwrap(), now_s), counts);
        }
        tally.set_cycle(7, 90);
        tally.attestations.add(&levels(90..99));
        tally.set_time(DAY_S + 131);
        assert_eq!((tally.day, tally.attestations.count), (Day::Date(1), 0));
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
            tally.add_missing(missed);
            assert_eq!(
                tally.missing.count, missing,
                "{signed} signed, {missed} missed"
            );
        }
    }

    #[test]
    fn only_attestations_that_were_missed_since_are_new() {
        let mut tally = Tally::new(ChainId::MAINNET, 0, false);
        tally.set_cycle(7, 90);
        assert_eq!(tally.set_missed(40, 60), 0);
        assert_eq!((tally.set_missed(43, 120), tally.missed_after_s), (3, 60));
        assert_eq!((tally.set_missed(43, 180), tally.missed_after_s), (0, 60));
        tally.set_cycle(8, 100);
        assert_eq!((tally.set_missed(2, 240), tally.missed_after_s), (2, 180));
    }
}
