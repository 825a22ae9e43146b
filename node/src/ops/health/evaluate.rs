//! Derives the health of a node from facts.

use rules::member::DiskHealth;
use tokio::time::Instant;

use super::facts::Facts;
use crate::config::Times;
use status::Verdict;

/// The health of a node.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Health {
    /// The role of the node in its cluster.
    pub role: NodeRole,
    /// The leader, if a majority follows it.
    pub leader: Option<u64>,
    /// The checks that fail. The node is ready if there are none.
    pub failed: Vec<Check>,
    /// Whether it is ready and leads, and a majority has acknowledged it a moment ago.
    pub leads: bool,
    /// How many voters may fail while the others keep signing, if this node reaches a majority.
    pub may_fail: Option<usize>,
}

/// The role of a node in its cluster.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum NodeRole {
    /// It is in no cluster yet.
    Unformed,
    /// It knows no leader that a majority follows.
    Leaderless,
    /// It forwards requests to the leader.
    Follower,
    /// It decides and signs.
    Leader,
}

/// A condition for readiness.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Check {
    /// The node is a voter of a cluster.
    Voter,
    /// It is not shutting down.
    Serving,
    /// The disk is not full, and the node stores and applies entries in time.
    Store,
    /// There is a leader, or there was one until a moment ago. One election does not fail this.
    Leader,
    /// A leader can sign with some enabled key. If there is none, no other cluster is waiting for the requests.
    Keys,
}

impl Health {
    /// Returns whether this node can serve signing requests, itself or through the leader.
    #[must_use]
    pub const fn is_ready(&self) -> bool {
        self.failed.is_empty()
    }
}

impl Check {
    /// All checks.
    pub const ALL: [Self; 5] = [
        Self::Voter,
        Self::Serving,
        Self::Store,
        Self::Leader,
        Self::Keys,
    ];

    /// Returns the name in `/readyz/<check>` and metrics.
    pub const fn name(self) -> &'static str {
        match self {
            Self::Voter => "voter",
            Self::Serving => "serving",
            Self::Store => "store",
            Self::Leader => "leader",
            Self::Keys => "keys",
        }
    }
}

impl NodeRole {
    /// Returns the name in responses.
    pub const fn name(self) -> &'static str {
        match self {
            Self::Unformed => "unformed",
            Self::Leaderless => "leaderless",
            Self::Follower => "follower",
            Self::Leader => "leader",
        }
    }
}

/// Evaluates facts, and remembers when there last was a leader.
#[derive(Debug)]
pub struct HealthEvaluator {
    times: Times,
    last_led: Option<Instant>,
}

impl HealthEvaluator {
    /// Creates an evaluator for these times.
    pub fn new(times: &Times) -> Self {
        Self {
            times: times.clone(),
            last_led: None,
        }
    }

    /// Returns the health for the facts of this moment.
    pub fn evaluate(&mut self, facts: &Facts, now: Instant) -> Health {
        let leader = facts.view.followed_leader(&self.times);
        let role = role(facts.view.me, leader);
        // A follower must also be able to forward.
        if leader.is_some_and(|leader| !facts.view.unreachable.contains(&leader)) {
            self.last_led = Some(now);
        }
        let can_sign = !facts.capabilities.keys_as_leader().is_empty()
            || facts.capabilities.can_sign.is_empty();
        let is_in_the_way = facts.keys_enabled() == 0
            && facts
                .rivals
                .iter()
                .any(|it| it.verdict == Verdict::Elsewhere);
        let passes = |check: &Check| match check {
            Check::Voter => facts
                .view
                .me
                .is_some_and(|me| facts.view.voters.contains(&me)),
            Check::Serving => !facts.capabilities.draining && !facts.has_retired,
            Check::Store => facts.capabilities.disk != DiskHealth::Full && !facts.view.is_stuck(),
            Check::Leader => self
                .last_led
                .is_some_and(|at| now.saturating_duration_since(at) < self.times.no_leader_grace),
            Check::Keys => (role != NodeRole::Leader || can_sign) && !is_in_the_way,
        };
        let failed: Vec<Check> = Check::ALL
            .into_iter()
            .filter(|check| !passes(check))
            .collect();
        // The time of grace counts for readiness only.
        let leads = role == NodeRole::Leader && failed.is_empty();
        Health {
            role,
            leader,
            failed,
            leads,
            may_fail: facts.view.may_fail(&facts.capabilities, &self.times),
        }
    }
}

fn role(me: Option<u64>, leader: Option<u64>) -> NodeRole {
    match (me, leader) {
        (None, _) => NodeRole::Unformed,
        (Some(_), None) => NodeRole::Leaderless,
        (Some(me), Some(leader)) if me == leader => NodeRole::Leader,
        (Some(_), Some(_)) => NodeRole::Follower,
    }
}
