//! Recognizes a baker that can't authenticate.
//!
//! Its requests look just like a stranger's, so they are never enough for an alarm. That also takes
//! evidence that a stranger can't supply: either the key isn't known to be keeping up with its
//! rights, or the requests come from a baker host.

use super::attestations::Activity;
use super::refusals::{REPEATED, ROUNDING_S, has_expired, is_resolved};
use crate::{
    Attribution, BLOCK_TIME_S, Code, Facts, KeyFacts, Problem, Reason, RejectionStats, Severity,
};

pub(super) fn diagnose(facts: &Facts, key: &KeyFacts) -> Option<Problem> {
    let requests = facts
        .rejections_from_anyone()
        .filter(|requests| requests.requested_key == key.hash)
        .filter(|requests| keep_failing_to_authenticate(facts, requests))
        .filter(|requests| is_corroborated(facts, key, requests))
        .min_by_key(|requests| requests.attribution)?;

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

/// The policy checks a message before its authentication, so junk is refused for other reasons.
fn keep_failing_to_authenticate(facts: &Facts, requests: &RejectionStats) -> bool {
    matches!(
        requests.last.reason,
        Reason::NotAuthenticated | Reason::BadAuthentication
    ) && requests.kind.is_some()
        && requests.in_a_row >= REPEATED
        && !has_expired(facts, requests)
        && !is_resolved(facts, requests)
}

fn is_corroborated(facts: &Facts, key: &KeyFacts, requests: &RejectionStats) -> bool {
    if matches!(
        Activity::of(facts, key),
        Activity::Stopped | Activity::Unconfirmed
    ) {
        return true;
    }

    // The chain reports misses late, and none at all for a companion key. Other programs can run
    // on a baker host too, but only a baker keeps requesting new levels while nothing is signed.
    let has_skipped_a_level = key
        .last_signature_age_s()
        .is_none_or(|age_s| age_s > BLOCK_TIME_S + ROUNDING_S);
    let spans_several_levels =
        u64::try_from(requests.levels.len()).is_ok_and(|count| count >= REPEATED);
    requests.attribution == Attribution::BakerHost && has_skipped_a_level && spans_several_levels
}
