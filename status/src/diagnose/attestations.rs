//! Judges whether a key is keeping up with its attestation rights.
//!
//! A small delegate can go for many minutes without rights, so a pause alone proves nothing. The
//! evidence comes from the chain monitor, which tracks the delegate's missed levels.
//!
//! The chain only provides a *count* of misses, which is `None` without
//! recent data. The misses are *exact* if the count's latest rise was traced to specific levels. A
//! rejected request is *foreign* if it didn't come from the baker.
//!
//! There are two judgments. `Activity::of` reacts to the first sign of trouble, because the
//! headline must not claim that a failing key is signing. `diagnose` is slower to raise a problem
//! from a warning (`Later`) to an alert (`Now`), so that restarting a baker doesn't page anyone.
//!
//! Many comparisons here are between `Option`s, in which `None` (no miss, or no signature yet) is
//! below every level.

use tezos::{Kind, Level};

use super::activation::activation_notice;
use super::refusals::may_be_foreign;
use super::rights;
use crate::indexed_facts::IndexedFacts;
use crate::phrasing::duration;
use crate::{
    Attribution, BLOCK_TIME_S, Code, Facts, KeyView, Problem, Reason, RejectionStats, Severity,
};

/// How long a baker can miss its rights before an alert fires. This leaves time for a restart.
pub(super) const ALERT_MINUTES: u64 = 5;
/// The number of misses that is reported as a problem while the key is still signing.
pub(super) const WARNING_MISSES: u32 = 3;
/// The number of such misses that fires an alert. The tail end of an outage leaves fewer.
pub(super) const ALERT_MISSES: u32 = 15;
/// The number of attestations that must reach the chain to show that a late baker has recovered.
const RECOVERY_ATTESTATIONS: usize = 3;
/// How long one of Quorate's own failures remains the likely cause of recent misses.
const FAILURE_MINUTES: u64 = 10;

/// How long a signature counts as recent.
const RECENT_S: u64 = 60;
/// The stricter limit for a key that attests most levels, and for the last poll of the chain.
pub(crate) const THREE_LEVELS_S: u64 = 3 * BLOCK_TIME_S;

/// What the evidence says about a key. The headline and the problem list both build on this.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(crate) enum Activity {
    /// The key isn't expected to attest: it is disabled, pending, retired or a companion key.
    Inactive,
    /// The chain hasn't reached the key's [first level](rules::state::Chains).
    Observing,
    /// The key has attested before, but its delegate has no rights in this cycle.
    WithoutRights,
    /// Rights have passed since the key's last attestation.
    Stopped,
    /// Recent attestations weren't signed or included. [`has_resumed`] and [`is_overdue`] tell
    /// what has happened since.
    Degraded,
    /// The key has attested recently, or has signed anything if it never attests.
    Signing,
    /// The chain confirms that the key has had no rights since its last signature.
    BetweenRights,
    /// There is no recent signature, and we can't tell whether one was due.
    Unconfirmed,
}

impl Activity {
    /// Returns the first activity that applies. Reasons not to attest come first, because the
    /// delegate's misses then say nothing about this key. Misses come before the last signature,
    /// because a recent signature doesn't show that it reached the chain.
    pub(crate) fn of(facts: &IndexedFacts<'_>, key: KeyView<'_>) -> Self {
        if !key.is_expected_to_bake() {
            return Self::Inactive;
        }
        if key.has_no_rights() && key.monitored_signatures().contains_key(&Kind::Attestation) {
            return Self::WithoutRights;
        }
        if activation_notice(facts, key).is_some() {
            return Self::Observing;
        }
        if has_missed_since_attesting(facts, key) {
            return Self::Stopped;
        }
        if is_degraded(facts, key) {
            return Self::Degraded;
        }
        Self::from_last_attestation(key)
    }

    fn from_last_attestation(key: KeyView<'_>) -> Self {
        // A stalled octez-node stops both the baker and the count of misses. We therefore don't
        // believe that a key which normally attests every level has suddenly run out of rights.
        let is_busy = key.attests_most_levels();
        let recent_s = if is_busy { THREE_LEVELS_S } else { RECENT_S };
        match last_attestation(key).map(|(_, age_s)| age_s) {
            Some(age_s) if age_s < recent_s => Self::Signing,
            Some(_) if !is_busy && is_tracked_since_attesting(key) => Self::BetweenRights,
            Some(_) | None => Self::Unconfirmed,
        }
    }
}

/// Reports a key that has stopped attesting, or else one that keeps missing some attestations.
pub(super) fn diagnose(facts: &IndexedFacts<'_>, key: KeyView<'_>) -> Option<Problem> {
    let has_stopped = match Activity::of(facts, key) {
        Activity::Inactive => return None,
        Activity::WithoutRights => return key.delegate().map(rights::no_rights),
        Activity::Stopped => true,
        // An observation period is shorter than a prolonged gap, so the first level is probably
        // wrong.
        Activity::Observing => {
            is_presumed_stopped(facts, key)
                || (is_gap_prolonged(facts, key) && count_rose_since_attesting(facts, key))
        }
        Activity::Degraded
        | Activity::Signing
        | Activity::BetweenRights
        | Activity::Unconfirmed => {
            is_presumed_stopped(facts, key) || is_busy_key_presumed_stopped(facts, key)
        }
    };

    let misses = if sees_chain(key) {
        key.misses().streak.count
    } else {
        0
    };
    let is_outage = has_stopped && is_gap_prolonged(facts, key) && !has_skipped_one_right(key);
    let should_alert = misses >= ALERT_MISSES || is_outage;
    let severity = if should_alert {
        Severity::Now
    } else {
        Severity::Later
    };

    if has_stopped {
        return Some(stopped(facts, key, severity));
    }
    if misses < WARNING_MISSES {
        return None;
    }

    let diagnosis = format!("{} has recently missed {misses} attestations", key.hash);
    let advice = advice_while_waiting(facts, key)
        .unwrap_or_else(|| advice_for_misses(facts, key).to_owned());
    Some(Problem::new(Code::Missed, severity, diagnosis).with_fix(advice))
}

/// A key that may not sign yet isn't the baker's fault, and the reason could be another signer.
fn advice_while_waiting(facts: &IndexedFacts<'_>, key: KeyView<'_>) -> Option<String> {
    activation_notice(facts, key).map(|notice| format!("The key {notice}."))
}

/// Returns whether octez-node has recently reported the count of misses.
fn sees_chain(key: KeyView<'_>) -> bool {
    key.misses().count.is_some()
}

/// Returns whether the leader lacks that count too. If it sends us no records, as during an upgrade,
/// it may well know that the key is retired or has no rights, and alerts by itself otherwise.
fn is_unchecked(key: KeyView<'_>) -> bool {
    key.has_records && !sees_chain(key)
}

fn is_gap_prolonged(facts: &Facts, key: KeyView<'_>) -> bool {
    attestation_gap_s(key) >= facts.minutes_to_seconds(ALERT_MINUTES)
}

/// Returns whether the chain shows only one right since the key's last attestation. A healthy baker
/// skips one now and then, and a small one may have no other for many minutes.
fn has_skipped_one_right(key: KeyView<'_>) -> bool {
    sees_chain(key)
        && is_tracked_since_attesting(key)
        && last_level(key).is_some_and(|last| key.misses().recent.has_single_miss_after(last))
}

/// Without the chain, a long pause has to be treated as an outage.
fn is_presumed_stopped(facts: &Facts, key: KeyView<'_>) -> bool {
    let has_signed = !key.monitored_signatures().is_empty();
    is_unchecked(key) && has_signed && is_gap_prolonged(facts, key)
}

/// For a key that attests most levels, one minute is already long enough for a warning.
fn is_busy_key_presumed_stopped(facts: &Facts, key: KeyView<'_>) -> bool {
    let has_paused = attestation_gap_s(key) >= facts.minutes_to_seconds(1);
    is_unchecked(key) && key.attests_most_levels() && has_paused
}

fn advice_for_misses(facts: &Facts, key: KeyView<'_>) -> &'static str {
    let has_failed = facts.rejections_for(key.hash).any(|requests| {
        requests.last.reason.is_failure()
            && requests.last.age_s < facts.minutes_to_seconds(FAILURE_MINUTES)
    });

    match (has_resumed(facts, key), has_failed) {
        (true, true) => {
            "Quorate failed to sign some requests, but the key is attesting again. This problem \
             will clear on its own if nothing else is missed."
        }
        (true, false) => {
            "The key is attesting again. This problem will clear on its own if nothing else is \
             missed."
        }
        (false, _) if is_overdue(key) => {
            "The key may have stopped attesting. Fix any other problems listed here, then check \
             that your baker and its octez-node are running."
        }
        (false, true) => {
            "Quorate failed to sign some requests. `quorate status` on a node lists them with \
             their causes."
        }
        (false, false) => {
            "Your baker's requests have been late or intermittent. Read its log, and check its \
             clock and its octez-node's peers."
        }
    }
}

/// Returns whether a key has been quiet for longer than a lack of rights is known to explain.
pub(crate) fn is_overdue(key: KeyView<'_>) -> bool {
    Activity::from_last_attestation(key) == Activity::Unconfirmed
        && (key.attests_most_levels() || !has_recent_miss_check(key))
}

/// Returns whether a key has been attesting normally since its last miss.
pub(crate) fn has_resumed(facts: &Facts, key: KeyView<'_>) -> bool {
    let Some(missed) = key.misses().recent.newest() else {
        return false;
    };
    let is_attesting = key.misses().recent.is_exact()
        && last_level(key) > Some(missed)
        && Activity::from_last_attestation(key) != Activity::Unconfirmed
        && rejections_since_attesting(facts, key).all(may_be_foreign);

    // A new signature ends an outage. A late or crashing baker signs all along, so only the levels
    // that the chain monitor has since checked count in its favor.
    is_attesting
        && (was_single_outage(key, missed)
            || confirmed_attestations_since(key, missed) >= RECOVERY_ATTESTATIONS)
}

/// Returns whether the recent misses lie in one run of several unsigned levels.
fn was_single_outage(key: KeyView<'_>, last_miss: Level) -> bool {
    let attested = key.attested_levels.iter();
    let Some(attested_before) = attested.filter(|level| **level <= last_miss).max() else {
        // A node that has restarted since then can't tell what was signed.
        return false;
    };

    last_miss.get().abs_diff(attested_before.get()) >= WARNING_MISSES
        && key
            .misses()
            .recent
            .levels()
            .all(|missed| missed > *attested_before)
}

/// Counts the attestations after `last_miss` that the latest count of misses already covers.
fn confirmed_attestations_since(key: KeyView<'_>, last_miss: Level) -> usize {
    let (Some((head, head_age_s)), Some(check_age_s)) = (key.head(), key.misses().check_age_s)
    else {
        return 0;
    };

    // The count can be older than the head, so estimate where the head was when it was read. An
    // attestation is included in the next block, so that level itself isn't covered yet.
    let unchecked_levels = check_age_s
        .saturating_sub(head_age_s)
        .div_ceil(BLOCK_TIME_S);
    let checked_head = u64::from(head.get()).saturating_sub(unchecked_levels);
    key.attested_levels
        .iter()
        .filter(|level| **level > last_miss && u64::from(level.get()) < checked_head)
        .count()
}

/// Says how long a key has gone without attesting, and what the chain shows.
pub(crate) fn describe_attestation_gap(key: KeyView<'_>) -> String {
    let evidence = if sees_chain(key) {
        "the chain shows that it had rights"
    } else {
        "Quorate cannot check its rights on the chain"
    };
    format!(
        "{} has signed no attestations for {}, and {evidence}",
        key.hash,
        duration(attestation_gap_s(key))
    )
}

/// Returns whether the chain monitor has checked the key's misses in the last three levels.
pub(crate) fn has_recent_miss_check(key: KeyView<'_>) -> bool {
    key.misses()
        .check_age_s
        .is_some_and(|age_s| age_s <= THREE_LEVELS_S)
}

/// Describes a stopped key. The advice blames the baker only after ruling out that its requests are
/// arriving and being turned down.
fn stopped(facts: &IndexedFacts<'_>, key: KeyView<'_>, severity: Severity) -> Problem {
    let problem = Problem::new(Code::BakerSilent, severity, describe_attestation_gap(key));
    if let Some(advice) = advice_while_waiting(facts, key) {
        return problem.with_fix(advice);
    }
    if let Some(requests) = rejections_since_attesting(facts, key).next() {
        return problem.with_fix(format!("A request was not signed {}", requests.last));
    }

    // Changing a key hides its earlier refusals, but they still show that the baker is running.
    let has_fresh_refusal = facts
        .nodes
        .iter()
        .flat_map(|node| &node.facts.diagnostics.rejections)
        .any(|requests| {
            requests.requested_key == key.hash
                && requests.attribution == Attribution::Accepted
                && requests.generation != Some(key.generation)
                && requests.last.age_s < THREE_LEVELS_S
        });
    if has_fresh_refusal {
        return problem.with_fix("The key's policy has just changed. Check again in a few levels.");
    }

    problem.with_command(
        "No valid attestation requests are arriving. Check that your baker is running and \
         connected to this cluster, or disable the key if you have retired it. On the baker host, \
         run",
        "quorate check",
    )
}

/// Returns the level and age of the last attestation on the monitored chain. A key that can't
/// attest, or never has, might be meant only for blocks, so any signature counts for it.
fn last_attestation(key: KeyView<'_>) -> Option<(Level, u64)> {
    let signatures = key.monitored_signatures();
    signatures
        .get(&Kind::Attestation)
        .filter(|_| key.policy.kinds.contains(&Kind::Attestation))
        .or_else(|| signatures.values().min_by_key(|(_, age_s)| *age_s))
        .copied()
}

fn last_level(key: KeyView<'_>) -> Option<Level> {
    last_attestation(key).map(|(level, _)| level)
}

/// Returns how long a key has gone without attesting.
pub(crate) fn attestation_gap_s(key: KeyView<'_>) -> u64 {
    last_attestation(key).map_or(key.enrollment_age_s, |(_, age_s)| age_s)
}

fn has_missed_since_attesting(facts: &Facts, key: KeyView<'_>) -> bool {
    // Comparing levels gives the right answer however late octez-node reports a miss.
    if key.misses().recent.newest() > last_level(key) {
        return true;
    }
    !key.misses().recent.is_exact() && count_rose_since_attesting(facts, key)
}

/// The fallback for when the leader knows that the count rose, but not at which levels.
fn count_rose_since_attesting(facts: &Facts, key: KeyView<'_>) -> bool {
    // A miss that is counted right after the last attestation could be that attestation itself.
    // The margin is 15 seconds, written as part of a minute because tests shorten minutes.
    let margin_s = facts.minutes_to_seconds(1).div_ceil(4);
    sees_chain(key)
        && key
            .misses()
            .last_age_s
            .is_some_and(|miss_age_s| miss_age_s.saturating_add(margin_s) < attestation_gap_s(key))
}

fn is_degraded(facts: &Facts, key: KeyView<'_>) -> bool {
    let has_recent_misses = sees_chain(key) && key.misses().streak.count > 0;
    let was_last_missed = key
        .misses()
        .recent
        .newest()
        .is_some_and(|missed| Some(missed) == last_level(key));
    let was_refused =
        rejections_since_attesting(facts, key).any(|requests| !may_be_foreign(requests));

    has_recent_misses || was_last_missed || was_refused
}

/// Returns the rejected attestation requests that came after the last attestation. Refusals below
/// the first level don't count, because the [observation period](rules::change::OBSERVATION_LEVELS)
/// is meant to cause them.
fn rejections_since_attesting<'a>(
    facts: &'a Facts,
    key: KeyView<'a>,
) -> impl Iterator<Item = &'a RejectionStats> {
    facts.rejections_for(key.hash).filter(move |requests| {
        // Compare ages if a request was malformed, implausibly high or possibly for another chain.
        let is_newer = match key.requested_level(requests) {
            Some(level) => Some(level) > last_level(key),
            None => requests.last.age_s < attestation_gap_s(key).min(RECENT_S),
        };
        let may_be_attestation =
            requests.kind == Some(Kind::Attestation) || requests.last.kind == "unread";
        is_newer && may_be_attestation && requests.last.reason != Reason::BelowFirstLevel
    })
}

/// Returns whether the chain monitor's data covers the whole pause since the last attestation. Only
/// then does the absence of misses show that the key had no rights.
fn is_tracked_since_attesting(key: KeyView<'_>) -> bool {
    has_recent_miss_check(key)
        && key
            .misses()
            .recent
            .tracked_since
            .is_some_and(|since| Some(since) <= last_level(key))
}
