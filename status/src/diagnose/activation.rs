//! Explains why an enabled key isn't signing yet: it is pending or in its
//! [observation period](rules::change::OBSERVATION_LEVELS).
//!
//! The observation period lasts until the chain reaches the key's [first level](Chains).

use rules::state::Chains;
use tezos::{Kind, Level};

use crate::indexed_facts::IndexedFacts;
use crate::phrasing::{count_noun, duration};
use crate::{BLOCK_TIME_S, Facts, KeyView, Reason};

/// The length of the observation period, plus a margin for a head that is a minute old.
const OBSERVED_LEVELS: u32 = 40;
/// No command skips this many levels by default, so a longer wait is probably a mistake.
const SUSPICIOUS_LEVELS: u32 = 200;
/// How long a new key is assumed to be waiting if the chain's level is unknown. Tests can
/// shorten a minute, which is why `Facts` converts this to seconds.
const ASSUMED_WAIT_MINUTES: u64 = 5;

/// Says when a key will start signing, as a phrase that follows the key's name.
pub(crate) fn activation_notice(facts: &IndexedFacts<'_>, key: KeyView<'_>) -> Option<String> {
    if !key.enabled {
        return None;
    }
    if let Some(when) = describe_activation(key) {
        return Some(format!("becomes active {when}"));
    }

    let first = key.first_level?;
    let notice = format!("starts signing at level {first}");
    let Some((head, age_s)) = highest_level_seen(facts, key) else {
        // Nothing will tell us when the wait ends, so the notice has to expire. Otherwise, it would
        // hide a baker that never sends a request.
        let is_recently_enrolled =
            key.enrollment_age_s < facts.minutes_to_seconds(ASSUMED_WAIT_MINUTES);
        // The alternative, `Chains::Any`, is meant for development.
        let has_listed_chains = matches!(key.policy.chains, Chains::Listed(_));
        return (has_listed_chains && is_recently_enrolled).then_some(notice);
    };

    // Without an octez-node, only the estimated time can tell us that the wait is over.
    let levels_left = first.get().saturating_sub(head.get());
    let left_s = u64::from(levels_left)
        .saturating_mul(BLOCK_TIME_S)
        .saturating_sub(age_s);
    if levels_left == 0 || (left_s == 0 && key.head().is_none()) {
        return None;
    }

    let minutes = count_noun(left_s.div_ceil(60).max(1), "minute");
    let notice = format!("{notice}, in about {minutes}");
    if let Some(level) = attested_elsewhere(facts, key) {
        return Some(format!(
            "{notice}; another signer attested level {level}, so stop that signer now if you \
             haven't, or you could be slashed"
        ));
    }

    if replaces_lost_evidence(facts, key) {
        return Some(format!(
            "{notice}; the blocks from an earlier gap are no longer available, so this pause rules \
             out another signer instead, and ends by itself"
        ));
    }

    // The chain monitor detects other signers by their preattestations.
    let is_monitored =
        facts.unmonitored_reason.is_none() && key.policy.kinds.contains(&Kind::Preattestation);
    let remark = match levels_left {
        ..=OBSERVED_LEVELS if is_monitored => "; no other signer seen so far",
        SUSPICIOUS_LEVELS.. => "; if that level is wrong, lower it with `quorate key edit`",
        _ => "",
    };
    Some(format!("{notice}{remark}"))
}

/// Returns the level of the attestation that has caused the key's current observation period.
fn attested_elsewhere(facts: &Facts, key: KeyView<'_>) -> Option<Level> {
    facts
        .nodes
        .iter()
        .filter_map(|node| node.facts.diagnostics.suspected_signers.get(&key.hash))
        // A higher first level belongs to a later period, such as that of `key enable`.
        .find(|suspected| key.first_level <= Some(suspected.first_level))
        .map(|suspected| suspected.attested_level)
}

/// Returns whether the key's current observation period stands in for a gap that couldn't be read.
fn replaces_lost_evidence(facts: &Facts, key: KeyView<'_>) -> bool {
    facts
        .nodes
        .iter()
        .filter_map(|node| node.facts.diagnostics.lost_evidence.get(&key.hash))
        .any(|first_level| key.first_level == Some(*first_level))
}

/// Says when a pending key becomes active.
pub(super) fn describe_activation(key: KeyView<'_>) -> Option<String> {
    let cycle = key.activation()?.cycle;
    let first_level = key.cycle().and_then(|now| now.first_level_of(cycle));

    let mut when = format!("in cycle {cycle}");
    if let Some((level, (head, _))) = first_level.zip(key.head()) {
        let levels_left = u64::from(level.get().saturating_sub(head.get()));
        let time_left = duration(levels_left.saturating_mul(BLOCK_TIME_S));
        when.push_str(&format!(", at level {level}, in about {time_left}"));
    }
    Some(when)
}

/// Returns the best evidence of the chain's level, and its age in seconds.
fn highest_level_seen(facts: &IndexedFacts<'_>, key: KeyView<'_>) -> Option<(Level, u64)> {
    // Besides the head from octez-node, we have the levels that any key has signed on this chain,
    // and those that the baker requested too early.
    let signed = facts.highest_signed(key);
    let requested_early = facts
        .rejections_for(key.hash)
        .filter(|requests| requests.last.reason == Reason::BelowFirstLevel)
        .filter_map(|requests| Some((key.requested_level(requests)?, requests.last.age_s)));

    // These are `(level, age_s)` pairs, so the highest level wins, with its earliest sighting.
    requested_early.chain(signed).chain(key.head()).max()
}
