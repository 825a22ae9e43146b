//! Finds the root cause for each key that is losing rewards or isn't ready to sign.
//!
//! The most serious severity sorts first, so the minimum is the worst.

use std::collections::BTreeSet;

use rules::state::KeyRole;
use tezos::PublicKeyHash;

use super::activation::activation_notice;
use super::{
    attestations, delegate, lockout, losses, migration, readiness, refusals, registration,
};
use crate::indexed_facts::IndexedFacts;
use crate::phrasing::finish_recovery_advice;
use crate::{Code, Facts, KeyView, Problem, Severity, manual};

/// Diagnoses every key except those in `explained`, which already have a root cause.
pub(super) fn diagnose(
    facts: &IndexedFacts<'_>,
    explained: &BTreeSet<PublicKeyHash>,
) -> Vec<Problem> {
    let mut problems: Vec<_> = facts
        .all_keys()
        .filter_map(|key| unfinished_recovery(facts, key))
        .collect();
    let unfinished = problems.iter().filter_map(|problem| problem.key);
    let explained: BTreeSet<_> = unfinished.chain(explained.iter().copied()).collect();

    problems.extend(diagnose_others(facts, &explained));
    problems
}

fn unfinished_recovery(facts: &Facts, key: KeyView<'_>) -> Option<Problem> {
    let own_key = key.policy.authorized_keys.first()?;
    if !key.policy.is_placeholder_for(own_key) || own_key.hash() != key.hash {
        return None;
    }

    let severity = match facts.enabled_keys().next() {
        Some(_) => Severity::Soon,
        None => Severity::Now,
    };
    let diagnosis = format!(
        "{} is stopped, because its recovery is unfinished",
        key.hash
    );
    Some(
        Problem::new(Code::KeyDisabled, severity, diagnosis)
            .with_key(key.hash)
            .with_fix(finish_recovery_advice(key.hash)),
    )
}

fn diagnose_others(facts: &IndexedFacts<'_>, explained: &BTreeSet<PublicKeyHash>) -> Vec<Problem> {
    if facts.enabled_keys().next().is_none() {
        return if explained.is_empty() {
            vec![no_enabled_key(facts)]
        } else {
            Vec::new()
        };
    }
    // With outdated state, every key would appear to have stopped signing.
    if facts.is_stale() {
        return Vec::new();
    }

    let keys: Vec<_> = facts
        .all_keys()
        .filter(|key| !explained.contains(&key.hash))
        .collect();

    // If the chain says that the delegate needs a key, that is the most useful diagnosis for it.
    let mut needed: Vec<_> = keys
        .iter()
        .copied()
        .flat_map(|key| delegate::diagnose_needed_keys(facts, key))
        .collect();
    needed.retain(|problem| problem.key.is_some_and(|key| !explained.contains(&key)));
    let needed_keys: BTreeSet<_> = needed.iter().filter_map(|problem| problem.key).collect();

    let mut problems: Vec<_> = keys
        .iter()
        .copied()
        .filter(|key| !needed_keys.contains(&key.hash))
        .filter_map(|key| Some(root_cause(facts, key)?.with_key(key.hash)))
        .collect();
    // Requests for keys that aren't enrolled haven't been covered yet.
    for requests in facts.rejections() {
        let is_enrolled = requests.generation.is_some();
        if !is_enrolled
            && !needed_keys.contains(&requests.requested_key)
            && !has_rival(facts, requests.requested_key)
        {
            problems.extend(refusals::diagnose(facts, requests));
        }
    }
    problems.extend(needed);
    problems.extend(migration::diagnose(facts));

    // Any problem so far could explain why nothing has been signed. The ones after this are
    // independent of a key's root cause, so they are reported in addition to it.
    if problems.is_empty() {
        problems.extend(never_requested(facts, &keys));
    }
    problems.extend(registration::diagnose(facts, &keys));
    problems.extend(
        keys.iter()
            .copied()
            .filter_map(|key| refusals::spending_attempt(facts, &key)),
    );
    problems.extend(readiness::diagnose(facts));
    problems.extend(
        keys.iter()
            .copied()
            .flat_map(|key| losses::diagnose(facts, key)),
    );
    problems.extend(delegate::unreadable_keys(&keys));
    problems.extend(delegate::unknown_protocol(facts));
    problems.extend(
        keys.iter()
            .copied()
            .filter_map(|key| delegate::cannot_vote(facts, key)),
    );
    problems
}

/// Returns the problem to fix first for one key.
///
/// The checks go from cause to effect. A key that is disabled, unusable, deactivated or without its
/// consensus key also shows up as refusals or missed attestations, so those come last. Between the
/// two, the more severe wins, and a tie goes to the refusal because it explains the misses.
fn root_cause(facts: &IndexedFacts<'_>, key: KeyView<'_>) -> Option<Problem> {
    let refusal = facts
        .rejections_for(key.hash)
        .filter_map(|requests| refusals::diagnose(facts, requests))
        .min_by_key(|problem| (problem.severity, problem.code));

    if !key.enabled {
        let is_requested = refusal.is_some_and(|problem| problem.stops_baking());
        return disabled_in_use(facts, key, is_requested);
    }
    if !facts.can_sign(key.hash) {
        return Some(unusable(facts, key.hash));
    }
    if let Some(problem) = delegate::deactivated(facts, key) {
        return Some(problem);
    }
    if facts
        .enabled_keys()
        .all(|key| key.policy.role == KeyRole::Companion)
    {
        let diagnosis = format!(
            "{} is a companion key, and its consensus key is not enabled",
            key.hash
        );
        return Some(
            Problem::new(Code::NoKey, Severity::Now, diagnosis)
                .with_command("To see your keys, run", "quorate key list"),
        );
    }

    refusal
        .into_iter()
        .chain(lockout::diagnose(facts, key))
        .chain(attestations::diagnose(facts, key))
        .min_by_key(|problem| problem.severity)
}

fn no_enabled_key(facts: &Facts) -> Problem {
    let last_used = facts
        .all_keys()
        .min_by_key(|key| key.last_signature_age_s().unwrap_or(u64::MAX));
    if let Some(key) = last_used {
        // After a recovery, nothing tells the baker's key from a retired one.
        if key.last_signature_age_s().is_none() && facts.enrolled.len() > 1 {
            return Problem::new(Code::KeyDisabled, Severity::Now, "All keys are disabled")
                .with_command(
                    "Enable only those that your baker needs, and that no other signer has. To see \
                     them, run",
                    "quorate key list",
                );
        }
        return disabled(key.hash, Severity::Now);
    }

    let problem = Problem::new(Code::NoKey, Severity::Now, "No key is enrolled");
    // Only a cluster that `quorate setup` created has a `connect` command.
    if facts.connect_command.is_some() {
        return problem.with_command(
            "To finish the setup, run this on the first node",
            "quorate setup",
        );
    }
    problem.with_command(
        "If the keys belong to a lost cluster, see `quorate cluster recover --help`. Otherwise run",
        "quorate key add",
    )
}

/// Reports a disabled key, unless it appears to have been retired or migrated on purpose.
fn disabled_in_use(
    facts: &IndexedFacts<'_>,
    key: KeyView<'_>,
    is_requested: bool,
) -> Option<Problem> {
    // Our advice is to enable the key, which risks double signing while another cluster claims it.
    if has_rival(facts, key.hash) {
        return None;
    }
    if is_requested {
        return Some(disabled(key.hash, Severity::Now));
    }

    let was_used = key
        .last_signature_age_s()
        .is_some_and(|age_s| age_s < facts.minutes_to_seconds(60));
    if !was_used || key.has_baker_left || is_replaced(facts, key) {
        return None;
    }
    Some(disabled(key.hash, Severity::Later))
}

/// Returns whether the key's delegate has switched to another key.
fn is_replaced(facts: &IndexedFacts<'_>, key: KeyView<'_>) -> bool {
    match key.confirmed_baker() {
        Some(baker) => !baker.registration.signs_with(key.hash),
        // We forget the baker of a replaced key when all nodes restart, and none lists it again.
        None => key.policy.role != KeyRole::Baker && facts.has_compared(key),
    }
}

fn has_rival(facts: &Facts, key: PublicKeyHash) -> bool {
    facts.rivals.iter().any(|rival| rival.key == key)
}

fn disabled(key: PublicKeyHash, severity: Severity) -> Problem {
    Problem::new(Code::KeyDisabled, severity, format!("{key} is disabled"))
        .with_key(key)
        .with_command(
            "If no other signer has it, run",
            format!("quorate key enable {key}"),
        )
}

fn unusable(facts: &Facts, key: PublicKeyHash) -> Problem {
    let problem = Problem::new(
        Code::KeyMissing,
        Severity::Now,
        format!("No node can sign with {key}"),
    );

    let faults: Vec<_> = facts
        .reachable_voters()
        .filter_map(|node| Some(format!("{} reports: {}", node.name, node.keystore_fault()?)))
        .collect();
    if !faults.is_empty() {
        return problem.with_fix(faults.join(". "));
    }

    if facts.voters().all(|node| node.votes_only) {
        return problem.with_command(
            format!(
                "All nodes are voting-only. Start a hardware signer on one of them (see {}), \
                 then run this there",
                manual::page("hardware-signers")
            ),
            "quorate setup --signer ADDRESS",
        );
    }
    problem.with_command("To see why, run", "quorate key check")
}

/// Reports that no enabled key has ever signed, although none is waiting to become active.
fn never_requested(facts: &IndexedFacts<'_>, keys: &[KeyView<'_>]) -> Option<Problem> {
    let are_unused = keys
        .iter()
        .copied()
        .filter(|key| key.enabled)
        .all(|key| key.last_signed.is_empty() && activation_notice(facts, key).is_none());
    if !are_unused || !keys.iter().copied().any(|key| key.is_expected_to_bake()) {
        return None;
    }

    let diagnosis = "Your baker has not requested a signature yet";
    Some(
        Problem::new(Code::NotAsked, Severity::Little, diagnosis).with_command(
            "Check that it is running and connected to this cluster. On the baker host, run",
            "quorate check",
        ),
    )
}
