//! Transfers leadership. [`policy`] makes the decision; this module collects its inputs and carries
//! it out.
//!
//! A *tenure* is one uninterrupted period as the leader. A *trial* hands leadership to a node that
//! failed or was slow, to test whether it has recovered. A request's *entry node* is the one that
//! received it from the baker.

mod backoff;
mod demand;
mod policy;
#[cfg(test)]
mod tests;

use std::ops::Bound;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use rules::NodeId;
use rules::mutant::{self, Mutant};
use rules::state::KeyRole;
use tezos::PublicKeyHash;
use tokio::time::{Instant, timeout_at};

use self::backoff::Backoff;
use self::demand::Demand;
use self::policy::{Decision, Reason, Situation};
use super::failover::leader_watch::ElectionCause;
use super::raft::node::RaftNode;
use super::view::latency::Latencies;
use super::{Context, LeaderMonitor, View};
use crate::peers::peer_table::Liveness;

/// Why leadership was not transferred.
#[derive(Clone, Debug, Eq, PartialEq, thiserror::Error)]
pub enum TransferError {
    #[error("this node is not the leader")]
    NotLeader,
    #[error("no node can take over now; check the nodes with `quorate status`")]
    NoSuccessor,
    #[error("node {0} did not take over in time")]
    TimedOut(NodeId),
}

/// How long a fault that costs the baker nothing is tolerated. An election costs more than a
/// passing stall, or a link that one end sees fail before the other does.
const PASSING_FAULT_MAX: Duration = Duration::from_secs(10);

/// The last transfer of leadership that this node started.
///
/// Openraft cannot cancel a transfer: until the next election, this node neither proposes entries
/// nor sends heartbeats. So [`Leadership::review`] continues the transfer until then.
#[derive(Clone, Copy, Debug)]
struct Transfer {
    /// The term in which this node was the leader.
    term: u64,
    to: NodeId,
    started: Instant,
}

/// Decides when this node should hand over leadership, and carries out the transfer.
pub(super) struct Leadership {
    context: Arc<Context>,
    monitor: Arc<LeaderMonitor>,
    state: Mutex<State>,
}

struct State {
    /// The last moment at which this node wasn't leading.
    tenure_start: Instant,
    demand: Demand,
    /// When the first request after the last pause arrived.
    pause_end: Instant,
    latencies: Latencies,
    /// The policy's current decision, and since when it has been the same.
    pending: Option<(Decision, Instant)>,
    transfer: Option<Transfer>,
    backoff: Backoff,
}

impl Leadership {
    pub(super) fn new(context: Arc<Context>, monitor: Arc<LeaderMonitor>) -> Self {
        let state = State {
            tenure_start: Instant::now(),
            demand: Demand::default(),
            pause_end: Instant::now(),
            latencies: Latencies::default(),
            pending: None,
            transfer: None,
            backoff: Backoff::default(),
        };
        Self {
            context,
            monitor,
            state: Mutex::new(state),
        }
    }

    /// Applies the policy, once per heartbeat. Returns whether this node leads, and isn't handing over.
    pub(super) async fn review(&self, raft_node: &RaftNode) -> bool {
        if !self.context.view.borrow().is_leader {
            self.end_tenure();
            return false;
        }
        if self.continue_transfer(raft_node).await {
            return false;
        }

        let Some(Decision { to, reason }) = self.poll_policy() else {
            return true;
        };
        tracing::info!(to = to.0, "transferring leadership because {reason}");
        self.start_transfer(raft_node, to).await;
        false
    }

    /// Records a consensus request that has passed the key's policy. Refused requests can't move
    /// leadership.
    pub(super) fn record_request(&self, key: PublicKeyHash, role: KeyRole, entry_node: NodeId) {
        let now = Instant::now();
        let mut state = self.state.lock();

        // The policy runs once per heartbeat, so it could have missed a shorter pause.
        let times = &self.context.times;
        let shortest_pause = times.deadline.saturating_add(times.heartbeat);
        let previous = state.demand.last_request();
        if previous.is_none_or(|at| now.duration_since(at) >= shortest_pause) {
            state.pause_end = now;
        }
        state.demand.record(key, role, entry_node, now);
    }

    /// Returns whether this leader would step down for a peer if it couldn't sign with `key`.
    pub(super) fn would_transfer_for(&self, key: &PublicKeyHash) -> bool {
        let view = self.context.view.borrow().clone();
        let mut situation = self.situation(&view);
        situation.own.can_sign.insert(*key, false);
        situation.own.trial_keys.remove(key);

        // Include peers that were silent for a moment, because a wasted retry costs less than a
        // premature error.
        situation.successors = view.live_voters(Liveness::Overdue, &self.context.times);
        situation
            .successors
            .retain(|_, successor| successor.can_sign.get(key) == Some(&true));
        policy::decide(&situation).is_some()
    }

    fn end_tenure(&self) {
        let mut state = self.state.lock();
        state.tenure_start = Instant::now();
        state.demand = Demand::default();
        state.pending = None;
    }

    fn situation(&self, view: &View) -> Situation {
        let times = &self.context.times;
        let leader = view.own_id.unwrap_or_default();
        let own = self.context.own_capabilities();
        let keystore = *self.context.keystore_timing.lock();
        let mut state = self.state.lock();

        let mut latencies = view.latencies(times);
        // A measurement from an earlier tenure would end a trial before the keystore was tried.
        let sample = keystore
            .last_signature
            .filter(|sample| sample.finished >= state.tenure_start);
        latencies.nodes.entry(leader).or_default().keystore = sample.map(|sample| sample.duration);
        state.latencies.update(latencies);

        // By this long after a request, its level is finished and the next one hasn't begun.
        let pause = times.deadline..times.deadline.saturating_mul(2);
        Situation {
            times: times.clone(),
            leader,
            successors: view.successors(times, own.draining),
            own,
            latencies: state.latencies.clone(),
            requested_keys: state.demand.keys(),
            entry_nodes: state.demand.entry_nodes(),
            apply_delay: view.apply_delay,
            keystore_overdue: keystore.overdue_request.map(|started| started.elapsed()),
            is_being_removed: view.is_leaving(),
            tenure: state.tenure_start.elapsed(),
            is_between_levels: state
                .demand
                .last_request()
                .is_none_or(|at| pause.contains(&at.elapsed())),
            time_since_pause: state.pause_end.elapsed(),
            backed_off: state.backoff.blocked(Instant::now()),
        }
    }

    /// Consults the policy, and returns its decision once that has held for long enough to rule out
    /// a passing disturbance. The returned transfer counts toward the backoff.
    fn poll_policy(&self) -> Option<Decision> {
        let times = &self.context.times;
        let view = self.context.view.borrow().clone();
        let situation = self.situation(&view);

        let mut state = self.state.lock();
        let previous = state.pending.take();
        let decision = policy::decide(&situation)?;
        // A flapping successor must not keep an ailing leader in place by restarting the clock.
        let is_about_leader = matches!(decision.reason, Reason::Stalled | Reason::Healthier);
        let since = match previous {
            Some((previous, since))
                if previous == decision
                    || (is_about_leader && previous.reason == decision.reason)
                    || mutant::active(Mutant::AskerNotReset) =>
            {
                since
            }
            _ => Instant::now(),
        };
        let has_persisted = since.elapsed() >= times.transfer_interval.min(PASSING_FAULT_MAX);

        let is_confirmed = match decision.reason {
            // Give every peer time to report the same slowdown.
            Reason::Slow => since.elapsed() >= times.peer_timeout(),
            // The baker doesn't notice a stall while the followers commit without our disk.
            Reason::Stalled => {
                let needs_own_disk = situation.successors.len() < view.quorum_size();
                has_persisted || needs_own_disk || situation.apply_delay > times.stall_threshold()
            }
            // If the nodes share an octez-node that has just come back, our own next poll will show
            // that. It can take a request's timeout and one more interval.
            Reason::Blind => since.elapsed() >= times.witness_interval.saturating_mul(4),
            Reason::Healthier => {
                let is_spaced = state
                    .transfer
                    .is_none_or(|last| last.started.elapsed() >= times.transfer_interval);
                is_spaced && has_persisted
            }
            // The advantage must show in the requests of several levels.
            Reason::Faster => {
                // Wait up to one more interval for a pause, where a transfer delays no request.
                let intervals = if situation.is_between_levels { 1 } else { 2 };
                let needed = times.transfer_interval.saturating_mul(intervals);
                // The interval can end in a pause, so the requests need to span only half of it.
                let has_recurred = state.demand.last_request().is_some_and(|last| {
                    last.duration_since(since).saturating_mul(2) >= times.transfer_interval
                });
                has_recurred && since.elapsed() >= needed
            }
            Reason::MissingKey
            | Reason::DifferentKeys
            | Reason::Leaving
            | Reason::Rotation
            | Reason::Trial => true,
        };
        if !is_confirmed {
            state.pending = Some((decision, since));
            return None;
        }

        state.backoff.record(decision, Instant::now(), times);
        Some(decision)
    }

    /// Steps down for the best successor, and waits until another node leads. Slow disks extend the
    /// deadline.
    ///
    /// This serves shutdowns and operators' requests, where staying isn't an option. It therefore
    /// uses only the policy's ranking, and accepts a successor that is worse than this node.
    pub(super) async fn transfer(&self, deadline: Instant) -> Result<NodeId, TransferError> {
        let mut views = self.context.view.subscribe();
        let (raft_node, to) = loop {
            let view = views.borrow_and_update().clone();
            let raft_node = match self.context.raft_node.get() {
                Some(raft_node) if view.is_leader => raft_node,
                Some(_) | None => return Err(TransferError::NotLeader),
            };
            if let Some(&to) = self.situation(&view).ranked_successors().first() {
                break (raft_node, to);
            }

            let live_voters = view.live_voters(Liveness::Fresh, &self.context.times);
            if live_voters.values().all(|voter| voter.draining) {
                return Err(TransferError::NoSuccessor);
            }

            // A successor may yet appear: a new leader learns from its first heartbeat which nodes
            // follow it, and a node that has just restarted is trusted within a second.
            let Ok(Ok(())) = timeout_at(deadline, views.changed()).await else {
                return Err(TransferError::NoSuccessor);
            };
        };

        tracing::info!(
            to = to.0,
            "transferring leadership because of a shutdown or an operator's request"
        );
        self.start_transfer(raft_node, to).await;

        let allowance = views.borrow().election_allowance(to, &self.context.times);
        let deadline = deadline.checked_add(allowance).unwrap_or(deadline);
        let new_leader = views.wait_for(|view| view.leader.is_some() && !view.is_leader);
        match timeout_at(deadline, new_leader).await {
            Ok(Ok(view)) => view.leader.ok_or(TransferError::TimedOut(to)),
            Ok(Err(_)) | Err(_) => Err(TransferError::TimedOut(to)),
        }
    }

    /// Asks a voter to take over. [`Self::review`] does the rest.
    pub(super) async fn start_transfer(&self, raft_node: &RaftNode, to: NodeId) {
        let term = self.context.view.borrow().term;
        self.state.lock().transfer = Some(Transfer {
            term,
            to,
            started: Instant::now(),
        });
        self.monitor
            .record_election(term.saturating_add(1), to, ElectionCause::Transfer);
        raft_node.raft.trigger().transfer_leader(to).await.ok();
    }

    /// Drives the transfer that is in progress, and returns whether there is one.
    async fn continue_transfer(&self, raft_node: &RaftNode) -> bool {
        let Some(Transfer { term, to, started }) = self.state.lock().transfer else {
            return false;
        };
        let view = self.context.view.borrow().clone();
        // A new term means that an election has ended the transfer.
        if view.term != term {
            return false;
        }

        let times = &self.context.times;
        let limit = view
            .plus_round_trips(times.election_max, 3)
            .saturating_add(view.election_allowance(to, times));
        if started.elapsed() < limit {
            // The successor ignores the request until it has our last log entry, so keep repeating
            // it.
            raft_node.raft.trigger().transfer_leader(to).await.ok();
            return true;
        }

        // The successor may have failed, so try the live voters in turn. Their keys don't matter
        // here, because the new leader can always transfer again.
        let live_voters = view.live_voters(Liveness::Fresh, times);
        let next = live_voters
            .range((Bound::Excluded(to), Bound::Unbounded))
            .chain(&live_voters)
            .next()
            .map_or(to, |(id, _)| *id);
        tracing::warn!(
            to = to.0,
            next = next.0,
            "the successor did not take over in time; trying the next node"
        );
        self.start_transfer(raft_node, next).await;
        true
    }
}
