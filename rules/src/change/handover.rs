//! Recognizes a *handover*: the operator disabled a key to use it in another signer, and now imports
//! that signer's watermarks to take it back.
//!
//! Newer watermarks only claim that this happened. Octez's baker records a level before it asks for
//! the signature, so a request that we refused makes its file newer too. Only the chain shows
//! whether anybody signed.

use std::collections::BTreeSet;

use tezos::{ChainId, Level};

use super::effect::Effect;
use super::evidence::Evidence;
use super::stop::Stop;
use super::{OBSERVATION_LEVELS, RECENT_LEVELS};
use crate::state::EnrolledKey;

/// How many levels, ending with an imported one, are searched for the other signer's attestation.
/// The last one can have missed its block, and a small baker doesn't have rights at every level.
pub const SEARCHED_LEVELS: u32 = 30;

/// Returns whether a watermark at `level` is from after this cluster last used `key`. Importing a
/// watermark raises the key's own, so a repeated import never is.
#[must_use]
pub fn is_newer_watermark(key: &EnrolledKey, chain: ChainId, level: Level) -> bool {
    // The key may have signed nothing since it was last enabled. Its first level still tells when
    // that was, to within an observation period.
    let first_level = key.policy.chains.first_level(chain).unwrap_or(Level::ZERO);
    let enabled_at = first_level.get().saturating_sub(OBSERVATION_LEVELS);
    level.get() > enabled_at && is_above_watermarks(key, chain, level)
}

pub(super) fn is_above_watermarks(key: &EnrolledKey, chain: ChainId, level: Level) -> bool {
    key.highest_watermark(chain)
        .is_none_or(|highest| level > highest.level)
}

/// Returns the levels on `chain` at which a change says that another signer has used a stopped key.
#[must_use]
pub fn claimed_levels(effect: &Effect, chain: ChainId) -> BTreeSet<Level> {
    let Some(before) = &effect.before else {
        return BTreeSet::new();
    };

    effect
        .imports
        .iter()
        .filter(|import| import.chain == chain && is_newer_watermark(before, chain, import.level))
        .map(|import| import.level)
        .collect()
}

/// Returns whether an attestation by `key` at `level` came from another signer.
///
/// A companion key can return just after its consensus key, whose watermarks then include the other
/// signer's. Its first level then marks where that signer stopped.
#[must_use]
pub fn is_from_other_signer(key: &EnrolledKey, chain: ChainId, level: Level) -> bool {
    if key.is_stopped() {
        return is_newer_watermark(key, chain, level);
    }

    let levels_until_start = key
        .policy
        .chains
        .first_level(chain)
        .and_then(|first_level| first_level.get().checked_sub(level.get()));
    levels_until_start.is_some_and(|levels| levels < RECENT_LEVELS)
}

/// Returns whether a change claims to be a handover, and there is no octez-node to confirm it.
#[must_use]
pub fn is_unverifiable(effect: &Effect, evidence: &Evidence) -> bool {
    let stop = effect.before.as_ref().and_then(|key| evidence.stop(key));
    let has_octez_node = evidence
        .chains
        .keys()
        .any(|chain| effect.after.policy.chains.first_level(*chain).is_some());
    stop == Some(Stop::Operator) && is_claimed(effect) && !has_octez_node
}

pub(super) fn is_claimed(effect: &Effect) -> bool {
    effect
        .chains()
        .any(|chain| !claimed_levels(effect, chain).is_empty())
}

/// Returns whether a chain shows that another signer got about as far as the imports claim.
pub(super) fn is_confirmed(effect: &Effect, evidence: &Evidence) -> bool {
    let Some(before) = &effect.before else {
        return false;
    };

    evidence.handed_over(effect.key).any(|(chain, attested)| {
        let is_near = claimed_levels(effect, chain)
            .iter()
            .any(|claimed| claimed.get().saturating_sub(attested.get()) < SEARCHED_LEVELS);
        is_near && is_newer_watermark(before, chain, attested)
    })
}
