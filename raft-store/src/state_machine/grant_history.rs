//! The recent history of one high watermark, for the status and the log.
//!
//! **Invariant:** snapshots don't include this history, and no signing decision reads it.

use std::collections::VecDeque;

use tezos::{Level, LevelRound, Round};

/// How many granted levels are remembered per high watermark: about 25 minutes on Mainnet.
pub const GRANTED_LEVELS_MAX: u16 = 256;

/// The grants that this node has applied since it started or received a snapshot.
#[derive(Clone, Debug, Default)]
pub struct GrantHistory {
    /// When the latest grant was proposed, in Unix seconds on the leader's clock.
    pub(super) at_s: Option<u64>,
    /// The first grant at each level, oldest first.
    grants: VecDeque<LevelRound>,
    unknown_through: Option<Level>,
}

impl GrantHistory {
    /// Forgets the grants so far, none of which is above `watermark`.
    pub(super) fn restart(&mut self, watermark: Level) {
        self.grants.clear();
        self.unknown_through = Some(watermark);
    }

    pub(super) fn record(&mut self, granted: LevelRound, at_s: u64) {
        self.at_s = Some(at_s);
        if self.grants.back().map(|last| last.level) != Some(granted.level) {
            self.grants.push_back(granted);
        }
        if self.grants.len() > GRANTED_LEVELS_MAX.into() {
            self.unknown_through = self.grants.pop_front().map(|oldest| oldest.level);
        }
    }

    /// Returns the granted levels, oldest first.
    #[must_use]
    pub fn levels(&self) -> Vec<Level> {
        self.grants.iter().map(|grant| grant.level).collect()
    }

    /// Returns the lowest round that is known to have been granted at a level.
    #[must_use]
    pub fn first_round(&self, level: Level) -> Option<Round> {
        let grant = self.grants.iter().find(|grant| grant.level == level)?;
        Some(grant.round)
    }

    /// Returns the highest level whose grant could be missing from this history.
    #[must_use]
    pub const fn unknown_through(&self) -> Option<Level> {
        self.unknown_through
    }
}
