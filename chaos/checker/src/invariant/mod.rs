//! The checks of the invariants.

mod agreement;
mod completeness;
mod convergence;
mod disabled_in_log;
mod durability;
mod evidence;
mod liveness;
mod members;
mod new_voters;
mod one_message;
mod one_signature;
mod operators;
mod order;
mod own_signatures;
mod partial_signatures;
mod policy;
mod processes;
mod redundant_bakers;
mod refusals;
mod removed;
mod requested;
mod state_hashes;
mod terms;
mod verified;
mod vote_terms;
mod watermarks;

use crate::parsed::{ParsedHistory, ParsedLine};
use crate::violations::Violations;

/// The check of an invariant.
pub(crate) trait Check<'c> {
    /// Checks the next line.
    fn on_line(
        &mut self,
        parsed: &ParsedLine<'c>,
        history: &'c ParsedHistory<'c>,
        found: &mut Violations,
    );

    /// Checks the whole history at the end.
    fn finish(&mut self, _history: &'c ParsedHistory<'c>, _found: &mut Violations) {}
}

/// What a part of a history covers.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(crate) enum Scope {
    /// One cluster of several.
    OneCluster,
    /// All clusters that had the same keys, one after the other.
    AllClusters,
    /// The only cluster.
    OnlyCluster,
    /// A cluster with a traitor, which breaks all promises that rest on Raft.
    Traitor,
}

/// Returns the checks for a part of a history.
pub(crate) fn checks<'c>(scope: Scope) -> Vec<Box<dyn Check<'c> + 'c>> {
    if scope == Scope::Traitor {
        return vec![Box::<partial_signatures::PartialSignatures<'c>>::default()];
    }
    let mut checks: Vec<Box<dyn Check<'c> + 'c>> = Vec::new();
    if scope != Scope::OneCluster {
        checks.push(Box::<one_message::OneMessage<'c>>::default());
        checks.push(Box::<one_signature::OneSignature>::default());
    }
    if scope != Scope::AllClusters {
        checks.extend(per_cluster_checks());
    }
    checks
}

fn per_cluster_checks<'c>() -> Vec<Box<dyn Check<'c> + 'c>> {
    vec![
        Box::<evidence::Evidence>::default(),
        Box::<processes::Processes>::default(),
        Box::<watermarks::Watermarks<'c>>::default(),
        Box::<durability::Durability<'c>>::default(),
        Box::<convergence::Convergence<'c>>::default(),
        Box::<liveness::Liveness<'c>>::default(),
        Box::<terms::Terms>::default(),
        Box::<vote_terms::VoteTerms>::default(),
        Box::<order::Order<'c>>::default(),
        Box::<verified::Verified<'c>>::default(),
        Box::<operators::Operators<'c>>::default(),
        Box::<disabled_in_log::DisabledInLog<'c>>::default(),
        Box::<policy::Policies<'c>>::default(),
        Box::<agreement::Agreement<'c>>::default(),
        Box::<requested::Requested>::default(),
        Box::<completeness::Completeness>::default(),
        Box::<redundant_bakers::RedundantBakers<'c>>::default(),
        Box::<refusals::Refusals<'c>>::default(),
        Box::<members::Members<'c>>::default(),
        Box::<new_voters::NewVoters>::default(),
        Box::<removed::Removed>::default(),
        Box::<state_hashes::StateHashes<'c>>::default(),
        Box::<own_signatures::OwnSignatures<'c>>::default(),
        Box::<partial_signatures::PartialSignatures<'c>>::default(),
    ]
}
