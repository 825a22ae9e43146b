//! The gaps that the leader has to look up, and what it has read about them.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use rules::change::look_back::{Gap, is_suspicious};
use rules::state::EnrolledKey;
use tezos::{ChainId, Level, PublicKeyHash};

use super::attempt::{Attempt, ReadError};

/// A small baker ends a gap with almost every attestation. While octez-node is down, this keeps the
/// lookups of at least the last hour.
const GAPS_PER_KEY_MAX: usize = 20;

#[derive(Debug, Default)]
pub(super) struct Lookups(BTreeMap<PublicKeyHash, KeyLookups>);

#[derive(Debug, Default)]
pub(super) struct KeyLookups {
    /// For the gap that the most recently requested block would end.
    block: Option<Lookup>,
    /// For the gaps that attestations have ended since the key's last block, newest first.
    attestations: VecDeque<Lookup>,
}

#[derive(Debug)]
struct Lookup {
    gap: Gap,
    unread_levels: BTreeSet<Level>,
    /// The highest level of the gap that someone is known to have attested.
    attested_level: Option<Level>,
}

/// What a key's lookups amount to so far.
#[derive(Debug, Eq, PartialEq)]
pub(super) enum Finding {
    /// They are finished and show no other signer, or there are none.
    Clean,
    OtherSigner {
        gap: Gap,
        attested_level: Level,
    },
    /// These levels of one gap should be read next.
    Unread(Vec<Level>),
    /// The attempt couldn't read a level that is needed, for this reason.
    Unreadable(String),
}

impl Lookups {
    pub(super) fn of(&mut self, key: PublicKeyHash) -> &mut KeyLookups {
        self.0.entry(key).or_default()
    }

    /// Keys that return together need the same blocks, which are then read only once.
    pub(super) fn record(&mut self, level: Level, attesting_keys: &BTreeSet<PublicKeyHash>) {
        for (key, lookups) in &mut self.0 {
            for lookup in lookups.block.iter_mut().chain(&mut lookups.attestations) {
                if lookup.unread_levels.remove(&level) && attesting_keys.contains(key) {
                    lookup.attested_level = lookup.attested_level.max(Some(level));
                }
            }
        }
    }
}

impl KeyLookups {
    /// Starts a lookup if the key's last unsettled gap is new, or drops all if there is none.
    pub(super) fn follow_attestations(&mut self, unsettled_gap: Option<Gap>) {
        let Some(gap) = unsettled_gap else {
            return self.attestations.clear();
        };
        if self.attestations.front().map(|newest| newest.gap) != Some(gap) {
            self.attestations.push_front(Lookup::new(gap));
            self.attestations.truncate(GAPS_PER_KEY_MAX);
        }
    }

    /// Starts the lookup for a `requested` block, and keeps it only while its gap stays the same.
    ///
    /// **Invariant:** the key's next attestation ends this lookup, because it can be for one of the
    /// levels that the lookup reads.
    pub(super) fn follow_block(
        &mut self,
        requested: Option<Level>,
        gap_before: impl FnOnce(Level) -> Option<Gap>,
    ) {
        let current = self.block.as_ref().map(|lookup| lookup.gap);
        let level = requested.or_else(|| self.requested_block());
        let gap = level.and_then(gap_before);
        if gap != current {
            self.block = requested.and(gap).map(Lookup::new);
        }
    }

    pub(super) fn requested_block(&self) -> Option<Level> {
        self.block.as_ref().map(|lookup| lookup.gap.resumed_at)
    }

    /// Judges the lookups against the key's current state, newest first.
    pub(super) fn finding(&self, key: &EnrolledKey, chain: ChainId, attempt: &Attempt) -> Finding {
        let lookups = || self.block.iter().chain(&self.attestations);

        // One block is enough to act on, whatever has become of the others.
        let other_signer = lookups().find_map(|lookup| lookup.other_signer(key, chain));
        let unfinished = || lookups().find_map(|lookup| lookup.unfinished(key, chain, attempt));
        other_signer.or_else(unfinished).unwrap_or(Finding::Clean)
    }
}

impl Lookup {
    fn new(gap: Gap) -> Self {
        Self {
            gap,
            unread_levels: gap.last_levels().collect(),
            attested_level: None,
        }
    }

    fn other_signer(&self, key: &EnrolledKey, chain: ChainId) -> Option<Finding> {
        let attested_level = self.attested_level?;
        is_suspicious(key, chain, self.gap, attested_level).then_some(Finding::OtherSigner {
            gap: self.gap,
            attested_level,
        })
    }

    fn unfinished(&self, key: &EnrolledKey, chain: ChainId, attempt: &Attempt) -> Option<Finding> {
        let mut wanted = self
            .unread_levels
            .iter()
            .copied()
            .filter(|level| is_suspicious(key, chain, self.gap, *level));

        let untried: Vec<_> = wanted
            .clone()
            .filter(|level| attempt.error_at(*level).is_none())
            .collect();
        if !untried.is_empty() {
            return Some(Finding::Unread(untried));
        }

        wanted.find_map(|level| match attempt.error_at(level)? {
            ReadError::NoBlockYet { .. } if self.gap.may_lack_block_for(level) => None,
            error @ (ReadError::NoBlockYet { .. } | ReadError::Failed(_)) => {
                Some(Finding::Unreadable(error.to_string()))
            }
        })
    }
}
