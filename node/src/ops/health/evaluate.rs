//! The readiness checks behind `/readyz` and `/leader`.
//!
//! Readiness tells a load balancer whether to send requests here, and never authorizes a signature.
//! An election affects all nodes at once, so failing immediately without a leader would empty the
//! load balancer's pool. The `Leader` check therefore has a grace period, which a node gets only
//! after it has seen a leader.
//!
//! **Invariant:** a host condition under which a node can still sign, such as a nearly full disk,
//! never fails a check. All nodes can be in that condition at once.

use rules::NodeId;
use status::Verdict;
use tokio::time::Instant;

use super::facts::HealthFacts;
use crate::config::Times;

/// The result of one evaluation.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Health {
    pub role: NodeRole,
    /// The leader, if a quorum follows it.
    pub leader: Option<NodeId>,
    /// The failing checks. The node is ready if there are none.
    pub failed: Vec<Check>,
    /// Whether this node is ready, and a quorum has recently acknowledged it as the leader.
    pub is_ready_leader: bool,
    /// How many voters can fail while the rest keep signing, or `None` without a quorum.
    pub fault_tolerance: Option<usize>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum NodeRole {
    /// The node isn't in a cluster yet.
    Unformed,
    /// The node knows of no leader that a quorum follows.
    Leaderless,
    Follower,
    Leader,
}

/// A condition for readiness.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Check {
    /// The node is a voting member of a cluster.
    Voter,
    /// The node isn't shutting down.
    Serving,
    /// The node stores and applies entries on time.
    Store,
    /// A leader was reachable within the grace period, which is long enough for an election.
    Leader,
    /// If this node leads, it can sign with an enabled key. If no key is enabled, the node isn't
    /// diverting requests from another cluster that could sign them.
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

/// Runs the checks, remembering when a leader was last reachable.
#[derive(Debug)]
pub struct HealthEvaluator {
    times: Times,
    leader_seen_at: Option<Instant>,
}

impl HealthEvaluator {
    pub fn new(times: &Times) -> Self {
        Self {
            times: times.clone(),
            leader_seen_at: None,
        }
    }

    pub fn evaluate(&mut self, facts: &HealthFacts, now: Instant) -> Health {
        let view = &facts.view;
        let leader = view.followed_leader(&self.times);
        let role = role(view.own_id, leader);

        // Hearing from the leader isn't enough, because a follower must be able to forward to it.
        if leader.is_some_and(|leader| !view.unreachable.contains(&leader)) {
            self.leader_seen_at = Some(now);
        }

        let passes = |check: &Check| match check {
            Check::Voter => view
                .own_id
                .is_some_and(|own_id| view.voters.contains(&own_id)),
            Check::Serving => !facts.capabilities.draining && !facts.has_retired,
            Check::Store => !view.is_stuck(),
            Check::Leader => self
                .leader_seen_at
                .is_some_and(|at| now.saturating_duration_since(at) < self.times.no_leader_grace),
            Check::Keys => passes_key_check(facts, role),
        };
        let failed: Vec<Check> = Check::ALL
            .into_iter()
            .filter(|check| !passes(check))
            .collect();

        // The grace period only extends readiness. A deposed leader fails `/leader` immediately.
        let is_ready_leader = role == NodeRole::Leader && failed.is_empty();
        Health {
            role,
            leader,
            failed,
            is_ready_leader,
            fault_tolerance: view.fault_tolerance(&facts.capabilities, &self.times),
        }
    }
}

fn passes_key_check(facts: &HealthFacts, role: NodeRole) -> bool {
    // `Elsewhere` means that a key is enabled only in a rival, which should get the requests.
    if facts.keys_enabled() == 0 {
        return facts
            .rivals
            .iter()
            .all(|rival| rival.verdict != Verdict::Elsewhere);
    }
    // A follower needs no keys, because it forwards its requests. For a leader, a key whose failed
    // device is due for another try counts too, since that try needs a request.
    role != NodeRole::Leader || !facts.capabilities.keys_as_leader().is_empty()
}

fn role(own_id: Option<NodeId>, leader: Option<NodeId>) -> NodeRole {
    match (own_id, leader) {
        (None, _) => NodeRole::Unformed,
        (Some(_), None) => NodeRole::Leaderless,
        (Some(own_id), Some(leader)) if own_id == leader => NodeRole::Leader,
        (Some(_), Some(_)) => NodeRole::Follower,
    }
}
