//! The exact levels at which a delegate recently missed its attestation.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};
use tezos::Level;

/// The most recent missed level, and those in the 100 levels before it.
///
/// Nodes exchange this in their status messages, so it is stored compactly. It is empty while the
/// leader runs version 0.7.0 or older, which only counts misses.
#[derive(Clone, Debug, Default, Deserialize, Eq, PartialEq, Serialize)]
#[serde(default)]
pub struct RecentMisses {
    /// The head when tracking began. Nothing is known about earlier levels.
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

    pub(crate) fn levels(&self) -> impl Iterator<Item = Level> {
        self.offsets
            .iter()
            .filter_map(|offset| Level::new(self.newest?.get().checked_sub((*offset).into())?))
    }
}
