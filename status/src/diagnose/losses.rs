//! Reports the losses that a key's own attestations don't reveal: lost blocks, a cycle's rewards, and
//! what the baker misses while another signer has its active key. It also reports when losses can't
//! be counted.
//!
//! **Invariant:** health describes the baker, not only the keys in this cluster.

use super::attestations::{ALERT_MINUTES, ALERT_MISSES, WARNING_MISSES};
use super::delegate::diagnose_needed_keys;
use super::{allowance, rights};
use crate::indexed_facts::IndexedFacts;
use crate::{BakerFacts, Code, Facts, KeyView, Problem, Severity, manual};

/// Every baker loses a block now and then, but not this many in a row.
const ALERT_BLOCKS: u32 = 3;
/// How long a lost block is reported if the key bakes no other. For a small baker, the next one can
/// be weeks away.
const REPORTED_MINUTES: u64 = 24 * 60;

pub(super) fn diagnose<'a>(facts: &IndexedFacts<'a>, key: KeyView<'a>) -> Vec<Problem> {
    // Disabling a key is how an operator says that its baker is no longer our concern.
    if !key.enabled {
        return Vec::new();
    }

    let mut problems = Vec::from_iter(lost_blocks(facts, key));
    let Some(baker) = facts.baker_shown_under(key) else {
        return problems;
    };

    // A new baker may still be gathering its stake.
    let has_attested = key.last_attestation_age_s().is_some();
    let of_baker = missed_by_other_signer(facts, baker, key)
        .into_iter()
        .chain(allowance::overdue_nonce(baker))
        .chain(allowance::diagnose(baker))
        .chain(rights::low_power(baker).filter(|_| has_attested));
    problems.extend(of_baker.map(|problem| problem.with_key(key.hash)));
    problems.extend(uncounted(baker));
    problems
}

fn lost_blocks(facts: &Facts, key: KeyView<'_>) -> Option<Problem> {
    let (lost, age_s) = key.lost_blocks.as_ref()?;
    if lost.in_a_row == 0 || *age_s >= facts.minutes_to_seconds(REPORTED_MINUTES) {
        return None;
    }

    let level = lost.levels.last()?;
    let diagnosis = match lost.in_a_row {
        1 => format!("{} lost its block at level {level}", key.hash),
        count => format!(
            "{} lost {count} blocks in a row, the last at level {level}",
            key.hash
        ),
    };
    let fix = format!(
        "To find the cause, see {}. This problem clears with the next baked block, or after a day.",
        manual::page("missed-level")
    );

    // `Now` would suspend the monitoring pings for up to a day, and so hide an outage.
    let severity = if lost.in_a_row >= ALERT_BLOCKS {
        Severity::Soon
    } else {
        Severity::Later
    };
    let problem = Problem::new(Code::Missed, severity, diagnosis);
    Some(
        problem
            .with_aspect("blocks")
            .with_key(key.hash)
            .with_fix(fix),
    )
}

fn missed_by_other_signer(facts: &Facts, baker: &BakerFacts, key: KeyView<'_>) -> Option<Problem> {
    let misses = baker.misses.streak;
    if baker.signer.is_some() || baker.misses.count.is_none() || misses.count < WARNING_MISSES {
        return None;
    }

    // If the active key belongs in this cluster, its absence is the root cause.
    if diagnose_needed_keys(facts, key)
        .iter()
        .any(Problem::stops_baking)
    {
        return None;
    }

    // Every migration restarts the baker, which must not page anyone.
    let is_prolonged = misses.count >= ALERT_MISSES && u64::from(misses.minutes) > ALERT_MINUTES;
    let severity = if is_prolonged {
        Severity::Now
    } else {
        Severity::Later
    };

    let diagnosis = format!(
        "Your baker {} has recently missed {} attestations, for which another signer is responsible",
        baker.address(),
        misses.count
    );
    let problem = Problem::new(Code::Missed, severity, diagnosis).with_fix(
        "Its active key is not enabled in this cluster. Check that your baker and its current \
         signer are running, and that the baker's command line still includes that key. This \
         problem clears after three minutes without a miss.",
    );
    Some(problem.with_aspect("other_signer"))
}

fn uncounted(baker: &BakerFacts) -> Option<Problem> {
    if !baker.has_lost_miss_count {
        return None;
    }

    let diagnosis = "Quorate can no longer count missed attestations";
    let fix = format!(
        "The leader's octez-node has stopped answering the `participation` RPC. Check its access \
         list and any proxy in front of it; see {}.",
        manual::page("chain-monitor")
    );
    let problem = Problem::new(Code::NotWatched, Severity::Later, diagnosis);
    Some(problem.with_aspect("misses").with_fix(fix).escalating())
}
