//! Tracks a baker's missed attestations, from the chain's [count](super::participation).
//!
//! Misses during the [observation period](rules::change::OBSERVATION_LEVELS) of its key are intended.
//! If none of our keys signs for the baker, as while its new ones are pending, only the streak is kept.
//!
//! A *check* reads the count, and happens:
//!
//! - with every poll. This finds attestations that were signed but not included.
//! - every ten seconds while the baker's active key is *quiet*, meaning that it attests no new levels.
//!   This finds a stopped baker within three levels of its first miss.
//!
//! These times assume the default `witness_interval` of 5 s.

use std::time::Duration;

use status::RecentMisses;
use tezos::Level;
use tokio::time::Instant;

use super::activity::KeyActivity;
use super::blocks::FINALITY_DEPTH;
use super::participation::{Misses, Participation, Unusable};
use crate::hello::tallies::{BakerTally, ChainTally};

/// How many polling intervals a key must be quiet before an extra check. This is just under two, so
/// that timer jitter can't postpone the check by a whole tick.
const QUIET_INTERVALS: f64 = 1.9;

/// The leader's polling state for one baker.
pub(super) struct MissTracker {
    highest_level: Option<Level>,
    /// When the key last attested a new level, or the count was last requested.
    quiet_since: Instant,
    /// After a failure, only the regular poll retries, in case the RPC is blocked.
    has_failed: bool,
    missed_this_minute: u32,
}

impl MissTracker {
    pub(super) fn new() -> Self {
        Self {
            highest_level: None,
            quiet_since: Instant::now(),
            has_failed: false,
            missed_this_minute: 0,
        }
    }

    /// Records the progress of the baker's main key.
    pub(super) fn observe(&mut self, key: &KeyActivity) {
        if key.highest_level != self.highest_level {
            self.highest_level = key.highest_level;
            self.quiet_since = Instant::now();
        }
    }

    /// Returns whether the key has been quiet long enough for a check between the regular polls.
    pub(super) fn is_due(&self, witness_interval: Duration) -> bool {
        !self.has_failed && self.quiet_since.elapsed() >= witness_interval.mul_f64(QUIET_INTERVALS)
    }

    /// Updates the baker's misses, and returns the new ones. Their count omits intended misses.
    pub(super) async fn check(
        &mut self,
        participation: &Participation<'_>,
        chain: &mut ChainTally,
        baker: &mut BakerTally,
        key: &KeyActivity,
        now_s: u64,
    ) -> Result<Misses, Unusable> {
        self.quiet_since = Instant::now();
        if baker.set_signer(key.is_active.then_some(key.hash)) {
            self.missed_this_minute = 0;
        }

        // The first count catches up on our own outage, but not on levels that the key was meant to skip.
        if baker.missed.is_none() {
            let outage_began = key.outage_began.filter(|_| key.is_active);
            baker.misses_counted_below =
                outage_began.and_then(|began| key.first_level.max(Some(began)));
        }
        let may_be_intended = may_be_observation_period(baker, key);

        let result = participation.refresh(chain, baker, now_s).await;
        self.has_failed = result.is_err();
        let mut misses = result?;
        if key.is_active {
            record_levels(baker, chain.head, key, &misses);
        }

        // Misses from before a cycle without rights must not suggest an outage when rights return.
        if baker.has_no_rights() {
            baker.recent_misses = RecentMisses::default();
            baker.missed_after_s = 0;
        }

        // The tally has absorbed the intended misses, so they won't look new later.
        if may_be_intended {
            misses.count = 0;
        }
        self.missed_this_minute = self.missed_this_minute.saturating_add(misses.count);
        Ok(misses)
    }

    /// Hands the misses since the last poll to the streak, which judges whole minutes.
    pub(super) fn finish_minute(&mut self, baker: &mut BakerTally, key: &KeyActivity) {
        let missed = std::mem::take(&mut self.missed_this_minute);
        let attested = key.is_active.then_some(key.attestations_today);
        baker.miss_streak.record_minute(missed, attested);
    }
}

/// New misses can date back to the previous count, and the chain counts the last levels of an
/// observation period slightly after it has ended.
fn may_be_observation_period(baker: &BakerTally, key: &KeyActivity) -> bool {
    let previous_head = baker.missed.and(baker.misses_counted_below);
    key.is_active
        && previous_head
            .zip(key.first_level)
            .is_some_and(|(head, first)| head.get() < first.get().saturating_add(FINALITY_DEPTH))
}

fn record_levels(baker: &mut BakerTally, head: Level, key: &KeyActivity, misses: &Misses) {
    let head = Some(head);
    let recent = &mut baker.recent_misses;

    // A miss above the head came from a bogus response, and no signature would ever resolve it.
    if recent.newest() > head {
        *recent = RecentMisses::default();
    }
    recent.tracked_since = recent.tracked_since.or(head);
    if misses.count == 0 {
        return;
    }

    // A partial search counts as exact, because it finds the newest misses first, and the status
    // compares the newest miss with the key's last attestation. Older misses remain in the count,
    // but their levels go unlisted.
    let is_exact = !misses.levels.is_empty();
    if u32::try_from(misses.levels.len()).is_ok_and(|found| found < misses.count) {
        // The unlisted misses could be at any earlier level, so we can no longer vouch for those.
        recent.tracked_since = misses.levels.first().copied().or(head);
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
            is_enabled: true,
            is_companion: false,
            baker: Some(hash),
            is_active: true,
            attestations_today: 0,
            outage_began: None,
            first_level: None,
            highest_level: None,
            last_attestation: None,
            attestations: GrantHistory::default(),
            blocks: GrantHistory::default(),
        };

        let cycle = node.cycle_position().await.unwrap().cycle();
        let mut heads = ChainTally::new(ChainId::MAINNET, cycle);
        let mut tally = BakerTally::default();
        tally.set_cycle(0);
        let participation = Participation {
            node: &node,
            address: hash,
        };
        let mut tracker = MissTracker::new();

        let misses = tracker
            .check(&participation, &mut heads, &mut tally, &key, 0)
            .await;
        assert_eq!(misses.unwrap().count, 0);
        assert_eq!(tally.recent_misses.tracked_since, Level::new(100));

        chain.facts().missed_at.push(105);
        chain.facts().level = 150;
        let misses = tracker
            .check(&participation, &mut heads, &mut tally, &key, 300)
            .await;
        assert_eq!(misses.unwrap().count, 1);
        assert_eq!(tally.recent_misses.tracked_since, Level::new(150));

        chain.facts().missed_at.extend([155, 195]);
        chain.facts().level = 200;
        let misses = tracker
            .check(&participation, &mut heads, &mut tally, &key, 600)
            .await;
        assert_eq!(misses.unwrap().count, 2);
        assert_eq!(tally.recent_misses.tracked_since, Level::new(195));
    }
}
