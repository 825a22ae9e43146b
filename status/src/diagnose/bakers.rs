//! Diagnoses redundant bakers that have fallen behind.
//!
//! A key's bakers are compared with each other rather than with the chain, because a small
//! delegate doesn't have rights at every level.

use std::collections::BTreeMap;

use rules::state::KeyRole;
use serde::{Deserialize, Serialize};
use tezos::PublicKeyHash;

use crate::words::{and, authorizing, count};
use crate::{Code, Cost, Facts, KeyFacts, LEVEL_S, Problem};

/// How many levels a baker can lag before it is reported. This leaves time for a reboot.
pub const BEHIND_MAX: u32 = 50;

/// How well a redundant baker is keeping up. Greater values take precedence across its keys.
#[derive(Clone, Copy, Debug, Deserialize, Eq, Ord, PartialEq, PartialOrd, Serialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum Pace {
    /// None of the key's bakers has sent a request recently.
    Idle,
    Active,
    /// The baker trails the most advanced one by this many levels.
    Behind(u32),
}

/// A baker's lag on one key. The field order makes a consensus key outrank a companion key.
#[derive(Clone, Copy, Eq, Ord, PartialEq, PartialOrd)]
struct Lag {
    is_consensus_key: bool,
    levels: u32,
    key: PublicKeyHash,
}

pub(super) fn diagnose(facts: &Facts) -> Vec<Problem> {
    let mut problems = Vec::new();
    let mut worst_lags = BTreeMap::new();
    for key in facts.enrolled.values() {
        let paces = paces(key);

        // A threshold key must have a single baker, so never advise restarting a second one.
        if facts.shared_keys.contains(&key.hash) && !paces.is_empty() {
            problems.push(threshold_key_problem(key));
            continue;
        }

        for (baker, pace) in paces {
            if let Pace::Behind(levels) = pace
                && levels > BEHIND_MAX
            {
                let lag = Lag {
                    is_consensus_key: key.policy.role != KeyRole::Companion,
                    levels,
                    key: key.hash,
                };
                let worst = worst_lags.entry(baker).or_insert(lag);
                *worst = lag.max(*worst);
            }
        }
    }

    for (baker, lag) in worst_lags {
        problems.push(lag_problem(facts, baker, lag));
    }
    problems
}

/// Returns each baker's pace, or nothing unless the key is enabled and has several bakers.
pub(crate) fn paces(key: &KeyFacts) -> Vec<(PublicKeyHash, Pace)> {
    if !key.enabled || key.bakers.len() < 2 {
        return Vec::new();
    }

    let highest = key.bakers.values().max().map_or(0, |level| level.get());
    let age_s = key.signed_s().unwrap_or(u64::MAX);

    let mut paces = Vec::new();
    for (baker, level) in &key.bakers {
        // One baker always requests a level first. After a long gap in the rights, the other would
        // briefly look far behind, so give it a level to catch up.
        let skipped = key
            .attested
            .iter()
            .filter(|attested| *attested > level)
            .count();
        let had_time = age_s > LEVEL_S || skipped > 1;

        let lag = highest.saturating_sub(level.get());
        let pace = if lag > 0 && had_time {
            Pace::Behind(lag)
        } else if age_s < 60 {
            Pace::Active
        } else {
            Pace::Idle
        };
        paces.push((*baker, pace));
    }
    paces
}

/// Describes a key's redundant bakers, as a suffix for its summary line.
pub(crate) fn summary(key: &KeyFacts) -> String {
    let paces = paces(key);
    if paces.is_empty() {
        return String::new();
    }

    let total = paces.len();
    let mut text = match paces
        .iter()
        .filter(|(_, pace)| *pace == Pace::Active)
        .count()
    {
        0 => format!("; {total} bakers"),
        active => format!("; {active} of {total} bakers active"),
    };
    for (baker, pace) in paces {
        if let Pace::Behind(levels) = pace {
            text.push_str(&format!("; {baker} is {} behind", count(levels, "level")));
        }
    }
    text
}

fn lag_problem(facts: &Facts, baker: PublicKeyHash, lag: Lag) -> Problem {
    let Lag { levels, key, .. } = lag;
    let diagnosis =
        format!("The baker with authorized key {baker} is {levels} levels behind on {key}");
    let problem = Problem::new(Code::BakerBehind, Cost::Later, diagnosis).about(key);

    if !lag.is_consensus_key {
        return problem.next(
            "That is a companion key, so you could lose DAL rewards. Check that baker's \
                 DAL node, and run `quorate check` on its host.",
        );
    }
    problem.run(
        "Start it before the next cycle begins: an unrevealed seed nonce costs you that cycle's \
         attestation rewards.\n\
         `quorate check` shows each baker host's authorized key. If both use the same key, stop \
         one baker.\nOnly if you have retired this baker permanently, run this on a node",
        removal_command(facts, baker),
    )
}

/// Returns the command that revokes a baker's access to every key on which another baker is ahead.
fn removal_command(facts: &Facts, baker: PublicKeyHash) -> String {
    let mut commands = Vec::new();
    for key in facts.enrolled.values() {
        let is_behind = key.bakers.values().max() > key.bakers.get(&baker);
        if is_behind && key.policy.clients().contains(&baker) {
            let others = key
                .policy
                .authorized_keys
                .iter()
                .filter(|client| client.hash() != baker);
            commands.push(format!(
                "quorate key edit {} {}",
                key.hash,
                authorizing(others)
            ));
        }
    }
    commands.join(" && ")
}

fn threshold_key_problem(key: &KeyFacts) -> Problem {
    let diagnosis = format!(
        "The threshold key {} has signed for more than one baker: {}",
        key.hash,
        and(key.bakers.keys())
    );
    Problem::new(Code::SharedBakers, Cost::Soon, diagnosis)
        .about(key.hash)
        .run(
            "With two bakers, a single compromised node can double sign. Stop one baker, then \
             authorize only the other's key",
            format!("quorate key edit {} --authorized-key PUBLIC_KEY", key.hash),
        )
}
