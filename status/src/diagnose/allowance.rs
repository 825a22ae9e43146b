//! Reports that the current cycle's rewards are in danger, and describes how much leeway is left.
//!
//! Most of these problems are advisory, because a working cluster can have them for reasons of the
//! baker's own, such as doing without the DAL. They are urgent only while the attestation rewards are
//! about to be lost and can still be saved, because an urgent problem hides any outage.

use crate::phrasing::count_noun;
use crate::{Allowance, Allowances, BakerFacts, Code, Problem, Severity, manual};

/// From this use of an allowance on, the operator hears about it again. The first alert resolves
/// itself within minutes, and its repetition a day later would come too late.
const SECOND_ALERT_PERCENT: u32 = 50;

/// Returns at most one problem, because missed attestations take their DAL slots with them.
pub(super) fn diagnose(baker: &BakerFacts) -> Option<Problem> {
    let address = baker.address();
    let running_out = |allowance: &Allowance| allowance.is_running_out;
    let is_half_used = |allowance: &Allowance| allowance.used_percent >= SECOND_ALERT_PERCENT;

    if let Some(attestations) = baker.allowances.attestations.filter(running_out) {
        let diagnosis = format!(
            "Your baker {address} keeps missing attestations, and {}",
            consequence(attestations, "attestation", "")
        );
        let fix = format!(
            "Unless you have just repaired an outage, check whether your baker or its octez-node \
             keeps restarting or falling behind. To find the cause of each miss, see {}. This \
             problem clears about half an hour after the misses stop.",
            manual::page("missed-level")
        );
        let mut problem = advisory("attestations", diagnosis).with_fix(fix);
        if is_half_used(&attestations) && !attestations.is_lost {
            problem.severity = Severity::Now;
            problem.is_advisory = false;
        }
        return Some(problem);
    }

    let diagnosis = if baker.is_dal_stalled {
        format!(
            "Your baker {address} has stopped attesting DAL slots, which puts its DAL rewards at risk"
        )
    } else {
        let dal = baker.allowances.dal.filter(running_out)?;
        format!(
            "Your baker {address} keeps missing DAL slots, and {}",
            consequence(dal, "DAL", "about ")
        )
    };

    // A new topic alerts anew.
    let aspect = if baker.allowances.dal.as_ref().is_some_and(is_half_used) {
        "dal_half"
    } else {
        "dal"
    };
    Some(advisory(aspect, diagnosis).with_fix(
        "Check that your DAL node is running and has peers, and that your baker is running and \
         connected to it. A tz4 baker also needs its companion key. This problem clears within 45 \
         minutes once slots are being attested again. If you have turned the DAL off on purpose, \
         this warning ends by itself after two whole cycles.",
    ))
}

pub(super) fn overdue_nonce(baker: &BakerFacts) -> Option<Problem> {
    // Without rights, there are no rewards to lose.
    let (level, left_s) = baker.overdue_nonce.filter(|_| !baker.has_no_rights)?;
    let address = baker.address();

    let diagnosis = format!(
        "Your baker {address} has not revealed the seed nonce of its block at level {level}, and loses \
         this cycle's rewards in about {}",
        count_noun((left_s / 60).max(1), "minute")
    );
    let problem = Problem::new(Code::Missed, Severity::Now, diagnosis).with_fix(
        format!(
        "If your baker or its octez-node is stopped, start it, and it reveals the nonce by itself. If \
         it has a new host or wallet, leave the old baker off, because running both can get you \
         slashed. If you trust the old disk, copy the nonce from it, as described in {}.",
        manual::section("troubleshooting", "A seed nonce is overdue")
    ),
    );
    Some(problem.with_aspect("nonce"))
}

pub(super) fn advisory(aspect: &'static str, diagnosis: String) -> Problem {
    let problem = Problem {
        is_advisory: true,
        ..Problem::new(Code::Missed, Severity::Soon, diagnosis)
    };
    problem.with_aspect(aspect)
}

fn consequence(allowance: Allowance, reward: &str, qualifier: &str) -> String {
    if allowance.is_lost {
        return format!("has lost this cycle's {reward} rewards");
    }
    format!(
        "has used {qualifier}{}% of the misses that this cycle allows. Its {reward} rewards are \
         all or nothing, and are lost if the cycle ends above 100%",
        allowance.used_percent
    )
}

/// Answers in one line whether the cycle's rewards are safe, unless nothing is known.
pub(crate) fn summary(allowances: Allowances) -> Option<String> {
    let Allowances {
        attestations,
        dal,
        unrevealed_nonce,
        are_nonces_unchecked,
    } = allowances;
    let rewards = match dal {
        Some(_) => "attestation and DAL rewards",
        None => "attestation rewards",
    };
    if let Some(level) = unrevealed_nonce {
        return Some(format!(
            "This cycle's {rewards} are lost, because the seed nonce of level {level} was not \
             revealed in time."
        ));
    }
    if attestations.is_some_and(|attestations| attestations.is_lost) {
        return Some(format!("This cycle's {rewards} are lost."));
    }

    let mut figures = Vec::new();
    if let Some(attestations) = attestations {
        figures.push(format!("{}% for attestations", attestations.used_percent));
    }
    if let Some(dal) = dal.filter(|dal| !dal.is_lost) {
        figures.push(format!("about {}% for the DAL", dal.used_percent));
    }

    let mut sentences = Vec::new();
    if !figures.is_empty() {
        sentences.push(format!(
            "Allowed misses used this cycle: {}.",
            figures.join(", ")
        ));
    }
    if attestations.is_some() && are_nonces_unchecked {
        sentences.push("The seed nonces could not be checked.".to_owned());
    }
    if dal.is_some_and(|dal| dal.is_lost) {
        sentences.push("This cycle's DAL rewards are lost.".to_owned());
    }
    (!sentences.is_empty()).then(|| sentences.join(" "))
}
