//! Decides whether a key must pause because another signer used it while this cluster didn't.
//!
//! During an outage, the operator may bake elsewhere. When the cluster returns, both signers vote
//! for the same payloads, so the mempool shows nothing unusual until both sign a block. The blocks
//! from the end of the outage do show the other signer, but they prove nothing, because we can't
//! verify one member of an aggregate. They therefore only start an
//! [observation period](super::OBSERVATION_LEVELS), in which the mempool can supply the proof.
//!
//! The leader may be unable to watch the mempool, for example because its clock is still wrong. A
//! pause is therefore a gap like any other, and the key pauses again for as long as the blocks at
//! its end show the other signer.
//!
//! Only a block can get the baker slashed here, so only blocks wait for the lookup. One that has been
//! granted therefore *settles* the gaps before it, which is how later leaders know that they are clean.

use tezos::{ChainId, Kind, Level};

use super::plan::{end_of_observation, first_level_mut};
use super::{OBSERVATION_LEVELS, RECENT_LEVELS, WATCHED_LEVELS};
use crate::command::{Edit, OperatorCommand};
use crate::state::{EnrolledKey, HighWatermark, KeyRole};

/// The number of levels that a key must skip for a [`Gap`]. A pause skips just as many.
pub const GAP_LEVELS_MIN: u32 = OBSERVATION_LEVELS - 1;

/// How many of a gap's last levels a lookup can do without. Their attestations are in the block that
/// ends the gap, which may not be baked yet, and in the one before, which may still be on its way.
const PENDING_LEVELS_MAX: u32 = 2;

/// A long run of levels that a key has skipped, and that the operator hasn't closed either.
#[derive(Clone, Copy, Debug, Eq, Ord, PartialEq, PartialOrd)]
pub struct Gap {
    /// The first level that was skipped.
    pub start: Level,
    /// The level of the message that ends the gap.
    pub resumed_at: Level,
    /// The kind of that message: an attestation that was signed, or a block that is being requested.
    pub ended_by: Kind,
    /// Whether the gap began at an attestation that this cluster granted, as an outage or a pause
    /// does. Otherwise, the key has just arrived from another signer.
    pub follows_own_attestation: bool,
}

impl Gap {
    /// Returns the gap that a message of this `kind` and `level` would end, unless it is settled.
    ///
    /// `last_attestation` is the key's attestation watermark, as it was before any grants that were
    /// never signed.
    #[must_use]
    pub fn before(
        key: &EnrolledKey,
        chain: ChainId,
        last_attestation: Option<&HighWatermark>,
        kind: Kind,
        level: Level,
    ) -> Option<Self> {
        let first_level = key.policy.chains.first_level(chain)?;
        // The rules refuse such a message, so it ends nothing. A pause is looked up only at its end.
        if level < first_level {
            return None;
        }

        let start = match last_attestation {
            Some(watermark) => watermark.level_round.level.next()?,
            None => first_level,
        };
        let follows_own_attestation =
            last_attestation.is_some_and(|watermark| watermark.granted_digest().is_some());

        // A pause is shorter than planned if the key kept attesting until the edit was committed.
        let ends_pause = follows_own_attestation && start < first_level;
        let length_min = if ends_pause {
            RECENT_LEVELS
        } else {
            GAP_LEVELS_MIN
        };

        let length = level.get().saturating_sub(start.get());
        let gap = Self {
            start,
            resumed_at: level,
            ended_by: kind,
            follows_own_attestation,
        };
        (length >= length_min && !gap.is_settled(key, chain)).then_some(gap)
    }

    /// Returns whether `key` has been granted a block after this gap.
    #[must_use]
    pub fn is_settled(self, key: &EnrolledKey, chain: ChainId) -> bool {
        key.watermarks
            .get(&(chain, Kind::Block))
            .filter(|block| block.granted_digest().is_some())
            .is_some_and(|block| block.level_round.level >= self.resumed_at)
    }

    /// Returns whether a lookup can finish although the block with the attestations for `level`
    /// doesn't exist yet.
    #[must_use]
    pub const fn may_lack_block_for(self, level: Level) -> bool {
        level.get().saturating_add(PENDING_LEVELS_MAX) >= self.resumed_at.get()
    }

    /// Returns the last levels of the gap, which a signer that is still running would have attested.
    pub fn last_levels(self) -> impl Iterator<Item = Level> {
        let end = self.resumed_at.get();
        (end.saturating_sub(RECENT_LEVELS)..end).filter_map(Level::new)
    }
}

/// An observation period that has yet to be proposed.
#[derive(Debug, Eq, PartialEq)]
pub struct Observation {
    /// The level at which the key resumes.
    pub first_level: Level,
    /// The edit that starts the period, for the generation that was judged.
    pub command: OperatorCommand,
}

/// Returns whether an attestation for a `level` inside `gap` would be a reason to pause `key`.
#[must_use]
pub fn is_suspicious(key: &EnrolledKey, chain: ChainId, gap: Gap, level: Level) -> bool {
    // A companion key's signature is useless without that of its consensus key.
    if key.is_stopped() || key.policy.role == KeyRole::Companion {
        return false;
    }
    let Some(first_level) = key.policy.chains.first_level(chain) else {
        return false;
    };

    if gap.follows_own_attestation {
        // Blocks count from the same level as the mempool does. A pause moves that level past the
        // gap that caused it, so the same evidence can't start a second one unless the operator
        // lowers the first level again.
        level.get() >= first_level.get().saturating_sub(WATCHED_LEVELS)
    } else {
        // The previous signer's last attestation can be at the first level itself.
        level > first_level
    }
}

/// Plans the response to a block that contains the key's attestation for a level inside `gap`.
/// `requested` is the level of a block that is waiting for the verdict, which the pause must cover.
///
/// **Invariant:** the edit only raises the first level on `chain`, so it opens nothing. The new
/// level comes from the baker's own requests, so that a forged head can't prolong the pause.
#[must_use]
pub fn plan_observation(
    key: &EnrolledKey,
    chain: ChainId,
    gap: Gap,
    attested: Level,
    requested: Option<Level>,
) -> Option<Observation> {
    let is_recent = gap.last_levels().any(|level| level == attested);
    if !is_recent || !is_suspicious(key, chain, gap, attested) {
        return None;
    }

    // Until a key has attested here, its first level is where the previous signer was allowed to
    // stop. Raising it would excuse that signer, so the pause waits for the first attestation.
    if gap.ended_by == Kind::Block && !gap.follows_own_attestation {
        return None;
    }

    let highest_reached = Kind::ALL
        .iter()
        .filter_map(|kind| key.watermarks.get(&(chain, *kind)))
        .filter(|watermark| watermark.granted_digest().is_some())
        .map(|watermark| watermark.level_round.level)
        .chain(requested)
        .fold(gap.resumed_at, Level::max);
    let first_level = end_of_observation(highest_reached);

    let mut chains = key.policy.chains.clone();
    *first_level_mut(&mut chains, Some(key), chain)? = first_level;
    let command = OperatorCommand::Edit {
        key: key.public_key.hash(),
        generation: key.generation,
        edit: Box::new(Edit {
            chains: Some(chains),
            ..Edit::default()
        }),
    };
    Some(Observation {
        first_level,
        command,
    })
}

#[cfg(test)]
mod tests;
