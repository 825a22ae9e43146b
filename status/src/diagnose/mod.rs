//! Finds what is wrong.
//!
//! **Invariant:** each node and each key gets one cause, the first that explains it. What follows from a cause is not
//! listed, because its advice would lead the wrong way.

pub(crate) mod bakers;
mod keys;
mod nodes;
mod settings;
mod shares;

pub(crate) use keys::activation_notice;
pub use keys::{needed_keys, voting_command};
pub(crate) use nodes::load_balancers;
pub use nodes::unknown_to;

use std::collections::BTreeSet;

use crate::words::{allow_peer, and, capital, duration};
use crate::{Code, Cost, Facts, KeyFacts, Problem, Rival, Verdict};

/// Returns all problems, the most expensive first.
pub(crate) fn diagnose(facts: &Facts) -> Vec<Problem> {
    let mut all: Vec<_> = facts
        .enrolled
        .values()
        .filter_map(|key| other_signer(facts, key))
        .collect();
    let found: Vec<_> = all.iter().filter_map(|problem| problem.key).collect();
    let rivals = facts.rivals.iter().filter(|it| !found.contains(&it.key));
    if facts.me.is_none() {
        let faults = facts
            .faults
            .iter()
            .map(|fault| settings::fault(fault, &["this node"]));
        return [outside(facts)].into_iter().chain(faults).collect();
    }
    if rival_instead(facts).is_some() {
        // Any other advice would keep this cluster going.
        all.extend(rivals.map(|it| rival(it, Cost::Stake)));
        return all;
    }
    // A key that has moved to another cluster is no problem while this one has others.
    let rivals = rivals.filter(|it| it.verdict >= Verdict::Warn);
    all.extend(rivals.map(|it| {
        rival(
            it,
            if it.is_dangerous() {
                Cost::Stake
            } else {
                Cost::Later
            },
        )
    }));
    all.extend(facts.old_nodes.iter().map(|node| node.problem()));
    match removed(facts).or_else(|| passing(facts)) {
        Some(problem) => all.push(problem),
        None => {
            all.extend(nodes::diagnose(facts));
            if facts.has_leader() {
                all.extend(keys::diagnose(facts, &found));
                all.extend(bakers::diagnose(facts));
            }
            all.extend(settings::diagnose(facts));
            all.extend(shares::diagnose(facts));
        }
    }
    // Small things would only lead away from the next step.
    let is_unfinished =
        !facts.has_leader() || all.iter().any(|problem| problem.code == Code::NoKey);
    let mut said = BTreeSet::new();
    all.retain(|problem| {
        !(is_unfinished && problem.cost >= Cost::Little) && said.insert(problem.what.clone())
    });
    all.sort_by_key(|problem| (problem.cost, problem.code));
    all
}

/// Returns the rival that has the key instead, if this cluster has no enabled one.
fn rival_instead(facts: &Facts) -> Option<&Rival> {
    let is_ours =
        |rival: &&Rival| facts.enrolled.is_empty() || facts.enrolled.contains_key(&rival.key);
    facts
        .rivals
        .iter()
        .find(is_ours)
        .filter(|_| !facts.enrolled.values().any(|key| key.enabled))
}

fn rival(rival: &Rival, cost: Cost) -> Problem {
    let (what, next) = rival.words();
    Problem::new(Code::Rival, cost, capital(&what))
        .next(format!("{next}."))
        .about(rival.key)
}

/// Takes the place of the usual advice for a missing quorum, which would treat a working cluster as lost.
fn removed(facts: &Facts) -> Option<Problem> {
    let reporter = facts.removal.as_ref()?.address.short();
    let name = facts.own_name();
    let what =
        format!("{name} has no quorum, and the node at {reporter} reports that {name} was removed");
    Some(Problem::new(Code::Removed, Cost::Now, what).run(
        "This node cannot verify the report. If that machine is not yours, block it and start your other nodes.\n\
         If it is yours, run `quorate cluster status` there. If this node is no longer listed, run here",
        "quorate erase",
    ))
}

fn outside(facts: &Facts) -> Problem {
    let problem = |what| Problem::new(Code::NoCluster, Cost::Now, what);
    match (facts.joining, facts.rivals.first()) {
        (true, _) => problem("This node waits to be added")
            .run("On the machine that has invited it, run", "quorate invite"),
        (false, Some(it)) => rival(it, Cost::Now),
        (false, None) => {
            problem("This node is in no cluster").run("If it is your first, run", "quorate setup")
        }
    }
}

/// Returns why this node cannot say more at the moment.
fn passing(facts: &Facts) -> Option<Problem> {
    let problem =
        |code, what| Problem::new(code, Cost::Now, format!("{} {what}", facts.own_name()));
    if !facts.bootstrap_on.is_empty() {
        let next = format!(
            "Run the same `quorate cluster bootstrap` command on {} too.",
            and(&facts.bootstrap_on)
        );
        return Some(problem(Code::Starting, "has no majority yet").next(next));
    }
    if let Some(own) = facts.own().filter(|_| facts.is_stuck_joining()) {
        let next = "Your cluster may be fine: see `quorate check` there. If its nodes have firewalls, run on each";
        return Some(
            problem(
                Code::Starting,
                "is being added, and has not reached the leader",
            )
            .run(next, allow_peer(&own.address)),
        );
    }
    if facts.own().is_some_and(|own| own.draining) {
        let next = "Your load balancer uses the other nodes, if there are any.";
        return Some(problem(Code::Stopping, "is shutting down").next(next));
    }
    let starting = problem(Code::Starting, "has just started").next("Look again in a few seconds.");
    (facts.is_connecting && !facts.has_leader()).then_some(starting)
}

fn other_signer(facts: &Facts, key: &KeyFacts) -> Option<Problem> {
    let hash = key.hash;
    let Some((finding, age_s)) = &key.other_signer else {
        let denounced = Problem::new(
            Code::Denounced,
            Cost::Stake,
            format!("The baker of {hash} was denounced for signing twice"),
        );
        return (key.denunciations > 0).then(|| {
            denounced
                .next("Find the other signer now, and switch it off.")
                .about(hash)
        });
    };
    let found = |why| {
        Problem::new(
            Code::OtherSigner,
            Cost::Stake,
            format!("{hash} is disabled, because {why}"),
        )
        .about(hash)
    };
    let (level, enable) = (finding.level, format!("quorate key enable {hash}"));
    // While that cluster runs, the advice must not enable the key.
    let running = facts
        .rivals
        .iter()
        .find(|it| it.key == hash && it.verdict == Verdict::Elsewhere);
    Some(match (running.map(Rival::words), &finding.shown_by) {
        (Some((what, next)), _) => found(what).next(format!("{next}.")),
        (None, Some(at)) => found(format!("the cluster of the node at {} has signed level {level} with it", at.short())).run(
            "To keep that cluster, run `quorate invite` there. To keep this one, switch that one off permanently, then run",
            enable,
        ),
        (None, None) => found(format!("another signer has signed level {level} with it {} ago", duration(*age_s)))
            .run("Switch that one off permanently, then run", enable),
    })
}
