//! Decides what a block must wait for after a gap in its key's attestations.
//!
//! During an outage, the operator may bake elsewhere. When the cluster returns, both signers vote
//! for the same payloads, so the mempool shows nothing unusual until both sign a block. Hence the
//! rule: **after a gap, a block needs evidence that nobody else was signing, and missing evidence is
//! never clean.**
//!
//! The evidence is the blocks from the end of the gap. If they show another signer, they prove
//! nothing, because we can't verify one member of an aggregate. They therefore only start an
//! [observation period](super::OBSERVATION_LEVELS), or *pause*, in which the mempool can supply the
//! proof. So does the loss of those blocks.
//!
//! Nobody may be able to watch the mempool, so every observation period is a gap too, and its
//! evidence replaces that of all earlier gaps.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};
use tezos::{ChainId, Digest, Kind, Level, PublicKeyHash};

use super::plan::{end_of_observation, first_level_mut};
use super::{OBSERVATION_LEVELS, RECENT_LEVELS, WATCHED_LEVELS};
use crate::command::{Edit, OperatorCommand, PermitRequest, PermitSubject};
use crate::mutant::{self, Mutant};
use crate::state::{EnrolledKey, KeyRole};

/// The number of levels that a key must skip for a [`Gap`]. A pause skips just as many.
pub const GAP_LEVELS_MIN: u32 = OBSERVATION_LEVELS - 1;

/// How many of a gap's last levels a block can do without. Their attestations are in the block that
/// ends the gap, which may not be baked yet, and in the one before, which may still be on its way.
const PENDING_LEVELS_MAX: u32 = 2;

/// The end of a long run of levels that a key has skipped, and that the operator hasn't closed either.
/// A signer that is still running would have attested these levels.
///
/// Snapshots store this type, so its fields can't change.
#[derive(Clone, Copy, Debug, Deserialize, Eq, PartialEq, Serialize)]
pub struct Gap {
    /// The first level that counts.
    pub start: Level,
    /// The level of the attestation or block that ends the gap.
    pub resumed_at: Level,
}

impl Gap {
    /// Returns the gap that a message at `level` would end, if the key has skipped everything from
    /// `skipped_from` on, and no block has settled that gap.
    #[must_use]
    pub fn before(
        key: &EnrolledKey,
        chain: ChainId,
        skipped_from: Level,
        level: Level,
    ) -> Option<Self> {
        // A companion key's signature is useless without that of its consensus key.
        if key.policy.role == KeyRole::Companion {
            return None;
        }
        let first_level = key.policy.chains.first_level(chain)?;

        // A period is shorter than planned if the key kept attesting until the edit was committed.
        let length_min = if skipped_from < first_level {
            RECENT_LEVELS
        } else {
            GAP_LEVELS_MIN
        };
        if level.get().saturating_sub(skipped_from.get()) < length_min {
            return None;
        }

        // As in the mempool, the start of an observation period belongs to the previous signer.
        let mut watched_from = first_level.get().saturating_sub(WATCHED_LEVELS);
        if mutant::active(Mutant::NewKeyNotLookedUp) && skipped_from == Level::ZERO {
            watched_from = first_level.get();
        }
        let start = level.get().saturating_sub(RECENT_LEVELS).max(watched_from);
        let gap = Self {
            start: Level::new(start)?,
            resumed_at: level,
        };
        (gap.start < level && !gap.is_settled(key, chain)).then_some(gap)
    }

    /// Returns whether `key` has been granted a block after this gap, which the leader does only once
    /// the gap is clean.
    #[must_use]
    pub fn is_settled(self, key: &EnrolledKey, chain: ChainId) -> bool {
        key.watermarks
            .get(&(chain, Kind::Block))
            .filter(|block| block.granted_digest().is_some())
            .is_some_and(|block| block.level_round.level >= self.resumed_at)
    }

    /// Returns the levels that count.
    pub fn levels(self) -> impl DoubleEndedIterator<Item = Level> {
        (self.start.get()..self.resumed_at.get()).filter_map(Level::new)
    }

    /// Returns whether a block can be signed although the chain has yet to include the attestations
    /// for `level`.
    #[must_use]
    pub const fn may_be_pending(self, level: Level) -> bool {
        level.get().saturating_add(PENDING_LEVELS_MAX) >= self.resumed_at.get()
    }

    /// Returns the log entry that tells every node that this gap shows no other signer.
    ///
    /// It asks for a permit for no operation, which changes nothing in the replicated state, so it
    /// needs no log format of its own. No message has its digest, and nothing is signed with it.
    #[must_use]
    pub fn clean_mark(self, key: PublicKeyHash, chain: ChainId) -> PermitRequest {
        let Self { start, resumed_at } = self;
        let name = [
            b"Quorate: clean gap".as_slice(),
            chain.as_bytes(),
            &start.get().to_be_bytes(),
            &resumed_at.get().to_be_bytes(),
        ];
        PermitRequest {
            key,
            digest: Digest::of(&name.concat()),
            subject: PermitSubject::Operation {
                names: BTreeSet::new(),
                ballots: BTreeSet::new(),
            },
        }
    }
}

/// An observation period that has yet to be proposed.
#[derive(Debug, Eq, PartialEq)]
pub struct Pause {
    /// The level at which the key resumes.
    pub first_level: Level,
    /// The edit that starts the period, for the generation that was judged.
    pub command: OperatorCommand,
}

/// Plans a pause, unless other chains share the key's first level. `requested` is the level of a
/// block that is waiting for the verdict, which the pause must cover.
///
/// **Invariant:** the edit only raises the first level on `chain`, so it opens nothing. The new
/// level comes from the baker's own requests, so that a forged head can't prolong the pause.
#[must_use]
pub fn plan_pause(key: &EnrolledKey, chain: ChainId, requested: Option<Level>) -> Option<Pause> {
    let highest_watermark = key.highest_watermark(chain).map(|highest| highest.level);
    let highest_reached = highest_watermark.max(requested)?;

    let mut chains = key.policy.chains.clone();
    let first_level = first_level_mut(&mut chains, Some(key), chain)?;
    *first_level = end_of_observation(highest_reached).max(*first_level);

    Some(Pause {
        first_level: *first_level,
        command: OperatorCommand::Edit {
            key: key.public_key.hash(),
            generation: key.generation,
            edit: Box::new(Edit {
                chains: Some(chains),
                ..Edit::default()
            }),
        },
    })
}
