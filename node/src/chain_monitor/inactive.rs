//! Counts a baker's missed attestations while none of the cluster's keys is signing for it, for
//! example because its new keys are still pending.
//!
//! The chain counts misses per baker, so only one of each baker's keys keeps the count.

use std::collections::{BTreeMap, BTreeSet};

use rules::state::{KeyRole, State};
use status::{BakerMisses, RecentMisses};
use tezos::PublicKeyHash;

use super::participation::{Misses, Participation};
use super::poll::Poll;
use crate::hello::tally::{MissStreak, Tally};

/// The inactive keys that keep a count during one poll.
#[derive(Default)]
pub(super) struct InactiveKeys {
    chosen_by_baker: BTreeMap<PublicKeyHash, PublicKeyHash>,
    enabled: BTreeSet<PublicKeyHash>,
}

impl InactiveKeys {
    /// Chooses each baker's first key. It prefers an enabled one, because a disabled key raises no
    /// alert, and its registration isn't refreshed.
    pub(super) fn choose(state: &State, tallies: &BTreeMap<PublicKeyHash, Tally>) -> Self {
        let (enabled, disabled): (Vec<_>, Vec<_>) = state
            .keys
            .iter()
            .filter(|(_, key)| key.policy.role != KeyRole::Companion)
            .partition(|(_, key)| key.enabled);

        let mut chosen_by_baker = BTreeMap::new();
        for &(hash, _) in enabled.iter().chain(&disabled) {
            if let Some(baker) = tallies.get(hash).and_then(Tally::baker) {
                chosen_by_baker.entry(baker).or_insert(*hash);
            }
        }

        // A key that isn't registered yet can't see that its baker's active key is here too.
        for (hash, _) in &enabled {
            let registration = tallies
                .get(hash)
                .and_then(|tally| tally.registration.as_ref());
            if let Some(delegate) = registration.filter(|delegate| delegate.signs_with(**hash)) {
                chosen_by_baker.insert(delegate.address, **hash);
            }
        }

        Self {
            chosen_by_baker,
            enabled: enabled.into_iter().map(|(hash, _)| *hash).collect(),
        }
    }

    /// Updates the tally of a key that isn't active, and returns its baker's new misses.
    pub(super) async fn check(
        &self,
        poll: &Poll<'_>,
        tally: &mut Tally,
        key: PublicKeyHash,
    ) -> Misses {
        tally.recent_misses = RecentMisses::default();
        tally.miss_streak = MissStreak::default();

        let baker = tally
            .baker()
            .filter(|baker| self.should_count(*baker, tally, key));
        let previous = tally.baker_misses.take();
        if baker.is_none() || previous.is_some_and(|previous| Some(previous.baker) != baker) {
            tally.missed = None;
        }

        // What came before is no concern of this key's, unless it may yet turn out to be active.
        if tally.missed.is_none() && (baker.is_some() || tally.delegate_address.is_some()) {
            tally.misses_counted_below = tally.head;
        }
        let Some(baker) = baker else {
            return Misses::default();
        };

        let mut run = previous
            .filter(|previous| previous.baker == baker)
            .unwrap_or_else(|| BakerMisses::new(baker));
        let participation = Participation {
            node: poll.node,
            baker,
        };
        let result = participation.refresh(tally, poll.now_s).await;
        if let Ok(misses) = &result {
            run.record_minute(misses.count);
        }

        tally.baker_misses = Some(run);
        // When the key becomes active, these misses must not suggest that it has stopped.
        tally.missed_after_s = 0;
        result.unwrap_or_default()
    }

    fn should_count(&self, baker: PublicKeyHash, tally: &Tally, key: PublicKeyHash) -> bool {
        // The choice predates this poll, which may have found that another of our keys took over.
        let is_signed_for_here = tally
            .registration
            .iter()
            .flat_map(|delegate| &delegate.keys)
            .any(|registered| {
                registered.pending.is_none() && self.enabled.contains(&registered.hash)
            });

        self.chosen_by_baker.get(&baker) == Some(&key) && !is_signed_for_here
    }
}
