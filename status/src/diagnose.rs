//! Turns facts into a list of problems.
//!
//! Lower severities are more serious: `Stake` (a slashing risk), then `Now`, `Soon`, `Later`,
//! `Little` and `Nothing`.
//!
//! **Invariant:** each node and each key is reported with one root cause. Its consequences are left
//! out, because their fixes would send the operator in the wrong direction.

mod activation;
pub(crate) mod allowance;
pub(crate) mod attestations;
pub(crate) mod bakers;
mod balancers;
mod delegate;
mod faults;
mod hosts;
mod keys;
mod lifecycle;
mod lockout;
mod losses;
mod migration;
mod nodes;
mod other_signers;
mod policies;
mod readiness;
mod refusals;
pub(crate) mod registration;
mod rights;
mod settings;
mod shares;
mod storage;
mod upkeep;

use std::collections::BTreeSet;

use tezos::PublicKeyHash;

pub(crate) use self::activation::activation_notice;
pub(crate) use self::balancers::load_balancers;
pub use self::delegate::{diagnose_registered_keys, voting_command};
pub use self::nodes::unknown_members_fix;
pub use self::registration::diagnose_unused_companion;
use crate::indexed_facts::IndexedFacts;
use crate::{Code, OldNode, Problem, Severity, Topic, Verdict};

/// Returns all problems, most serious first.
///
/// Other signers come first, because a slashing risk matters in any state of the cluster, and the
/// usual advice for the keys that they have `explained` would be to enable them again.
pub(crate) fn diagnose(facts: &IndexedFacts<'_>) -> Vec<Problem> {
    // A node has no ID until it is in a cluster.
    if facts.me.is_none() {
        let mut problems = vec![lifecycle::no_cluster(facts)];
        for fault in &facts.faults {
            problems.push(faults::to_problem(facts, fault, &["this node"]));
        }
        return problems;
    }

    let mut problems: Vec<_> = facts
        .all_keys()
        .filter_map(|key| other_signers::diagnose(facts, key))
        .collect();
    let explained: BTreeSet<_> = problems.iter().filter_map(|problem| problem.key).collect();

    let rivals = facts
        .rivals
        .iter()
        .filter(|rival| !explained.contains(&rival.key));
    if other_signers::is_superseded(facts) {
        // Any other advice would help to revive a cluster that must stay off.
        problems.extend(rivals.map(|rival| other_signers::rival_problem(rival, Severity::Stake)));
        problems.sort_by_key(|problem| (problem.severity, problem.code));
        return problems;
    }

    // A key that has simply migrated to another cluster isn't a problem while others remain here.
    for rival in rivals.filter(|rival| rival.verdict >= Verdict::Warn) {
        let severity = if rival.is_dangerous() {
            Severity::Stake
        } else {
            Severity::Later
        };
        problems.push(other_signers::rival_problem(rival, severity));
    }
    problems.extend(facts.old_nodes.iter().map(OldNode::problem));

    match lifecycle::diagnose(facts) {
        Some(problem) => problems.push(problem),
        None => problems.extend(diagnose_running_cluster(facts, &explained)),
    }

    for node in &facts.nodes {
        if facts.contradicting_nodes.contains(&node.id) {
            // The usual advice, to restart or replace the node, would discard what only it knows.
            problems.retain(|problem| node.is_responsive() || problem.node != Some(node.id));
            problems.push(storage::lost_history(node));
        }
    }

    for problem in &mut problems {
        attribute_to_baker(facts, problem);
        if problem.escalates && facts.lasting.contains(&Topic::of(problem)) {
            problem.severity = problem.severity.min(Severity::Soon);
        }
    }

    // Until the cluster can sign, minor problems would only distract from the next step.
    if !facts.has_leader() || problems.iter().any(|problem| problem.code == Code::NoKey) {
        problems.retain(|problem| problem.severity < Severity::Little);
    }

    // Several keys of one delegate can produce the same diagnosis.
    let mut seen = BTreeSet::new();
    problems.retain(|problem| seen.insert(problem.diagnosis.clone()));
    problems.sort_by_key(|problem| (problem.severity, problem.code));
    problems
}

/// Makes a problem with one key a problem of its baker, unless the key is only an example.
fn attribute_to_baker(facts: &IndexedFacts<'_>, problem: &mut Problem) {
    let affects_all_bakers =
        problem.code == Code::BlocksWithheld || facts.enabled_keys().next().is_none();
    if problem.delegate.is_none() && !affects_all_bakers {
        problem.delegate = problem.key.and_then(|key| facts.key(key)?.baker_address());
    }
    problem.diagnosis = facts.name_baker(std::mem::take(&mut problem.diagnosis), problem.delegate);
}

/// Diagnoses the cluster from a node that isn't joining, starting, stopping or removed.
fn diagnose_running_cluster(
    facts: &IndexedFacts<'_>,
    explained: &BTreeSet<PublicKeyHash>,
) -> Vec<Problem> {
    let mut problems = nodes::diagnose(facts);

    // Without a leader, all keys and bakers would appear to have stopped.
    if facts.has_leader() {
        problems.extend(keys::diagnose(facts, explained));
        problems.extend(bakers::diagnose(facts));
    }

    problems.extend(faults::diagnose(facts));
    problems.extend(settings::diagnose(facts));
    problems.extend(upkeep::diagnose(facts));
    problems.extend(shares::diagnose(facts));
    problems.extend(policies::diagnose(facts));
    problems
}
