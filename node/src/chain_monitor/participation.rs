//! Reads a baker's count of missed attestations, and traces each increase to its levels.
//!
//! Octez's default access list hides attestation rights, so we watch this count instead. Block
//! `n + 1` increments it if the baker had rights at level `n` and its attestation is absent. A baker
//! without rights therefore never raises a false alarm, and a lagging octez-node only delays the
//! report.
//!
//! The last block of a cycle resets the count, so the cycle's total is in the block before it.

use std::ops::RangeInclusive;

use tezos::{Level, PublicKeyHash};

use crate::hello::tallies::{BakerTally, ChainTally};
use crate::octez_node::delegate::CyclePosition;
use crate::octez_node::{OctezError, OctezNode};

/// How many blocks to search for new misses. This covers a minute on Mainnet.
const SEARCH_DEPTH: usize = 12;

/// Missed attestations that have just come to light.
#[derive(Debug, Default, PartialEq)]
pub(super) struct Misses {
    /// How many are certainly new.
    pub(super) count: u32,
    /// The levels of the most recent ones, in ascending order.
    pub(super) levels: Vec<Level>,
    /// The others, as counts with the levels among which they lie.
    pub(super) ranges: Vec<(u32, RangeInclusive<u32>)>,
}

/// Why the count couldn't be used.
#[derive(Debug, Eq, PartialEq)]
pub(super) enum Unusable {
    /// octez-node failed, or its count is stale.
    NoCount,
    /// The count belongs to a new cycle, which takes a poll to begin.
    NewCycle,
}

impl From<OctezError> for Unusable {
    fn from(_: OctezError) -> Self {
        Self::NoCount
    }
}

/// One baker's count.
pub(super) struct Participation<'a> {
    pub(super) node: &'a OctezNode,
    pub(super) address: PublicKeyHash,
}

impl Participation<'_> {
    /// Updates the tally's count. This needs more than one RPC only if the count has changed.
    pub(super) async fn refresh(
        &self,
        chain: &mut ChainTally,
        tally: &mut BakerTally,
        now_s: u64,
    ) -> Result<Misses, Unusable> {
        let counts = self.node.attestation_counts(self.address).await?;
        let count = counts.missed_levels;
        let known = tally.missed.map(|missed| missed.levels);

        let mut misses = Misses::default();
        if known != Some(count) {
            let position = self.confirm_position(chain, tally, count, now_s).await?;
            let since = tally.misses_counted_below;
            let known = match known {
                Some(known) => known,
                None => self.catch_up(since, position, count, &mut misses).await,
            };

            let from = since
                .map_or(0, Level::get)
                .max(position.cycle_start().saturating_sub(1));
            self.locate(from, position.level, known, count, &mut misses)
                .await;
        }

        if let Some(readings) = &mut tally.readings {
            readings.record_attestations(chain.head, counts.slots());
        }
        tally.set_missed(count, now_s);
        tally.misses_counted_below = Some(chain.head);
        Ok(misses)
    }

    /// Brings the tally's count up to the total of the cycle that ended before `position`.
    pub(super) async fn finish_cycle(
        &self,
        tally: &mut BakerTally,
        position: CyclePosition,
    ) -> Misses {
        let mut misses = Misses::default();
        if let Some(missed) = &mut tally.missed
            && let Some((block, total)) = self.previous_total(position).await
        {
            // A count from after the reset doesn't narrow down where the misses are.
            let since = tally
                .misses_counted_below
                .filter(|since| *since <= block)
                .map_or(0, Level::get);
            self.locate(since, block, missed.levels, total, &mut misses)
                .await;
            missed.levels = missed.levels.max(total);
        }
        tally.misses_counted_below = Level::new(position.cycle_start().saturating_sub(1));
        misses
    }

    /// Advances the chain's head, and checks that a changed count is comparable with the tally's.
    async fn confirm_position(
        &self,
        chain: &mut ChainTally,
        tally: &BakerTally,
        count: u32,
        now_s: u64,
    ) -> Result<CyclePosition, Unusable> {
        let position = self.node.cycle_position().await?;

        // Our octez-node may lag behind the last leader's, and its count is then stale too.
        let is_current = chain.set_head(position.level, now_s);
        if !is_current {
            return Err(Unusable::NoCount);
        }
        if tally.cycle != Some(position.cycle) {
            return Err(Unusable::NewCycle);
        }

        // Accepting the reset would make the cycle's whole total look new.
        if count == 0 {
            let may_be_reset = match self.node.cycle_length().await {
                Ok(length) => position.ends_cycle(length),
                // Accept a first count anyway, or counting might never start.
                Err(_) => tally.missed.is_some(),
            };
            if may_be_reset {
                return Err(Unusable::NoCount);
            }
        }
        Ok(position)
    }

    /// Returns how much of a tally's first `count` predates the level `since`, at which the cluster
    /// stopped counting. Adds whatever was missed between then and the current cycle to `misses`.
    async fn catch_up(
        &self,
        since: Option<Level>,
        position: CyclePosition,
        count: u32,
        misses: &mut Misses,
    ) -> u32 {
        let Some(since) = since.filter(|since| *since < position.level) else {
            return count;
        };
        let count_then = self.node.missed_levels_at(self.address, since).await;

        if since.get() < position.cycle_start() {
            if let Ok(known) = count_then
                && let Some((block, total)) = self.previous_total(position).await
                && since < block
            {
                self.locate(since.get(), block, known, total, misses).await;
            }
            return 0;
        }

        // Without that block, all we know is the cycle's count, which may contain nothing new.
        if count_then.is_err() && count > 0 {
            misses
                .ranges
                .push((count, position.cycle_start()..=position.level.get()));
        }
        count_then.unwrap_or(count)
    }

    /// Returns the block that has the previous cycle's total, and that total.
    async fn previous_total(&self, position: CyclePosition) -> Option<(Level, u32)> {
        let block = position.previous_totals_block()?;
        let total = self.node.missed_levels_at(self.address, block).await.ok()?;
        Some((block, total))
    }

    /// Adds the misses that raised the count from `known` at level `since` to `count` at `head`.
    async fn locate(&self, since: u32, head: Level, known: u32, count: u32, misses: &mut Misses) {
        let new = count.saturating_sub(known);
        if new == 0 {
            return;
        }

        // If a block arrived after the count was read, its miss is left to the next check.
        let levels = self.search(head, known..=count).await;
        let unlocated = new.saturating_sub(u32::try_from(levels.len()).unwrap_or(u32::MAX));
        if unlocated > 0 {
            let last = levels.last().unwrap_or(&head).get().saturating_sub(1);
            misses.ranges.push((unlocated, since.min(last)..=last));
        }

        misses.count = misses.count.saturating_add(new);
        misses.levels.extend(levels.into_iter().rev());
    }

    /// Walks back from `head`, and returns the levels that raised the count within `counts`, newest
    /// first. It stops early at `SEARCH_DEPTH`, or if octez-node doesn't serve a block.
    async fn search(&self, head: Level, counts: RangeInclusive<u32>) -> Vec<Level> {
        let mut missed = Vec::new();
        let mut next_count = None;
        for level in (0..=head.get())
            .rev()
            .take(SEARCH_DEPTH)
            .filter_map(Level::new)
        {
            let Ok(count) = self.node.missed_levels_at(self.address, level).await else {
                break;
            };

            // `next_count` is the count at `level + 1`, the block that records a miss at `level`.
            if next_count.is_some_and(|next| next > count && counts.contains(&next)) {
                missed.push(level);
            }
            if count <= *counts.start() {
                break;
            }
            next_count = Some(count);
        }
        missed
    }
}

#[cfg(test)]
mod tests;
