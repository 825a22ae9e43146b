//! The tally of the chain that the leader's octez-node follows.

use serde::{Deserialize, Serialize};
use status::Cycle;
use tezos::{ChainId, Level};

use super::SECONDS_PER_DAY;

/// A synced octez-node never lags for this long. If it still reports a lower head afterward, the
/// higher head must have been wrong.
const LAG_MAX_S: u64 = 120;

#[derive(Clone, Debug, Deserialize, Eq, PartialEq, Serialize)]
pub(crate) struct ChainTally {
    pub(crate) id: ChainId,
    pub(crate) head: Level,
    /// When `head` was observed.
    pub(crate) head_at_s: u64,
    /// Whether the head has stopped advancing, so that an unchanged count of misses proves nothing.
    pub(crate) is_stalled: bool,
    /// The cycle at the last poll.
    pub(crate) cycle: Cycle,
    /// When the remaining fields were last read in this cycle, or 0.
    pub(crate) refreshed_at_s: u64,
    /// The baking power in mutez that a baker needs for rights.
    pub(crate) minimal_baking_power: Option<u64>,
    /// The protocol that the chain is adopting, and its first level.
    pub(crate) upcoming_protocol: Option<(String, Level)>,
}

impl ChainTally {
    pub(crate) const fn new(id: ChainId, cycle: Cycle) -> Self {
        Self {
            id,
            head: Level::ZERO,
            head_at_s: 0,
            is_stalled: false,
            cycle,
            refreshed_at_s: 0,
            minimal_baking_power: None,
            upcoming_protocol: None,
        }
    }

    /// Records the head. Returns `false` and ignores it if this node's octez-node lags behind the one
    /// that the previous leader used.
    pub(crate) fn set_head(&mut self, head: Level, now_s: u64) -> bool {
        let is_recent = now_s.saturating_sub(self.head_at_s) < LAG_MAX_S;
        if is_recent && head < self.head {
            return false;
        }

        self.head = head;
        self.head_at_s = now_s;
        true
    }

    pub(crate) const fn set_cycle(&mut self, cycle: Cycle) {
        if self.cycle.number != cycle.number {
            self.cycle = cycle;
            self.refreshed_at_s = 0;
        }
    }

    /// Returns the cycle, unless a full day has passed without a response from octez-node.
    pub(crate) fn current_cycle(&self, now_s: u64) -> Option<Cycle> {
        (now_s.saturating_sub(self.head_at_s) <= SECONDS_PER_DAY).then_some(self.cycle)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_lagging_head_is_ignored_and_a_stale_cycle_expires() {
        let cycle = Cycle {
            number: 7,
            first_level: 90,
            length: None,
        };
        let mut chain = ChainTally::new(ChainId::MAINNET, cycle);
        for (head, now_s, counts) in [(100, 10, true), (99, 70, false), (99, 130, true)] {
            assert_eq!(chain.set_head(Level::new(head).unwrap(), now_s), counts);
        }

        assert_eq!(chain.current_cycle(SECONDS_PER_DAY + 130), Some(cycle));
        assert_eq!(chain.current_cycle(SECONDS_PER_DAY + 131), None);
    }
}
