//! Tracks the missed attestations of an active key, from its delegate's
//! [count](super::participation).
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
use tezos::Level;
use tokio::time::Instant;

use super::activity::KeyActivity;
use super::blocks::FINALITY_DEPTH;
use super::participation::{Misses, Participation, Unusable};
use crate::hello::tally::Tally;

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

    /// Updates the tally's misses, and returns the new ones. Their count omits intended misses.
    pub(super) async fn check(
        &mut self,
        participation: &Participation<'_>,
        tally: &mut Tally,
        key: &KeyActivity,
        now_s: u64,
    ) -> Result<Misses, Unusable> {
        self.quiet_since = Instant::now();

        // The count carries over from when the key was inactive, unless it was another baker's.
        if let Some(previous) = tally.baker_misses.take()
            && previous.baker != participation.baker
        {
            tally.missed = None;
        }
        // Don't catch up on the levels that the key was meant to skip.
        if tally.missed.is_none() && tally.misses_counted_below.is_some() {
            tally.misses_counted_below = tally.misses_counted_below.max(key.first_level);
        }

        let result = participation.refresh(tally, now_s).await;
        self.has_failed = result.is_err();
        let mut misses = result?;
        record_levels(tally, key, &misses);

        // Misses from before a cycle without rights must not suggest an outage when rights return.
        if tally.has_no_rights() {
            tally.recent_misses = RecentMisses::default();
            tally.missed_after_s = 0;
        }

        // The tally has absorbed the intended misses, so they won't look new later.
        if self.may_be_observation_period {
            misses.count = 0;
        }
        self.missed_this_minute = self.missed_this_minute.saturating_add(misses.count);
        Ok(misses)
    }

    /// Hands the misses since the last regular poll to the tally, which judges whole minutes.
    pub(super) fn finish_minute(&mut self, tally: &mut Tally) {
        tally.update_miss_streak(std::mem::take(&mut self.missed_this_minute));
    }
}

fn record_levels(tally: &mut Tally, key: &KeyActivity, misses: &Misses) {
    let recent = &mut tally.recent_misses;

    // A miss above the head came from a bogus response, and no signature would ever resolve it.
    if recent.newest() > tally.head {
        *recent = RecentMisses::default();
    }
    recent.tracked_since = recent.tracked_since.or(tally.head);
    if misses.count == 0 {
        return;
    }

    // A partial search counts as exact, because it finds the newest misses first, and the status
    // compares the newest miss with the key's last attestation. Older misses remain in the count,
    // but their levels go unlisted.
    let is_exact = !misses.levels.is_empty();
    if u32::try_from(misses.levels.len()).is_ok_and(|found| found < misses.count) {
        // The unlisted misses could be at any earlier level, so we can no longer vouch for those.
        recent.tracked_since = misses.levels.first().copied().or(tally.head);
    }

    // Drop the observation period only now, so that its misses don't look like a failed search.
    let levels = misses.levels.iter().copied();
    recent.record(
        levels.filter(|level| !key.was_meant_to_skip(*level)),
        is_exact,
    );
}

#[cfg(test)]
mod tests {
    use raft_store::state_machine::GrantHistory;
    use test_kit::octez_node::MockOctezNode;
    use tezos::{ChainId, PublicKeyHash};

    use super::*;
    use crate::octez_node::OctezNode;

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
            last_attestation: None,
            attestations: GrantHistory::default(),
            blocks: GrantHistory::default(),
        };

        let mut tally = Tally::new(ChainId::MAINNET, 0, false);
        tally.set_cycle(0, 0);
        let participation = Participation {
            node: &node,
            baker: hash,
        };
        let mut tracker = MissTracker::new();

        let misses = tracker.check(&participation, &mut tally, &key, 0).await;
        assert_eq!(misses.unwrap().count, 0);
        assert_eq!(tally.recent_misses.tracked_since, Level::new(100));

        chain.facts().missed_at.push(105);
        chain.facts().level = 150;
        let misses = tracker.check(&participation, &mut tally, &key, 300).await;
        assert_eq!(misses.unwrap().count, 1);
        assert_eq!(tally.recent_misses.tracked_since, Level::new(150));

        chain.facts().missed_at.extend([155, 195]);
        chain.facts().level = 200;
        let misses = tracker.check(&participation, &mut tally, &key, 600).await;
        assert_eq!(misses.unwrap().count, 2);
        assert_eq!(tally.recent_misses.tracked_since, Level::new(195));
    }
}
