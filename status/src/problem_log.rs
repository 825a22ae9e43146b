//! Decides what the log says when the problem list changes.
//!
//! Each topic and severity has its own budget of lines, so a flapping problem can neither flood the
//! log nor hide another one. A change that exceeds the budget waits for it, and is logged late if it
//! still holds.

use std::collections::BTreeMap;

use rules::NodeId;
use tezos::PublicKeyHash;

use crate::{Code, Problem, Severity, Status, Topic};

const LINES_MAX: usize = 12;
const WINDOW_MINUTES: u64 = 10;

#[derive(Debug, Eq, PartialEq)]
pub enum ProblemChange {
    Appeared(Problem),
    /// The problem remains, but with a different severity.
    Changed(Problem),
    Cleared(Problem),
}

/// Remembers what has been logged.
#[derive(Debug, Default)]
pub struct ProblemLog {
    logged: BTreeMap<Identity, Problem>,
    /// When each budget was recently drawn on.
    lines_at_ms: BTreeMap<(String, Severity), Vec<u64>>,
}

/// Recognizes a problem over time. Its text can't, because it contains ages and counts.
#[derive(Clone, Copy, Debug, Eq, Ord, PartialEq, PartialOrd)]
struct Identity {
    code: Code,
    aspect: Option<&'static str>,
    node: Option<NodeId>,
    key: Option<PublicKeyHash>,
    /// Set only without a key, whose problem stays the same when we learn of its baker.
    delegate: Option<PublicKeyHash>,
}

impl ProblemLog {
    /// Records the status at `now_ms` on any monotonic clock, and returns the changes to log.
    pub fn update(&mut self, status: &Status, now_ms: u64) -> Vec<ProblemChange> {
        let window_ms = status.minute_ms.saturating_mul(WINDOW_MINUTES);
        for times in self.lines_at_ms.values_mut() {
            times.retain(|at_ms| now_ms.saturating_sub(*at_ms) < window_ms);
        }

        let current = by_identity(status.problems());
        // The status lists only a few problems of each kind.
        let unabridged = by_identity(status.all_problems().to_vec());
        let mut changes = Vec::new();

        // A node that can't judge the cluster omits most problems, although they may not be over.
        let is_stopping = status.local_node().is_none_or(|own| own.draining);
        if status.has_leader() && !status.is_stale() && !is_stopping {
            for (identity, problem) in self.logged.clone() {
                let remains = current.contains_key(&identity) || unabridged.contains_key(&identity);
                if !remains && self.take_line(&problem, now_ms) {
                    self.logged.remove(&identity);
                    changes.push(ProblemChange::Cleared(problem));
                }
            }
        }

        for (identity, problem) in current {
            let logged_severity = self.logged.get(&identity).map(|logged| logged.severity);
            if logged_severity == Some(problem.severity) || !self.take_line(&problem, now_ms) {
                continue;
            }

            self.logged.insert(identity, problem.clone());
            changes.push(match logged_severity {
                Some(_) => ProblemChange::Changed(problem),
                None => ProblemChange::Appeared(problem),
            });
        }
        changes
    }

    /// Takes one line from a problem's budget, or returns `false` if it is exhausted.
    fn take_line(&mut self, problem: &Problem, now_ms: u64) -> bool {
        // All bakers share a budget, or the volume would grow with their number.
        let topic = Topic::of(problem).to_string();
        let times = self
            .lines_at_ms
            .entry((topic, problem.severity))
            .or_default();
        if times.len() >= LINES_MAX {
            return false;
        }

        times.push(now_ms);
        true
    }
}

/// Keeps the most serious of the problems that can't be told apart.
fn by_identity(sorted: Vec<Problem>) -> BTreeMap<Identity, Problem> {
    let mut problems = BTreeMap::new();
    for problem in sorted {
        let identity = Identity {
            code: problem.code,
            aspect: problem.aspect,
            node: problem.node,
            key: problem.key,
            delegate: problem.delegate.filter(|_| problem.key.is_none()),
        };
        problems.entry(identity).or_insert(problem);
    }
    problems
}
