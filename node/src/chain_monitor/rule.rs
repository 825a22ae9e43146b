//! Pure functions that decide whether a preattestation proves the existence of another signer.
//!
//! A signature leaves the cluster only after a quorum has stored its watermark, and watermarks
//! never decrease. In a state that a quorum has confirmed as current, everything that this cluster
//! has signed is therefore at or below the watermark. A valid signature on anything else must come
//! from another holder of the secret key.
//!
//! The signer that this cluster replaced held the key legitimately, so only recent messages count.
//! They are judged against the chain's head and the key's [first level](rules::state::Chains).

use rules::change::WATCHED_LEVELS;
use rules::state::{EnrolledKey, HighWatermark};
use tezos::message::ConsensusMessage;
use tezos::{ChainId, Kind, Level};

use crate::octez_node::mempool::MempoolPreattestation;

/// A signer that was stopped in time may still have signed the two levels after the head.
const ABOVE_HEAD: u32 = 3;

/// Limits the CPU time that one response can consume. An honest one has two or three signatures.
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
    watermark(key, message.chain())
        .is_some_and(|watermark| watermark.granted_digest() == Some(message.digest()))
}

/// Returns a preattestation that only another signer can have produced.
///
/// The result is conclusive only if `key` comes from a confirmed state. `head` must be a level that
/// the chain reached after the key was enabled.
pub(super) fn find_proof<'a>(
    key: &EnrolledKey,
    head: Level,
    pending: &'a [MempoolPreattestation],
) -> Option<&'a MempoolPreattestation> {
    pending
        .iter()
        .filter(|candidate| {
            is_recent(key, head, &candidate.message) && !key.may_have_signed(&candidate.message)
        })
        .take(VERIFIED_MAX)
        .find(|candidate| {
            // Octez accepts high-s signatures for tz3 keys, so they count as evidence too.
            let signature = candidate.signature.clone().normalized();
            key.public_key
                .verify(candidate.message.bytes(), &signature)
                .is_ok()
        })
}

/// Returns whether a message is too new to predate the key's migration to this cluster. The first
/// level provides a second bound, in case octez-node lies about its head.
fn is_recent(key: &EnrolledKey, head: Level, message: &ConsensusMessage) -> bool {
    let level = message.level_round().level.get();
    let first_level = key.policy.chains.first_level(message.chain());
    level >= head.get().saturating_add(ABOVE_HEAD)
        && first_level.is_some_and(|first| level >= first.get().saturating_sub(WATCHED_LEVELS))
}

#[cfg(test)]
mod tests;
