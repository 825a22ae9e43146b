//! Recognizes an enrollment that is already in effect, so that a script can be repeated.
//!
//! The cluster refuses to enroll an enabled key. That refusal stays for a command that asks for
//! anything that the key doesn't have yet, because success would claim that it had been done.

use rules::command::{Edit, ImportedWatermark};
use rules::state::EnrolledKey;
use tezos::{ChainId, Kind, LevelRound, Round};

/// Returns whether `key` is enabled with the settings that a command has `named`, and signs on the
/// chain of its octez-node.
///
/// Omitted settings aren't compared, because a later line of the same script may have changed them.
/// A first level can be higher than the named one, because `key enable` raises it.
pub(super) fn has_settings(key: &EnrolledKey, named: &Edit, head_chain: Option<ChainId>) -> bool {
    let mut wanted = named.clone().applied_to(key.policy.clone());
    wanted.chains = wanted.chains.no_lower_than(&key.policy.chains);

    !key.is_stopped() && wanted == key.policy && head_chain.is_none_or(|chain| signs_on(key, chain))
}

/// Returns whether `key` signs on the chain of `import`, and its watermarks are at least as high.
pub(super) fn has_watermark(key: &EnrolledKey, import: &ImportedWatermark) -> bool {
    // An import without a round covers its whole level, and one without a kind covers every kind.
    let imported = LevelRound::new(import.level, import.round.unwrap_or(Round::MAX));
    let is_covered = |kind: &Kind| {
        let watermark = key.watermarks.get(&(import.chain, *kind));
        watermark.is_some_and(|watermark| watermark.level_round >= imported)
    };

    signs_on(key, import.chain)
        && Kind::ALL
            .iter()
            .filter(|kind| import.kind.is_none_or(|only| only == **kind))
            .all(is_covered)
}

fn signs_on(key: &EnrolledKey, chain: ChainId) -> bool {
    key.policy.chains.first_level(chain).is_some()
}
