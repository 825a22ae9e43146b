//! Recognizes a baker that can't authenticate.
//!
//! Its requests look just like a stranger's, so they are never enough for an alarm. That also takes
//! evidence that a stranger can't supply: the key has never signed, the chain shows that it has
//! stopped, or the requests come from a baker host. The chain overrules that evidence whenever it
//! shows that the key has had nothing to sign.

use rules::state::KeyRole;

use super::activation::activation_notice;
use super::attestations::{Activity, THREE_LEVELS_S, has_recent_miss_check};
use super::migration;
use super::refusals::{REPEATED, ROUNDING_S, has_expired, is_resolved};
use crate::indexed_facts::IndexedFacts;
use crate::{Attribution, BLOCK_TIME_S, Code, Facts, KeyView, Problem, RejectionStats, Severity};

/// How long a companion key counts as in use after a signature.
const IN_USE_S: u64 = 3600;

pub(super) fn diagnose(facts: &IndexedFacts<'_>, key: KeyView<'_>) -> Option<Problem> {
    let requests = facts
        .rejections_from_anyone()
        .filter(|requests| requests.requested_key == key.hash)
        .filter(|requests| keep_failing_to_authenticate(facts, requests))
        .filter(|requests| is_corroborated(facts, key, requests))
        .filter(|requests| !had_nothing_to_sign(facts, key, requests))
        .min_by_key(|requests| requests.attribution)?;

    // A key without rights has nothing to lose, and no signature would ever clear its alarm.
    let signs_for_baker = key.is_expected_to_bake() || key.policy.role == KeyRole::Companion;
    let is_waiting =
        activation_notice(facts, key).is_some() || migration::diagnose(facts).is_some();
    if !signs_for_baker || is_waiting {
        return None;
    }

    // The advice is safe whoever sent the requests, because the check uses the baker's own wallet.
    let diagnosis = format!(
        "Quorate is not signing for {}, because the requests fail authentication",
        key.hash
    );
    let fix = format!(
        "The last one came from {}. To see whether your baker is running and has an authorized \
         key, run this on the baker host",
        facts.describe_host(&requests.last.sender)
    );
    Some(Problem::new(Code::Refused, Severity::Now, diagnosis).with_command(fix, "quorate check"))
}

fn keep_failing_to_authenticate(facts: &Facts, requests: &RejectionStats) -> bool {
    requests.may_be_lockout()
        && requests.in_a_row >= REPEATED
        && !has_expired(facts, requests)
        && !is_resolved(facts, requests)
}

fn is_corroborated(facts: &IndexedFacts<'_>, key: KeyView<'_>, requests: &RejectionStats) -> bool {
    let activity = Activity::of(facts, key);
    let signature_age_s = key.last_signature_age_s();

    // Nothing shows that this baker has ever worked, and no address is known as its host yet. A
    // wrong authorized key is the likeliest mistake at this point, so we err toward the alarm.
    if key.is_expected_to_bake() && signature_age_s.is_none() {
        return true;
    }

    // A baker keeps requesting new levels while nothing is signed.
    let has_skipped_a_level = signature_age_s.is_none_or(|age_s| age_s > BLOCK_TIME_S + ROUNDING_S);
    let spans_several_levels =
        u64::try_from(requests.levels.len()).is_ok_and(|count| count >= REPEATED);
    if !has_skipped_a_level || !spans_several_levels {
        return false;
    }

    // The chain alone isn't enough, because it is optional and has no misses for a companion key.
    activity == Activity::Stopped || requests.attribution == Attribution::UnverifiedBakerHost
}

/// Returns whether the key's real baker had no reason to send these requests.
fn had_nothing_to_sign(
    facts: &IndexedFacts<'_>,
    key: KeyView<'_>,
    requests: &RejectionStats,
) -> bool {
    if key.policy.role == KeyRole::Companion {
        return is_companion_idle(facts, key);
    }

    match Activity::of(facts, key) {
        Activity::Stopped => false,
        Activity::BetweenRights | Activity::WithoutRights => true,
        // If the first request had been the baker's, the chain would have counted a miss by now.
        // Further requests therefore can't prolong the alarm.
        Activity::Inactive
        | Activity::Observing
        | Activity::Degraded
        | Activity::Signing
        | Activity::Unconfirmed => {
            has_recent_miss_check(key)
                && key.misses().check_age_s.is_some_and(|age_s| {
                    age_s.saturating_add(THREE_LEVELS_S) <= requests.streak_age_s
                })
        }
    }
}

/// A baker needs its companion key only right after its consensus key has signed.
fn is_companion_idle(facts: &Facts, companion: KeyView<'_>) -> bool {
    // Without the chain monitor, any baking key could be that consensus key.
    let may_share_delegate = |key: KeyView<'_>| {
        let delegate = key.registration();
        delegate.is_none_or(|delegate| delegate.signs_with(companion.hash))
    };
    let age_s = |key: KeyView<'_>| key.last_signature_age_s().unwrap_or(u64::MAX);
    let consensus_age_s = facts
        .all_keys()
        .filter(|key| key.is_expected_to_bake() && may_share_delegate(*key))
        .map(age_s)
        .min();

    match consensus_age_s {
        Some(consensus_age_s) => age_s(companion) <= consensus_age_s.saturating_add(ROUNDING_S),
        // The key is pending or retired, unless a recent signature shows that it is in use.
        None => age_s(companion) > IN_USE_S,
    }
}
