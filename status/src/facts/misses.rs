//! What a delegate has recently missed. The chain monitor updates these records, and nodes exchange
//! them in their status messages.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};
use tezos::{Level, PublicKeyHash};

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

/// A run of attestations that a baker has missed while none of our keys was signing for it.
#[derive(Clone, Copy, Debug, Deserialize, Eq, PartialEq, Serialize)]
pub struct BakerMisses {
    pub baker: PublicKeyHash,
    pub(crate) count: u32,
    /// The number of minutes in which something was missed.
    pub(crate) minutes: u32,
    minutes_since_miss: u32,
}

impl BakerMisses {
    /// We can't see another signer's successes, so a run ends after this long without a miss. Even
    /// the smallest baker almost always has rights in that time.
    const RECOVERY_MINUTES: u32 = 3;

    pub const fn new(baker: PublicKeyHash) -> Self {
        Self {
            baker,
            count: 0,
            minutes: 0,
            minutes_since_miss: 0,
        }
    }

    pub const fn record_minute(&mut self, missed: u32) {
        if missed > 0 {
            self.count = self.count.saturating_add(missed);
            self.minutes = self.minutes.saturating_add(1);
            self.minutes_since_miss = 0;
            return;
        }

        self.minutes_since_miss = self.minutes_since_miss.saturating_add(1);
        if self.minutes_since_miss >= Self::RECOVERY_MINUTES {
            *self = Self::new(self.baker);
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
