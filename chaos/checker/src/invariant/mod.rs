//! The checks of the invariants.

mod agreement;
mod bakers;
mod convergence;
mod disabled_in_log;
mod durable;
mod evidence;
mod members;
mod new_voters;
mod one_message;
mod one_signature;
mod operators;
mod order;
mod own_signatures;
mod parts;
mod policy;
mod processes;
mod reason;
mod recovery;
mod removed;
mod reported;
mod requested;
mod state_hashes;
mod terms;
mod verified;
mod vote_terms;
mod watermarks;

use crate::findings::Findings;
use crate::parsed::{ParsedHistory, ParsedLine};

/// The check of an invariant.
pub(crate) trait Check<'c> {
    /// Checks the next line.
    fn see(
        &mut self,
        parsed: &ParsedLine<'c>,
        history: &'c ParsedHistory<'c>,
        found: &mut Findings,
    );

    /// Checks the whole history at the end.
    fn end(&mut self, _history: &'c ParsedHistory<'c>, _found: &mut Findings) {}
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
        return vec![Box::<parts::Parts<'c>>::default()];
    }
    let mut checks: Vec<Box<dyn Check<'c> + 'c>> = Vec::new();
    if scope != Scope::OneCluster {
        checks.push(Box::<one_message::OneMessage<'c>>::default());
        checks.push(Box::<one_signature::OneSignature>::default());
    }
    if scope != Scope::AllClusters {
        checks.extend(of_one_cluster());
    }
    checks
}

fn of_one_cluster<'c>() -> Vec<Box<dyn Check<'c> + 'c>> {
    vec![
        Box::<evidence::Evidence>::default(),
        Box::<processes::Processes>::default(),
        Box::<watermarks::Watermarks<'c>>::default(),
        Box::<durable::Durable<'c>>::default(),
        Box::<convergence::Convergence<'c>>::default(),
        Box::<recovery::Recovery<'c>>::default(),
        Box::<terms::Terms>::default(),
        Box::<vote_terms::VoteTerms>::default(),
        Box::<order::Order<'c>>::default(),
        Box::<verified::Verified<'c>>::default(),
        Box::<operators::Operators<'c>>::default(),
        Box::<disabled_in_log::DisabledInLog<'c>>::default(),
        Box::<policy::Policies<'c>>::default(),
        Box::<agreement::Agreement<'c>>::default(),
        Box::<requested::Requested>::default(),
        Box::<reported::Reported>::default(),
        Box::<bakers::Bakers<'c>>::default(),
        Box::<reason::Reasons<'c>>::default(),
        Box::<members::Members<'c>>::default(),
        Box::<new_voters::NewVoters>::default(),
        Box::<removed::Removed>::default(),
        Box::<state_hashes::StateHashes<'c>>::default(),
        Box::<own_signatures::OwnSignatures<'c>>::default(),
        Box::<parts::Parts<'c>>::default(),
    ]
}
