//! Detects missed attestations, and finds their levels.
//!
//! Octez's default access list hides attestation rights, so we watch the delegate's count of missed
//! levels instead. Block `n + 1` increments it if the delegate had rights at level `n` and its
//! attestation is absent. A delegate without rights therefore never raises a false alarm, and a
//! lagging octez-node only delays the report.
//!
//! The results go into the key's [tally](Tally). Misses during the
//! [observation period](rules::change::OBSERVATION_LEVELS) are intended.
//!
//! # Schedule
//!
//! The leader visits each key on a one-second *tick*. A *check* reads the count, and happens:
//!
//! - with every *poll*, the refresh of the whole tally once a minute. This finds attestations that
//!   were signed but not included.
//! - every ten seconds while the key is *quiet*, meaning that it attests no new levels. This finds
//!   a stopped baker within three levels of its first miss.
//!
//! These times assume the default `witness_interval` of 5 s. On each tick, the caller uses
//! `MissTracker` in this order:
//!
//! 1. `observe`, while the tally still has its previous head.
//! 2. The poll, if there is one, and otherwise `is_due`. The tick ends here if the poll finds that
//!    octez-node lags, or if no check is due.
//! 3. `check`, which needs more than one RPC only if the count has changed.
//! 4. `finish_minute`, only after a poll. It comes last so that the minute includes this check.

use std::time::Duration;

use status::RecentMisses;
use tezos::{Level, PublicKeyHash};
use tokio::time::Instant;

use super::poll::{FINALITY_DEPTH, KeyActivity};
use crate::hello::tally::Tally;
use crate::octez_node::OctezNode;

/// How many blocks to search for new misses. This covers a minute on Mainnet.
const SEARCH_DEPTH: usize = 12;

/// How many polling intervals a key must be quiet before an extra check. This is just under two, so
/// that timer jitter can't postpone the check by a whole tick.
const QUIET_INTERVALS: f64 = 1.9;

/// The leader's polling state for one key.
pub(super) struct MissTracker {
    highest_level: Option<Level>,
    /// When the key last attested a new level, or the count was last requested.
    quiet_since: Instant,
    /// After a failure, only the regular poll retries, in case the RPC is blocked.
    has_failed: bool,
    /// Whether new misses could belong to the key's observation period.
    may_be_observation_period: bool,
    missed_this_minute: u32,
}

impl MissTracker {
    pub(super) fn new() -> Self {
        Self {
            highest_level: None,
            quiet_since: Instant::now(),
            has_failed: false,
            may_be_observation_period: false,
            missed_this_minute: 0,
        }
    }

    /// Records the key's progress. Call this before anything advances the tally's head: new misses
    /// can date back to the previous head, so that is the one to compare with the first level.
    pub(super) fn observe(&mut self, tally: &Tally, key: &KeyActivity) {
        if key.highest_level != self.highest_level {
            self.highest_level = key.highest_level;
            self.quiet_since = Instant::now();
        }

        // The chain counts the last levels of the observation period slightly after it has ended.
        self.may_be_observation_period = tally
            .head
            .zip(key.first_level)
            .is_some_and(|(head, first)| head.get() < first.get().saturating_add(FINALITY_DEPTH));
    }

    /// Returns whether the key has been quiet long enough for a check between the regular polls.
    pub(super) fn is_due(&self, witness_interval: Duration) -> bool {
        !self.has_failed && self.quiet_since.elapsed() >= witness_interval.mul_f64(QUIET_INTERVALS)
    }

    /// Updates the tally's misses, and returns the number of new ones that weren't intended.
    pub(super) async fn check(
        &mut self,
        node: &OctezNode,
        tally: &mut Tally,
        key: &KeyActivity,
        now_s: u64,
    ) -> u32 {
        self.quiet_since = Instant::now();

        let Some(delegate) = active_delegate(tally, key) else {
            tally.missed = None;
            tally.recent_misses = RecentMisses::default();
            return 0;
        };

        let new_misses = refresh_misses(node, delegate, tally, key, now_s).await;
        self.has_failed = new_misses.is_none();
        // These misses are intended. The tally has absorbed them, so they won't look new later.
        if self.may_be_observation_period {
            return 0;
        }

        let new_misses = new_misses.unwrap_or(0);
        self.missed_this_minute = self.missed_this_minute.saturating_add(new_misses);
        new_misses
    }

    /// Hands the misses since the last regular poll to the tally, which judges whole minutes.
    pub(super) fn finish_minute(&mut self, tally: &mut Tally) {
        tally.update_miss_streak(std::mem::take(&mut self.missed_this_minute));
    }
}

/// Returns the delegate for which this key is the active consensus key. The chain counts misses per
/// delegate, so they say nothing about its other keys.
fn active_delegate(tally: &Tally, key: &KeyActivity) -> Option<PublicKeyHash> {
    if !key.is_expected_to_bake {
        return None;
    }
    if let Some(registration) = &tally.registration
        && !registration.signs_with(key.hash)
    {
        return None;
    }
    tally.delegate_address
}

/// Returns the number of new misses, or `None` if octez-node gave no usable response.
async fn refresh_misses(
    node: &OctezNode,
    delegate: PublicKeyHash,
    tally: &mut Tally,
    key: &KeyActivity,
    now_s: u64,
) -> Option<u32> {
    let count = node.missed_levels(delegate).await.ok()?;

    // The count also changes with a new cycle, or if our octez-node lags behind the last leader's.
    if tally.missed.is_some_and(|missed| missed.levels != count) {
        let position = node.cycle_position().await.ok()?;
        let is_current = tally.set_head(position.level, now_s);
        // `set_head` rejects a head below the tally's, because the count is then stale too.
        if !is_current {
            return None;
        }
        tally.set_cycle(position.cycle, position.cycle_start());
    }

    // A miss above the head came from a bogus response, and no signature would ever resolve it.
    let head = tally.head?;
    if tally.recent_misses.newest() > Some(head) {
        tally.recent_misses = RecentMisses::default();
    }
    tally.recent_misses.tracked_since.get_or_insert(head);

    let new_misses = tally.set_missed(count, now_s);
    if new_misses == 0 {
        return Some(0);
    }

    let previous_count = count.saturating_sub(new_misses);
    let mut levels = locate_misses(node, delegate, head, previous_count).await;
    // A partial search counts as exact, because it finds the newest misses first, and the status
    // compares the newest miss with the key's last attestation. Older misses remain in the count,
    // but their levels go unlisted.
    let is_exact = !levels.is_empty();
    if !is_exact {
        // The misses could be at any earlier level, so we can no longer vouch for those.
        tally.recent_misses.tracked_since = Some(head);
    }

    // Drop the observation period only now, so that its misses don't look like a failed search.
    levels.retain(|level| key.first_level.is_none_or(|first| *level >= first));
    tally.recent_misses.record(levels, is_exact);
    Some(new_misses)
}

/// Walks back from the head until the count is down to `known`, and returns the missed levels. The
/// oldest are left out if they lie beyond `SEARCH_DEPTH`, or if octez-node doesn't serve a block.
async fn locate_misses(
    node: &OctezNode,
    delegate: PublicKeyHash,
    head: Level,
    known: u32,
) -> Vec<Level> {
    let mut missed = Vec::new();
    let mut next_count = None;
    for level in (0..=head.get())
        .rev()
        .take(SEARCH_DEPTH)
        .filter_map(Level::new)
    {
        let Ok(count) = node.missed_levels_at(delegate, level).await else {
            break;
        };

        // `next_count` is the count at `level + 1`, the block that records a miss at `level`.
        if next_count.is_some_and(|next_count| next_count > count) {
            missed.push(level);
        }
        if count <= known {
            break;
        }
        next_count = Some(count);
    }
    missed
}

#[cfg(test)]
mod tests {
    use test_kit::octez_node::MockOctezNode;
    use tezos::ChainId;

    use super::*;

    #[tokio::test]
    async fn tracking_restarts_when_a_miss_is_too_old_to_locate() {
        let hash = PublicKeyHash::from_bytes(&[0; PublicKeyHash::LEN]).unwrap();
        let chain = MockOctezNode::start(ChainId::MAINNET, 100);
        chain.facts().baker = Some((hash, hash));
        let node: OctezNode = chain.head().parse().unwrap();
        let key = KeyActivity {
            hash,
            is_expected_to_bake: true,
            first_level: None,
            highest_level: None,
            attestations: Vec::new(),
            blocks: Vec::new(),
        };

        let mut tally = Tally::new(ChainId::MAINNET, 0, false);
        tally.head = Level::new(100);
        assert_eq!(
            refresh_misses(&node, hash, &mut tally, &key, 0).await,
            Some(0)
        );
        assert_eq!(tally.recent_misses.tracked_since, Level::new(100));

        chain.facts().missed_at.push(105);
        chain.facts().level = 150;
        assert_eq!(
            refresh_misses(&node, hash, &mut tally, &key, 300).await,
            Some(1)
        );
        assert_eq!(tally.recent_misses.tracked_since, Level::new(150));
    }
}
