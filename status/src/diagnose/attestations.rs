//! Detects a baker that has stopped attesting, or whose attestations don't reach the chain.

use super::activation::activation_notice;
use crate::words::duration;
use crate::{Code, Cost, Facts, KeyFacts, Problem};

/// How long a baker can miss its rights before an alert fires. This leaves time for a restart.
const ALERT_MINUTES: u64 = 5;
/// The number of misses that is reported while the key is still signing.
const WARNING_MISSES: u32 = 3;
/// The number of such misses that fires an alert. The tail end of an outage leaves fewer.
const ALERT_MISSES: u32 = 15;

pub(super) fn diagnose(facts: &Facts, key: &KeyFacts) -> Option<Problem> {
    if !key.bakes() {
        return None;
    }

    let quiet_s = key
        .attested_s()
        .or_else(|| key.signed_s())
        .unwrap_or(key.enrolled_s);
    let sees_chain = key.missed.is_some();
    let had_rights = if sees_chain {
        key.missed_s
            .is_some_and(|missed_s| missed_s.saturating_add(facts.minutes(1) / 4) < quiet_s)
    } else {
        !key.signed.is_empty()
    };
    if had_rights && quiet_s >= facts.minutes(ALERT_MINUTES) {
        return Some(stopped(facts, key, quiet_s, Cost::Now));
    }

    if sees_chain && key.missing >= WARNING_MISSES {
        let cost = if key.missing >= ALERT_MISSES {
            Cost::Now
        } else {
            Cost::Later
        };
        let diagnosis = format!(
            "The chain has counted {} attestations of {} as missed lately, although Quorate signs",
            key.missing, key.hash
        );
        return Some(Problem::new(Code::Missed, cost, diagnosis).next(
            "Your baker asks too late, or not each time. Read its log, and check the \
                     clock and the peers of its octez-node.",
        ));
    }

    let is_overdue = if sees_chain {
        had_rights
    } else {
        key.attests_most_levels()
    };
    if !is_overdue || quiet_s < facts.minutes(1) || activation_notice(facts, key).is_some() {
        return None;
    }
    Some(stopped(facts, key, quiet_s, Cost::Later))
}

fn stopped(facts: &Facts, key: &KeyFacts, quiet_s: u64, cost: Cost) -> Problem {
    let mut diagnosis = format!(
        "{} has signed no attestations for {}",
        key.hash,
        duration(quiet_s)
    );
    if key.missed.is_some() {
        diagnosis.push_str(", and the chain counts them as missed");
    }

    let problem = Problem::new(Code::BakerSilent, cost, diagnosis);
    match activation_notice(facts, key) {
        Some(notice) => problem.next(format!("It {notice}.")),
        None => problem.run(
            "Check that your baker runs and uses this cluster, or disable a key that it no \
             longer needs. On its machine, run",
            "quorate check",
        ),
    }
}
