//! The individual checks. Each one is a small state machine that reads the history line by line.
//!
//! Because a history is chronological, the checks compare line numbers to tell which of two events
//! came first. Labels such as R5 refer to the safety requirements in `docs/dev/requirements.md`.

mod agreement;
mod completeness;
mod convergence;
mod disabled_in_log;
mod durability;
mod evidence;
mod liveness;
mod look_back;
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

pub(crate) trait Check<'h> {
    /// Called for every line, in order.
    fn on_line(
        &mut self,
        line: &ParsedLine<'h>,
        history: &'h ParsedHistory<'h>,
        violations: &mut Violations,
    );

    /// Called after the last line, for verdicts that a later event could have changed.
    fn finish(&mut self, _history: &'h ParsedHistory<'h>, _violations: &mut Violations) {}
}

/// Selects the checks that apply to a history, or to a part of one.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(crate) enum Scope {
    /// All checks, for a history with a single cluster.
    Full,
    /// The checks for one of several successive clusters, each of which has its own log.
    WithinCluster,
    /// The checks for double signing, which span all clusters that held the keys.
    AcrossClusters,
    /// The checks for threshold keys. A Byzantine node voids every guarantee that relies on Raft.
    Byzantine,
}

pub(crate) fn checks<'h>(scope: Scope) -> Vec<Box<dyn Check<'h> + 'h>> {
    match scope {
        Scope::Full => {
            let mut checks = double_signing_checks();
            checks.extend(per_cluster_checks());
            checks
        }
        Scope::WithinCluster => per_cluster_checks(),
        Scope::AcrossClusters => double_signing_checks(),
        Scope::Byzantine => vec![Box::<partial_signatures::PartialSignatures<'h>>::default()],
    }
}

fn double_signing_checks<'h>() -> Vec<Box<dyn Check<'h> + 'h>> {
    vec![
        Box::<one_message::OneMessage<'h>>::default(),
        Box::<one_signature::OneSignature>::default(),
    ]
}

fn per_cluster_checks<'h>() -> Vec<Box<dyn Check<'h> + 'h>> {
    vec![
        Box::<evidence::Evidence>::default(),
        Box::<processes::Processes>::default(),
        Box::<watermarks::Watermarks<'h>>::default(),
        Box::<durability::Durability<'h>>::default(),
        Box::<convergence::Convergence<'h>>::default(),
        Box::<liveness::Liveness<'h>>::default(),
        Box::<terms::Terms>::default(),
        Box::<vote_terms::VoteTerms>::default(),
        Box::<order::Order<'h>>::default(),
        Box::<verified::Verified<'h>>::default(),
        Box::<operators::Operators<'h>>::default(),
        Box::<disabled_in_log::DisabledInLog<'h>>::default(),
        Box::<policy::Policies<'h>>::default(),
        Box::<agreement::Agreement<'h>>::default(),
        Box::<requested::Requested<'h>>::default(),
        Box::<completeness::Completeness>::default(),
        Box::<redundant_bakers::RedundantBakers<'h>>::default(),
        Box::<refusals::Refusals<'h>>::default(),
        Box::<members::Members<'h>>::default(),
        Box::<new_voters::NewVoters>::default(),
        Box::<removed::Removed>::default(),
        Box::<state_hashes::StateHashes<'h>>::default(),
        Box::<look_back::LookBack<'h>>::default(),
        Box::<own_signatures::OwnSignatures<'h>>::default(),
        Box::<partial_signatures::PartialSignatures<'h>>::default(),
    ]
}
