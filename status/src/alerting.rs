//! Decides when to suspend the monitoring pings, which makes the operator's alert fire.
//!
//! The leader regularly pings an external service, which alerts when the pings stop. An urgent
//! problem (`not_baking`) stops them for as long as it lasts. A `Soon` problem only pauses them once
//! a day.
//!
//! **Invariant:** severity alone decides whether a problem alerts, both here and in the general
//! rules of `deploy/quorate.rules.yaml`.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use tezos::PublicKeyHash;

use crate::{Code, Problem, Severity, Status};

/// How long a problem must last to escalate, and a [`Severity::Soon`] problem to trigger an alert.
/// A reboot takes less.
const GRACE_MINUTES: u64 = 15;
/// How long the pings then pause. This exceeds the grace time that the manual recommends.
const PAUSE_MINUTES: u64 = 10;
/// How often the pause repeats. Pings resume in between, so that an outage raises a new alert.
const REPEAT_MINUTES: u64 = 24 * 60;

/// What an alert is about. Each topic has its own grace period, so one can't delay another.
///
/// Two bakers' problems are different topics, although their names are the same.
#[derive(Clone, Copy, Debug, Eq, Ord, PartialEq, PartialOrd)]
pub struct Topic {
    code: Code,
    aspect: Option<&'static str>,
    delegate: Option<PublicKeyHash>,
}

impl Topic {
    /// Groups the causes of lost fault tolerance, because one failing node can alternate between
    /// them. Every other problem has a topic of its own.
    pub const fn of(problem: &Problem) -> Self {
        let is_node_failure = matches!(
            problem.code,
            Code::DiskHangs
                | Code::KeyMissing
                | Code::LinkCut
                | Code::NewAddress
                | Code::NodeBehind
                | Code::NodeSilent
                | Code::NotTrusted
                | Code::OtherVersion
        );
        Self {
            code: if is_node_failure {
                Code::NoSpare
            } else {
                problem.code
            },
            aspect: problem.aspect,
            delegate: problem.delegate,
        }
    }
}

impl fmt::Display for Topic {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        out.write_str(self.code.name())?;
        match self.aspect {
            Some(aspect) => write!(out, "/{aspect}"),
            None => Ok(()),
        }
    }
}

/// Returns the labels of each series of `quorate_problem_severity`. The severity is named as in the
/// JSON output, because alerting rules set their own `severity`.
pub fn severity_labels(status: &Status) -> BTreeSet<Vec<(&'static str, String)>> {
    status
        .all_problems()
        .iter()
        .map(|problem| {
            let mut labels = vec![
                ("code", problem.code.name().to_owned()),
                ("cost", problem.severity.name().to_owned()),
                ("topic", Topic::of(problem).to_string()),
            ];
            labels.extend(
                problem
                    .delegate
                    .map(|baker| ("delegate", baker.to_string())),
            );
            labels
        })
        .collect()
}

/// Tracks how long problems have lasted. Its methods take `now_ms` from any monotonic clock.
///
/// Followers track this too, so a change of leader doesn't restart the grace period.
#[derive(Debug, Default)]
pub struct AlertState {
    imminent: Episodes,
    escalating: Episodes,
}

impl AlertState {
    /// Records the status, and returns why pings must pause.
    pub fn pause_reason(&mut self, status: &Status, now_ms: u64) -> Option<String> {
        let mut problems = status.all_problems().to_vec();
        problems.retain(|problem| problem.severity == Severity::Soon);
        let overdue = self.imminent.update(&problems, now_ms, status.minute_ms);

        let due = problems.iter().find(|problem| {
            overdue
                .get(&Topic::of(problem))
                .is_some_and(|minutes| minutes % REPEAT_MINUTES < PAUSE_MINUTES)
        });
        status
            .not_baking
            .clone()
            .or_else(|| due.map(Problem::to_string))
    }

    /// Records the status, and returns the next value of [`Facts::lasting`](crate::Facts::lasting).
    pub fn lasting_topics(&mut self, status: &Status, now_ms: u64) -> BTreeSet<Topic> {
        let mut problems = status.all_problems().to_vec();
        problems.retain(|problem| problem.escalates);

        let overdue = self.escalating.update(&problems, now_ms, status.minute_ms);
        overdue.into_keys().collect()
    }
}

#[derive(Debug, Default)]
struct Episodes(BTreeMap<Topic, Episode>);

/// A period during which problems with the same topic kept being reported.
#[derive(Debug)]
struct Episode {
    first_seen_ms: u64,
    last_seen_ms: u64,
}

impl Episodes {
    /// Returns each topic whose grace period is over, with the minutes since it ended.
    fn update(
        &mut self,
        problems: &[Problem],
        now_ms: u64,
        minute_ms: u64,
    ) -> BTreeMap<Topic, u64> {
        let minutes_since = |then_ms| {
            now_ms
                .saturating_sub(then_ms)
                .checked_div(minute_ms)
                .unwrap_or(0)
        };

        for problem in problems {
            let episode = self.0.entry(Topic::of(problem)).or_insert(Episode {
                first_seen_ms: now_ms,
                last_seen_ms: now_ms,
            });
            episode.last_seen_ms = now_ms;
        }

        // An episode survives a gap of under a minute, or a node in a crash loop would never alert.
        self.0
            .retain(|_, episode| minutes_since(episode.last_seen_ms) == 0);

        self.0
            .iter()
            .filter_map(|(topic, episode)| {
                let overdue = minutes_since(episode.first_seen_ms).checked_sub(GRACE_MINUTES)?;
                Some((*topic, overdue))
            })
            .collect()
    }
}
