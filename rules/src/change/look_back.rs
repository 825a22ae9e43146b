//! Decides whether a key must pause because another signer used it while this cluster didn't.
//!
//! During an outage, the operator may bake elsewhere. When the cluster returns, both signers vote
//! for the same payloads, so the mempool shows nothing unusual until both sign a block. The blocks
//! from the end of the outage do show the other signer, but they prove nothing, because we can't
//! verify one member of an aggregate. They therefore only start an
//! [observation period](super::OBSERVATION_LEVELS), in which the mempool can supply the proof.

use tezos::{ChainId, Kind, Level};

use super::RECENT_LEVELS;
use super::plan::{end_of_observation, first_level_mut};
use crate::command::{Edit, OperatorCommand};
use crate::state::{EnrolledKey, KeyRole};

/// The length of the shortest [`Gap`]. It exceeds an observation period, and nearly all of the
/// pauses between a small baker's rights.
pub const GAP_LEVELS_MIN: u32 = 40;

/// A long run of levels that a key has skipped, and that the operator hasn't closed either.
#[derive(Clone, Copy, Debug, Eq, Ord, PartialEq, PartialOrd)]
pub struct Gap {
    /// The granted level that ended the gap.
    pub resumed_at: Level,
}

impl Gap {
    /// Returns the gap that would end if `key` attested `level` next.
    #[must_use]
    pub fn before(key: &EnrolledKey, chain: ChainId, level: Level) -> Option<Self> {
        let start = match key.watermark(chain, Kind::Attestation) {
            Some(watermark) => watermark.level.next()?,
            None => key.policy.chains.first_level(chain)?,
        };
        let length = level.get().saturating_sub(start.get());
        (length >= GAP_LEVELS_MIN).then_some(Self { resumed_at: level })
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

/// Returns whether an attestation for a `level` inside a gap would be a reason to pause `key`.
///
/// The previous signer's last attestation can be at the first level itself. A companion key's
/// signature is useless without that of its consensus key, so it never needs to pause.
#[must_use]
pub fn is_suspicious(key: &EnrolledKey, chain: ChainId, level: Level) -> bool {
    let first_level = key.policy.chains.first_level(chain);
    !key.is_stopped()
        && key.policy.role != KeyRole::Companion
        && first_level.is_some_and(|first_level| level > first_level)
}

/// Plans the response to a block that contains the key's attestation for a level inside `gap`.
///
/// **Invariant:** the edit only raises the first level on `chain`, so it opens nothing. The new
/// level comes from our own grants, so that a forged head can't prolong the pause.
#[must_use]
pub fn plan_observation(
    key: &EnrolledKey,
    chain: ChainId,
    gap: Gap,
    attested: Level,
) -> Option<Observation> {
    if !gap.last_levels().any(|level| level == attested) || !is_suspicious(key, chain, attested) {
        return None;
    }

    let highest_granted = Kind::ALL
        .iter()
        .filter_map(|kind| key.watermarks.get(&(chain, *kind)))
        .filter(|watermark| watermark.granted_digest().is_some())
        .map(|watermark| watermark.level_round.level)
        .fold(gap.resumed_at, Level::max);
    let first_level = end_of_observation(highest_granted);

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
