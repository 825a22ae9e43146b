//! Checks the history of a run: which promises did the signer break?
//!
//! ```
//! use checker::{Invariant, check};
//! let result = check(&[]);
//! assert!(!result.is_ok(), "an empty run proves nothing");
//! assert_eq!(result.broken(), [Invariant::Evidence]);
//! ```
//!
//! **Invariant:** this crate shares no code with the signer. It decodes messages and verifies
//! signatures itself.

#![expect(
    clippy::wildcard_enum_match_arm,
    reason = "an invariant reads some of the events, and a new event concerns few invariants"
)]

mod base58;
mod figures;
mod file;
pub mod history;
mod invariant;
mod memberships;
mod message;
mod parsed;
mod result;
mod signature;
mod strict;
#[cfg(test)]
mod test_vectors;
mod violations;

pub use figures::{FaultImpact, Figures, Gap};
pub use file::{ReadError, read, read_file};
pub use result::{CheckResult, Invariant, Violation};

use history::{Event, Line};
use invariant::Scope;
use parsed::ParsedHistory;
use violations::Violations;

/// Checks a whole history. Takes nearly linear time.
///
/// The lines must be in order of time, and those of one process in the order in which it wrote
/// them. The nodes of the first line are the voters until a node reports another membership.
///
/// After a recovery, the history of the new cluster follows that of the old one. Each must keep all
/// promises. Together, they may sign only one message for each key, chain, kind, level and round.
#[must_use]
pub fn check(lines: &[Line]) -> CheckResult {
    let mut found = Violations::default();
    let is_same = |_: &Line, next: &Line| !matches!(next.event, Event::Run { .. });
    let clusters: Vec<&[Line]> = lines.chunk_by(is_same).collect();
    if lines
        .iter()
        .any(|line| matches!(line.event, Event::Traitor { .. }))
    {
        check_lines(lines, 1, Scope::Traitor, &mut found);
    } else if clusters.len() > 1 {
        let mut first: usize = 1;
        for cluster in clusters {
            check_lines(cluster, first, Scope::OneCluster, &mut found);
            first = first.saturating_add(cluster.len());
        }
        check_lines(lines, 1, Scope::AllClusters, &mut found);
    } else {
        check_lines(lines, 1, Scope::OnlyCluster, &mut found);
    }
    CheckResult {
        violations: found.into_sorted(),
        figures: Figures::from_history(lines),
    }
}

/// Checks lines, the first of which has the number `first`.
fn check_lines(lines: &[Line], first: usize, scope: Scope, found: &mut Violations) {
    let history = ParsedHistory::parse(lines, first);
    let mut checks = invariant::checks(scope);
    for parsed in &history.lines {
        for check in &mut checks {
            check.on_line(parsed, &history, found);
        }
    }
    for check in &mut checks {
        check.finish(&history, found);
    }
}
