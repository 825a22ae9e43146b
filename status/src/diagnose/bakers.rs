//! Diagnoses redundant bakers that have fallen behind.
//!
//! A key's bakers are compared with each other rather than with the chain, because a small
//! delegate doesn't have rights at every level.

use std::collections::BTreeMap;

use rules::state::KeyRole;
use serde::{Deserialize, Serialize};
use tezos::PublicKeyHash;

use crate::phrasing::{authorized_key_options, count_noun, join_with_and};
use crate::{BLOCK_TIME_S, BakerLink, Code, Facts, KeyFacts, Problem, Severity};

/// How many levels a baker can lag before it is reported. This leaves time for a reboot.
pub const LAG_LEVELS_MAX: u32 = 50;

/// How well a redundant baker is keeping up. Greater values take precedence across its keys.
#[derive(Clone, Copy, Debug, Deserialize, Eq, Ord, PartialEq, PartialOrd, Serialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum BakerProgress {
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
        let progress_by_baker = baker_progress(key);

        // A threshold key must have a single baker, so never advise restarting a second one.
        if facts.shared_keys.contains(&key.hash) && !progress_by_baker.is_empty() {
            problems.push(threshold_key_problem(key));
            continue;
        }

        for (baker, progress) in progress_by_baker {
            if let BakerProgress::Behind(levels) = progress
                && levels > LAG_LEVELS_MAX
            {
                let lag = Lag {
                    is_consensus_key: key.policy.role != KeyRole::Companion,
                    levels,
                    key: key.hash,
                };
                let worst = worst_lags
                    .entry((key.baker.map(BakerLink::address), baker))
                    .or_insert(lag);
                *worst = lag.max(*worst);
            }
        }
    }

    for ((_delegate, baker), lag) in worst_lags {
        problems.push(lag_problem(facts, baker, lag));
    }
    problems
}

/// Returns each baker's progress, or nothing unless the key is enabled and has several bakers.
pub(crate) fn baker_progress(key: &KeyFacts) -> Vec<(PublicKeyHash, BakerProgress)> {
    if !key.enabled || key.last_level_by_baker.len() < 2 {
        return Vec::new();
    }

    let highest = key
        .last_level_by_baker
        .values()
        .max()
        .map_or(0, |level| level.get());
    let age_s = key.last_signature_age_s().unwrap_or(u64::MAX);

    let mut progress_by_baker = Vec::new();
    for (baker, level) in &key.last_level_by_baker {
        // One baker always requests a level first. After a long gap in the rights, the other would
        // briefly look far behind, so give it a level to catch up.
        let skipped = key
            .attested_levels
            .iter()
            .filter(|attested| *attested > level)
            .count();
        let had_time = age_s > BLOCK_TIME_S || skipped > 1;

        let lag = highest.saturating_sub(level.get());
        let progress = if lag > 0 && had_time {
            BakerProgress::Behind(lag)
        } else if age_s < 60 {
            BakerProgress::Active
        } else {
            BakerProgress::Idle
        };
        progress_by_baker.push((*baker, progress));
    }
    progress_by_baker
}

/// Describes a key's redundant bakers, as a suffix for its summary line.
pub(crate) fn summary(key: &KeyFacts) -> String {
    let progress_by_baker = baker_progress(key);
    if progress_by_baker.is_empty() {
        return String::new();
    }

    let total = progress_by_baker.len();
    let mut text = match progress_by_baker
        .iter()
        .filter(|(_, progress)| *progress == BakerProgress::Active)
        .count()
    {
        0 => format!("; {total} bakers"),
        active => format!("; {active} of {total} bakers active"),
    };
    for (baker, progress) in progress_by_baker {
        if let BakerProgress::Behind(levels) = progress {
            text.push_str(&format!(
                "; {baker} is {} behind",
                count_noun(levels, "level")
            ));
        }
    }
    text
}

fn lag_problem(facts: &Facts, baker: PublicKeyHash, lag: Lag) -> Problem {
    let Lag { levels, key, .. } = lag;
    let diagnosis =
        format!("The baker with authorized key {baker} is {levels} levels behind on {key}");
    let problem = Problem::new(Code::BakerBehind, Severity::Later, diagnosis)
        .with_key(key)
        .escalating();

    if !lag.is_consensus_key {
        return problem.with_fix(
            "That is a companion key, so you could lose DAL rewards. Check that this baker runs \
             with `--dal-node` and has loaded the key, and run `quorate check` on its host.",
        );
    }
    problem.with_commands(
        "Start it before the next cycle begins: an unrevealed seed nonce costs you that cycle's \
         attestation rewards.\n\
         `quorate check` shows each baker host's authorized key. If both use the same key, stop \
         one baker.\nOnly if you have retired this baker permanently, run this on a node",
        removal_commands(facts, baker),
    )
}

/// Returns the commands that revoke a baker's access to every key on which another baker is ahead.
fn removal_commands(facts: &Facts, baker: PublicKeyHash) -> Vec<String> {
    let mut commands = Vec::new();
    for key in facts.enrolled.values() {
        let is_behind =
            key.last_level_by_baker.values().max() > key.last_level_by_baker.get(&baker);
        if is_behind && key.policy.authorized_key_hashes().contains(&baker) {
            let others = key
                .policy
                .authorized_keys
                .iter()
                .filter(|client| client.hash() != baker);
            commands.push(format!(
                "quorate key edit {} {}",
                key.hash,
                authorized_key_options(others)
            ));
        }
    }
    commands
}

fn threshold_key_problem(key: &KeyFacts) -> Problem {
    let diagnosis = format!(
        "The threshold key {} has signed for more than one baker: {}",
        key.hash,
        join_with_and(key.last_level_by_baker.keys())
    );
    Problem::new(Code::SharedBakers, Severity::Soon, diagnosis)
        .with_key(key.hash)
        .with_command(
            "With two bakers, a single compromised node can double sign. Stop one baker, then \
             authorize only the other's key",
            format!("quorate key edit {} --authorized-key PUBLIC_KEY", key.hash),
        )
}
