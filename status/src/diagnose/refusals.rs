//! Decides whether refused and failed requests amount to a problem.
//!
//! Each node groups refusals and failures by key, message kind and reason into `RejectionStats`.
//! There, `in_a_row` counts the requests since the node last returned a signature for that key and
//! kind, while `last.count` counts them since it started. `kind` is `None` except for consensus
//! messages.
//!
//! Requests that lack a required authentication don't reach these rules, and are left to
//! [`lockout`](super::lockout).

use std::cmp::Reverse;

use tezos::Kind;

use crate::phrasing::{capitalize, duration};
use crate::{Code, Facts, KeyFacts, Problem, Reason, RejectionStats, Severity, manual};

/// How long a refusal is reported if no signature follows. This leaves time for an alert to fire.
const REPORTED_MINUTES: u64 = 10;
/// The number of consecutive rejected requests that indicates a persistent problem.
pub(super) const REPEATED: u64 = 3;
/// The possible error when comparing two ages that were rounded to seconds.
pub(super) const ROUNDING_S: u64 = 2;

/// Returns the problem, if any, that one group of rejected requests indicates.
///
/// Conflicts and undecodable messages are checked before `is_resolved`, because a later signature
/// doesn't disprove them: a second baker may still be running, and a new protocol may change only
/// some messages. Anything else is dropped once the key signs again.
pub(super) fn diagnose(facts: &Facts, requests: &RejectionStats) -> Option<Problem> {
    let last = &requests.last;
    let key = requests.requested_key;

    // A key's summary explains the wait for its first level, and a competing cluster and an attempt
    // to spend have their own problems.
    let is_reported_elsewhere = requests.spending_attempt.is_some()
        || matches!(
            last.reason,
            Reason::BelowFirstLevel | Reason::LostClusterSigns
        );
    if is_reported_elsewhere || has_expired(facts, requests) {
        return None;
    }
    if last.reason == Reason::Conflict {
        return Some(conflict(facts, requests));
    }

    if suggests_new_protocol(facts, requests) {
        let kind = requests.kind.map_or("message", Kind::name);
        let diagnosis = format!("Quorate cannot decode the {kind}s for {key}");
        return Some(
            Problem::new(Code::UnknownMessage, Severity::Now, diagnosis)
                .with_key(key)
                .with_fix(capitalize(&last.text)),
        );
    }
    if is_resolved(facts, requests) {
        return None;
    }
    if last.reason == Reason::BelowHead && is_serious(requests) {
        return Some(disputed_head(requests));
    }

    // The leader reports withheld blocks itself, for exactly as long as it would withhold the next.
    if let Some(kind) = requests.kind
        && is_serious(requests)
        && !requests.is_withheld_block()
    {
        let diagnosis = format!("Quorate is not signing {kind}s for {key}");
        return Some(
            Problem::new(Code::Refused, Severity::Now, diagnosis)
                .with_key(key)
                .with_fix(format!("The last reply was: {}", last.text)),
        );
    }
    Some(Problem::new(
        Code::NotSigned,
        Severity::Little,
        format!("A request got no signature {last}"),
    ))
}

/// Warns that an authorized key has tried to spend, which is either the operator's oversight or a
/// sign of an intruder on the baker host. Nothing was lost, so this doesn't page.
///
/// An intruder can obtain other signatures, so those don't clear the warning. It lasts for as long
/// as the node reports the request, or until the operator changes the key.
pub(super) fn spending_attempt(facts: &Facts, key: &KeyFacts) -> Option<Problem> {
    // Show the costliest request, or the operator's own stake could mask an intruder's drain.
    let requests = facts
        .rejections_for(key.hash)
        .filter(|requests| requests.spending_attempt.is_some())
        .max_by_key(|requests| (requests.spending_attempt, Reverse(requests.last.age_s)))?;
    let last = &requests.last;

    let diagnosis = format!(
        "Quorate refused an authenticated request for {} that could have cost you funds",
        key.hash
    );
    let fix = format!(
        "It came from {}, {} ago. If it wasn't yours, your baker host may be compromised: allow \
         nothing, and follow {}.\n\
         The reply was: {}.\n\
         This warning clears after a day, or with your next change to the key's policy.",
        facts.describe_host(&last.sender),
        duration(last.age_s),
        manual::page("compromised-baker-host"),
        last.text
    );
    Some(
        Problem::new(Code::SpendingRefused, Severity::Later, diagnosis)
            .with_key(key.hash)
            .with_fix(fix),
    )
}

pub(super) const fn has_expired(facts: &Facts, requests: &RejectionStats) -> bool {
    requests.last.age_s >= facts.minutes_to_seconds(REPORTED_MINUTES)
}

/// Returns whether the reason suggests a test or another client instead of the baker.
///
/// The authentication reasons get here from a lockout, and from a threshold key's own check.
pub(super) const fn may_be_foreign(requests: &RejectionStats) -> bool {
    matches!(
        requests.last.reason,
        Reason::UnknownKey
            | Reason::NotAuthenticated
            | Reason::BadAuthentication
            | Reason::ChainNotAllowed
    )
}

/// Blocks are rare and valuable, so losing one is as serious as losing several attestations.
fn is_serious(requests: &RejectionStats) -> bool {
    requests.in_a_row >= REPEATED
        || (requests.kind == Some(Kind::Block) && !may_be_foreign(requests))
}

/// Returns whether the key has signed since, possibly through another node.
pub(super) fn is_resolved(facts: &Facts, requests: &RejectionStats) -> bool {
    if requests.in_a_row == 0 {
        return true;
    }
    let Some((key, kind)) = facts
        .enrolled
        .get(&requests.requested_key)
        .zip(requests.kind)
    else {
        return false;
    };

    // If the key has signed anything at that level or above, one of its bakers is keeping up, and
    // these requests came from a lagging one.
    if requests.last.reason == Reason::BelowHead {
        let signed_levels = key.monitored_signatures().values().map(|(level, _)| level);
        return signed_levels.max() >= requests.levels.last();
    }

    // If the request might be from someone else, any signature shows that the baker is unaffected.
    let signature_age_s = if may_be_foreign(requests) {
        key.last_signature_age_s()
    } else {
        key.last_signed.get(&kind).map(|(_, age_s)| *age_s)
    };
    let Some(signature_age_s) = signature_age_s else {
        return false;
    };

    // A request can fail after raising the watermark, so only a clearly later grant resolves
    // repeated failures. Blocks are exempt, because the next one could be hours away.
    let last = &requests.last;
    if last.reason.is_failure() && requests.in_a_row >= REPEATED && kind != Kind::Block {
        return signature_age_s.saturating_add(ROUNDING_S) < last.age_s;
    }
    signature_age_s <= last.age_s.saturating_add(ROUNDING_S)
}

/// Quorate can't tell which side is wrong, because its octez-node is its only view of the chain.
fn disputed_head(requests: &RejectionStats) -> Problem {
    let key = requests.requested_key;
    let diagnosis = format!(
        "Quorate is not signing for {key}, because its octez-node reports a head above your \
         baker's levels"
    );
    let fix = format!(
        "The last reply was: {}.\n\
         Compare both levels with a block explorer. If your baker is behind, repair its \
         octez-node. If Quorate's octez-node is wrong, stop it. That restores your attestations, \
         but blocks need a working one, so repair it, or switch to another one by running this on \
         every node in turn",
        requests.last.text
    );
    Problem::new(Code::Refused, Severity::Now, diagnosis)
        .with_key(key)
        .with_command(fix, "quorate setup --octez-node ADDRESS")
}

/// Returns whether undecodable requests look like a changed message format rather than a one-off.
fn suggests_new_protocol(facts: &Facts, requests: &RejectionStats) -> bool {
    let last = &requests.last;
    if last.reason != Reason::Malformed {
        return false;
    }

    let is_ongoing = last.age_s < facts.minutes_to_seconds(1);
    // `last.kind` is the metric label, which tells generic operations from unknown types of
    // message. An undecodable operation doesn't stop baking, but an unknown type could be a new
    // consensus message.
    if requests.kind.is_none() {
        return last.kind != "operation" && requests.in_a_row >= REPEATED && is_ongoing;
    }

    // A protocol might change only some messages of a kind, so the refusals needn't be consecutive.
    (last.count >= REPEATED && is_ongoing)
        || (is_serious(requests) && !is_resolved(facts, requests))
}

fn conflict(facts: &Facts, requests: &RejectionStats) -> Problem {
    let key = requests.requested_key;
    let kind = &requests.last.kind;
    let sender = facts.describe_host(&requests.last.sender);

    let diagnosis = format!("Quorate refused to double sign a conflicting {kind} for {key}");
    let fix = if facts.shared_keys.contains(&key) {
        format!(
            "This is a threshold key, so a compromised node could now get both messages signed. \
             Stop the second baker, or find out why yours has lost its files; see {}.",
            manual::section("threshold-signing", "After a conflict")
        )
    } else {
        format!(
            "If your baker has just restarted, ignore this. Otherwise, stop the second baker \
             until it has its own authorized key; see {}.",
            manual::page("redundant-bakers")
        )
    };
    Problem::new(Code::Conflict, Severity::Now, diagnosis)
        .with_key(key)
        .with_fix(format!("The request came from {sender}. {fix}"))
}
