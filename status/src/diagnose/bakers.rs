//! Compares the bakers of a key with each other, and not with the chain, because small bakers skip levels.

use std::collections::BTreeMap;

use rules::state::KeyRole;
use tezos::PublicKeyHash;

use crate::words::{and, authorizing, count};
use crate::{Code, Cost, Facts, KeyFacts, LEVEL_S, Problem};

/// How many levels a baker may be behind without a problem. That is enough for a reboot.
pub const BEHIND_MAX: u32 = 50;

/// What one of several bakers does. The last is the worst.
#[derive(Clone, Copy, Debug, Eq, Ord, PartialEq, PartialOrd)]
pub(crate) enum Pace {
    /// No baker of its key has asked lately.
    Idle,
    Active,
    /// By this number of levels.
    Behind(u32),
}

/// Returns the bakers of an enabled key, if it has several.
pub(crate) fn paces(key: &KeyFacts) -> Vec<(PublicKeyHash, Pace)> {
    let first = key.bakers.values().max().map_or(0, |level| level.get());
    let age_s = key.signed_s().unwrap_or(u64::MAX);
    let bakers = key
        .bakers
        .iter()
        .filter(|_| key.enabled && key.bakers.len() > 1)
        .map(|(baker, level)| {
            // One baker is always the first to ask for a level, however far that is from the last one.
            let had_time =
                age_s > LEVEL_S || key.attested.iter().filter(|it| *it > level).count() > 1;
            let pace = match first.saturating_sub(level.get()) {
                levels @ 1.. if had_time => Pace::Behind(levels),
                _ if age_s < 60 => Pace::Active,
                _ => Pace::Idle,
            };
            (*baker, pace)
        });
    bakers.collect()
}

/// Returns the end of the line of a key.
pub(crate) fn summary(key: &KeyFacts) -> String {
    let paces = paces(key);
    let asking = match (
        paces
            .iter()
            .filter(|(_, pace)| *pace == Pace::Active)
            .count(),
        paces.len(),
    ) {
        (_, 0) => String::new(),
        (0, all) => format!("; {all} bakers"),
        (1, all) => format!("; 1 of {all} bakers asks"),
        (asking, all) => format!("; {asking} of {all} bakers ask"),
    };
    paces.iter().fold(asking, |text, (baker, pace)| match pace {
        Pace::Behind(levels) => format!("{text}; {baker} is {} behind", count(*levels, "level")),
        Pace::Active | Pace::Idle => text,
    })
}

pub(super) fn diagnose(facts: &Facts) -> Vec<Problem> {
    let (mut problems, mut stopped) = (Vec::new(), BTreeMap::new());
    for key in facts.enrolled.values() {
        let paces = paces(key);
        // No advice may start a second baker for such a key.
        if facts.shared_keys.contains(&key.hash) {
            problems.extend((!paces.is_empty()).then(|| shared(key)));
            continue;
        }
        for (baker, pace) in paces {
            if let Pace::Behind(levels) = pace
                && levels > BEHIND_MAX
            {
                let this = (key.policy.role != KeyRole::Companion, levels, key.hash);
                stopped
                    .entry(baker)
                    .and_modify(|worst| *worst = this.max(*worst))
                    .or_insert(this);
            }
        }
    }
    problems.extend(stopped.into_iter().map(|(baker, (is_off, levels, key))| {
        let what = format!("The baker with the request key {baker} is {levels} levels behind with {key}");
        let problem = Problem::new(Code::BakerBehind, Cost::Later, what).about(key);
        match is_off {
            true => problem.run(
                "Start it before the next cycle begins. If it has a nonce, you lose that cycle's rewards for attestations.\n\
                 `quorate check` on each baker's machine names its request key. If both name the same one, stop one of them.\n\
                 Only if this baker never bakes again, run on a node",
                removal(facts, baker),
            ),
            false => problem.next(
                "That is a companion key, so this baker can cost you the DAL rewards. Check its DAL node, and run \
                 `quorate check` on its machine.",
            ),
        }
    }));
    problems
}

/// Returns the command that takes a baker away from each key that has another one.
fn removal(facts: &Facts, baker: PublicKeyHash) -> String {
    let has_other = |key: &&KeyFacts| {
        key.bakers
            .iter()
            .any(|(other, level)| *other != baker && Some(level) > key.bakers.get(&baker))
    };
    let keys = facts
        .enrolled
        .values()
        .filter(|key| key.policy.clients().contains(&baker))
        .filter(has_other);
    let commands = keys.map(|key| {
        let others = key
            .policy
            .authorized_keys
            .iter()
            .filter(|it| it.hash() != baker);
        format!("quorate key edit {} {}", key.hash, authorizing(others))
    });
    Vec::from_iter(commands).join(" && ")
}

fn shared(key: &KeyFacts) -> Problem {
    let what = format!(
        "{} is shared, and has signed for the bakers {}",
        key.hash,
        and(key.bakers.keys())
    );
    Problem::new(Code::SharedBakers, Cost::Soon, what).about(key.hash).run(
        "With two bakers, one hacked node can get two blocks signed. Stop one, and run with the request key of the other",
        format!("quorate key edit {} --authorized-key PUBLIC_KEY", key.hash),
    )
}
