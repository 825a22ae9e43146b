//! Checks the history of a test run for violations of the signer's guarantees.
//!
//! A [`history`] records the requests, faults and audit events of a run. [`check`] tests it against
//! every [`Invariant`], and lists the lines that prove each violation.
//!
//! ```
//! use checker::{Invariant, check};
//! let result = check(&[]);
//! assert!(!result.is_ok(), "an empty run proves nothing");
//! assert_eq!(result.violated_invariants(), [Invariant::Evidence]);
//! ```
//!
//! **Invariant:** this crate shares no code with the signer. It decodes messages and verifies
//! signatures itself.

#![expect(
    clippy::wildcard_enum_match_arm,
    reason = "each check looks at only a few event types"
)]

mod availability;
mod base58;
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

pub use availability::{AvailabilityStats, FaultImpact, Gap};
pub use file::{ReadError, read, read_file};
pub use result::{CheckResult, Invariant, Violation};

use history::{Event, Line};
use invariant::Scope;
use parsed::ParsedHistory;
use violations::Violations;

/// Checks a history against all invariants, in roughly linear time.
///
/// The lines must be in chronological order, and each process's lines must be in the order in which
/// it wrote them.
///
/// After a recovery, the new cluster's history follows the old one's. Each cluster must satisfy the
/// invariants on its own, and together they must not double sign.
#[must_use]
pub fn check(lines: &[Line]) -> CheckResult {
    let has_byzantine_node = lines
        .iter()
        .any(|line| matches!(line.event, Event::Traitor { .. }));
    let clusters: Vec<&[Line]> = lines
        .chunk_by(|_, next| !matches!(next.event, Event::Run { .. }))
        .collect();

    let mut violations = Violations::default();
    if has_byzantine_node {
        run_checks(lines, 1, Scope::Byzantine, &mut violations);
    } else if clusters.len() > 1 {
        let mut first_line: usize = 1;
        for cluster in clusters {
            run_checks(cluster, first_line, Scope::WithinCluster, &mut violations);
            first_line = first_line.saturating_add(cluster.len());
        }
        run_checks(lines, 1, Scope::AcrossClusters, &mut violations);
    } else {
        run_checks(lines, 1, Scope::Full, &mut violations);
    }

    CheckResult {
        violations: violations.into_sorted(),
        figures: AvailabilityStats::from_history(lines),
    }
}

/// Runs the checks in `scope` on `lines`, which are numbered from `first_line`.
fn run_checks(lines: &[Line], first_line: usize, scope: Scope, violations: &mut Violations) {
    let history = ParsedHistory::parse(lines, first_line);
    let mut checks = invariant::checks(scope);

    for line in &history.lines {
        for check in &mut checks {
            check.on_line(line, &history, violations);
        }
    }

    for check in &mut checks {
        check.finish(&history, violations);
    }
}
