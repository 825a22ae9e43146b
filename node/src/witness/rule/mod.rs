//! Decides whether a preattestation proves that another signer has the key. These functions are pure.
//!
//! A signature leaves the cluster only after a majority has stored its watermark, and watermarks never go
//! down. So in a confirmed state, everything that this cluster has signed is at or below the watermark. A valid
//! signature of anything else needs the secret key.

use rules::state::{EnrolledKey, HighWatermark};
use tezos::message::ConsensusMessage;
use tezos::{ChainId, Kind, Level};

use crate::octez_node::mempool::Pending;

/// A signer that was stopped before the key was enabled may have signed the two levels after the head.
const ABOVE_HEAD: u32 = 3;

/// `key enroll --head` leaves out 30 levels, of which the old signer may have signed the first three.
const BELOW_FIRST_LEVEL: u32 = 27;

/// The maximum number of signatures to verify in one answer. An honest one has two or three.
const VERIFIED_MAX: usize = 10;

/// Returns whether the key may sign preattestations on `chain`.
pub(super) fn is_watched(key: &EnrolledKey, chain: ChainId) -> bool {
    let has_chain = key.policy.chains.first_level(chain).is_some();
    key.enabled && has_chain && key.policy.kinds.contains(&Kind::Preattestation)
}

/// Returns the high watermark of the key for preattestations.
pub(super) fn watermark(key: &EnrolledKey, chain: ChainId) -> Option<&HighWatermark> {
    key.watermarks.get(&(chain, Kind::Preattestation))
}

/// Returns whether this is the last preattestation that the cluster has granted.
pub(super) fn is_last_granted(key: &EnrolledKey, message: &ConsensusMessage) -> bool {
    let watermark = watermark(key, message.chain());
    watermark.is_some_and(|watermark| watermark.granted().0 == Some(message.digest()))
}

/// Returns a preattestation that only another signer can have signed, if `key` is from a confirmed state.
/// `head` is a level that the chain had after the key was enabled.
pub(super) fn find_proof<'a>(
    key: &EnrolledKey,
    head: Level,
    pending: &'a [Pending],
) -> Option<&'a Pending> {
    let suspects = pending
        .iter()
        .filter(|one| is_recent(key, head, &one.message) && !key.may_have_signed(&one.message));
    suspects.take(VERIFIED_MAX).find(|one| {
        // octez accepts a high s for tz3 keys.
        let signature = one.signature.clone().normalized();
        let verified = key.public_key.verify(one.message.bytes(), &signature);
        verified.is_ok()
    })
}

/// Returns whether a message is too new to be from the time before the key came here. The first level
/// counts too, because an octez-node may lie about its head.
fn is_recent(key: &EnrolledKey, head: Level, message: &ConsensusMessage) -> bool {
    let level = message.level_round().level.get();
    let first_level = key.policy.chains.first_level(message.chain());
    level >= head.get().saturating_add(ABOVE_HEAD)
        && first_level.is_some_and(|first| level >= first.get().saturating_sub(BELOW_FIRST_LEVEL))
}

#[cfg(test)]
mod tests;
