//! Sends the leader's heartbeats, and starts an election when the leader exits or stops responding.
//!
//! Openraft could do both, but its timeouts are fixed at startup and would have to suit the slowest
//! supported network. Its election timer remains as a last resort.
//!
//! Two checks can keep a node from standing. The *candidate filter* rejects any candidate,
//! including this node, whose log may lack committed entries according to the peers' hellos. The
//! *discovery period* is a pause after startup in which a competing cluster can announce itself
//! before this one signs.
//!
//! **Invariant:** an election starts with a pre-vote, which a node grants only if it has also lost
//! contact with the leader. One node with a bad link therefore can't depose a healthy leader.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use openraft::async_runtime::WatchReceiver as _;
use openraft::raft::{TransferLeaderRequest, VoteRequest, VoteResponse};
use parking_lot::Mutex;
use raft_store::types::{LogId, Types};
use rules::NodeId;
use rules::mutant::{self, Mutant};
use tokio::sync::{Semaphore, SemaphorePermit};
use tokio::time::{Instant, timeout};

use crate::cluster::raft::node::RaftNode;
use crate::cluster::{Context, View};
use crate::config::plus_round_trips;
use crate::hello::announcement::DISCOVERY_TIME;
use crate::peers::candidate_filter::CandidateFilter;
use crate::peers::peer_table::{Liveness, PeerState};
use crate::peers::transport::CallError;

/// The minimum head start that each candidate gets over the next one.
const STAGGER_MIN: Duration = Duration::from_millis(15);

/// Tracks the leader's messages, and decides when this node votes or stands for election.
pub(in crate::cluster) struct LeaderMonitor {
    context: Arc<Context>,
    candidate_filter: CandidateFilter,
    /// When this node last accepted an append from a leader, or else when it started.
    last_append_at: Mutex<Instant>,
    /// A single permit, held while Raft handles an append or a snapshot.
    appending: Semaphore,
    election: Mutex<Option<Election>>,
}

/// The latest election that this node stood in, was asked to vote in, or expects after a transfer.
#[derive(Clone, Copy, Debug)]
struct Election {
    term: u64,
    candidate: NodeId,
    started: Instant,
    cause: ElectionCause,
}

#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(in crate::cluster) enum ElectionCause {
    /// The previous leader asked the candidate to take over.
    Transfer,
    LeaderLost,
}

/// Sends heartbeats while this node leads. Runs until it is aborted.
pub(in crate::cluster) async fn send_heartbeats(context: Arc<Context>, raft_node: Arc<RaftNode>) {
    let mut view = context.view.subscribe();
    while view.wait_for(|view| view.is_leader).await.is_ok() {
        raft_node.raft.trigger().heartbeat().await.ok();
        context.ticker.next(context.times.heartbeat).await;
    }
}

/// Logs every change of leader. The node that stepped down logs its reason in more detail. Runs
/// until it is aborted.
pub(in crate::cluster) async fn log_leader_changes(monitor: Arc<LeaderMonitor>) {
    let mut views = monitor.context.view.subscribe();
    let mut previous: Option<NodeId> = None;
    let mut previous_term = 0;

    while let Ok(view) = views
        .wait_for(|view| {
            view.leader.is_some() && !view.is_leader_unconfirmed && view.term > previous_term
        })
        .await
    {
        let was_transfer = monitor.election.lock().is_some_and(|election| {
            election.term > previous_term && election.cause == ElectionCause::Transfer
        });
        let reason = match previous {
            None => "first leader seen since this node started",
            Some(_) if was_transfer => "the previous leader stepped down",
            Some(id) if view.peers.get(&id).is_some_and(PeerState::has_exited) => {
                "the previous leader exited"
            }
            Some(_) => "a quorum stopped hearing from the previous leader",
        };
        let leader = view.leader;
        let term = view.term;
        // Logging can block, which must not hold up the view.
        drop(view);

        tracing::info!(
            leader = leader.map(|id| id.0),
            term,
            previous = previous.map(|id| id.0),
            reason,
            "new leader"
        );
        previous = leader;
        previous_term = term;
    }
}

/// Campaigns whenever the leader is lost. Runs until it is aborted.
pub(in crate::cluster) async fn run(monitor: Arc<LeaderMonitor>, raft_node: Arc<RaftNode>) {
    let mut term = 0;
    let mut timer_started = Instant::now();

    loop {
        let measure_silence = |view: &View| {
            // A new term is likely to get a leader soon, so it restarts the timer. Time that this
            // node spends as the leader doesn't count either.
            if view.term != term || view.is_leader {
                timer_started = Instant::now();
            }
            term = view.term;

            // Start half a round trip early, so that our pre-vote request arrives just as the other
            // followers time out.
            let transit_time = max_rtt_without(view, view.leader).div_f32(2.0);
            timer_started
                .elapsed()
                .min(monitor.silence())
                .saturating_add(transit_time)
        };
        monitor.wait_for_leader_loss(measure_silence).await;
        monitor.campaign(&raft_node).await;
    }
}

impl LeaderMonitor {
    pub(in crate::cluster) fn new(
        context: Arc<Context>,
        candidate_filter: CandidateFilter,
    ) -> Self {
        Self {
            context,
            candidate_filter,
            last_append_at: Mutex::new(Instant::now()),
            appending: Semaphore::new(1),
            election: Mutex::default(),
        }
    }

    /// Records that `candidate` is standing for election in `term`, or has been asked to.
    pub(in crate::cluster) fn record_election(
        &self,
        term: u64,
        candidate: NodeId,
        cause: ElectionCause,
    ) {
        let mut election = self.election.lock();
        let is_new = match *election {
            None => true,
            // If the target of a transfer doesn't respond, another node stands in the same term.
            Some(known) if known.term == term => {
                known.cause == ElectionCause::Transfer && known.candidate != candidate
            }
            Some(known) => known.term < term,
        };

        if is_new {
            *election = Some(Election {
                term,
                candidate,
                started: Instant::now(),
                cause,
            });
        }
    }

    /// Returns whether an election is in progress that may only be waiting for slow disks.
    pub(in crate::cluster) fn awaits_election(&self) -> bool {
        let Some(election) = *self.election.lock() else {
            return false;
        };

        let view = self.context.view.borrow();
        let is_decided =
            view.term > election.term || (view.term == election.term && view.leader.is_some());
        let allowance = view.election_allowance(election.candidate, &self.context.times);
        // The margin covers a write that was already in progress.
        !is_decided && election.started.elapsed() < allowance.mul_f32(1.5)
    }

    /// Serializes the leader's messages. Openraft stops if it has to record the end of the log for
    /// one message after it has begun writing the entries of the next.
    pub(in crate::cluster) async fn acquire_append_permit(
        &self,
    ) -> Result<SemaphorePermit<'_>, CallError> {
        // Without a timeout, messages waiting for a hung disk would fill up the connection.
        let limit = self.context.times.response_timeout();
        match timeout(limit, self.appending.acquire()).await {
            Ok(permit) => permit.map_err(CallError::not_handled),
            Err(_elapsed) => Err(CallError::not_handled(
                "timed out waiting for an earlier write to this node's disk",
            )),
        }
    }

    /// Records that Raft has accepted a message from the leader.
    pub(in crate::cluster) fn record_append(&self, raft_node: &RaftNode) {
        *self.last_append_at.lock() = Instant::now();
        // A cluster that has a leader has already been through its discovery period.
        raft_node.discovery_finished.store(true, Ordering::Relaxed);
    }

    /// Waits for the leader's current message to be handled, and blocks all later ones permanently.
    pub(in crate::cluster) async fn block_appends(&self) {
        if let Ok(permit) = self.appending.acquire().await {
            permit.forget();
        }
    }

    /// Checks that a candidate whose log ends at `last` passes the candidate filter.
    pub(in crate::cluster) fn check_candidate(
        &self,
        raft_node: &RaftNode,
        last: Option<LogId>,
    ) -> Result<(), CallError> {
        // Refresh the filter first, so that a starting node can vote before its next tick.
        self.candidate_filter
            .update(raft_node.other_voters(), raft_node.log.durable().last);
        self.candidate_filter
            .check(last)
            .map_err(CallError::not_handled)
    }

    /// Advances the startup checks, and returns whether this node should stand for election now.
    ///
    /// The candidate filter and the discovery period guard against double signing, so they come
    /// first. The last check only gives more useful nodes a head start.
    pub(in crate::cluster) fn poll_eligibility(&self, raft_node: &RaftNode) -> bool {
        let last_entry = raft_node.log.durable().last;
        self.candidate_filter
            .update(raft_node.other_voters(), last_entry);
        if self.candidate_filter.check(last_entry).is_err() {
            return false;
        }

        self.advance_discovery(raft_node);
        if !raft_node.discovery_finished.load(Ordering::Relaxed) {
            return false;
        }

        let view = self.context.view.borrow();
        if self.context.capabilities.borrow().is_useful_leader() && !view.is_stuck() {
            return true;
        }

        // A node that would be useless as the leader holds back, but not forever, because it may
        // have the longest log. The delay counts from the last append rather than the last hello,
        // since a leader that has restarted sends hellos without leading.
        let delay = view.plus_round_trips(self.context.times.election_max.saturating_mul(3), 3);
        let has_other_leader = view.leader.is_some() && view.leader != view.own_id;
        !has_other_leader || self.last_append_at.lock().elapsed() > delay
    }

    /// Starts or finishes the discovery period, in which a competing cluster can announce itself.
    fn advance_discovery(&self, raft_node: &RaftNode) {
        if raft_node.discovery_finished.load(Ordering::Relaxed) {
            return;
        }

        // Count from the first contact with a quorum rather than from startup, because the network
        // may come up later than the nodes.
        if raft_node.reached_quorum_at.get().is_none() && self.reaches_quorum() {
            raft_node.reached_quorum_at.set(Instant::now()).ok();
        }
        let Some(started) = raft_node.reached_quorum_at.get() else {
            return;
        };

        let mut period = DISCOVERY_TIME;
        if self.context.capabilities.borrow().is_voting_only {
            // Let the nodes that can sign stand first.
            period = period.saturating_add(self.context.times.election_max.saturating_mul(2));
        }
        if started.elapsed() >= period {
            raft_node.discovery_finished.store(true, Ordering::Relaxed);
        }
    }

    fn reaches_quorum(&self) -> bool {
        let view = self.context.view.borrow();
        let live_peers = view.live_voters(Liveness::Fresh, &self.context.times);
        // Count this node too.
        let reached = live_peers.len().saturating_add(1);
        reached.saturating_mul(2) > view.voters.len()
    }

    /// Returns the time since this node last heard from a leader.
    fn silence(&self) -> Duration {
        // While we are storing a message, the leader is waiting for us and can't be blamed.
        if self.appending.available_permits() == 0 {
            return Duration::ZERO;
        }
        self.last_append_at.lock().elapsed()
    }

    /// Waits until the leader has exited, or `measure_silence` reaches the leader timeout.
    async fn wait_for_leader_loss(&self, mut measure_silence: impl FnMut(&View) -> Duration) {
        let mut views = self.context.view.subscribe();
        loop {
            let recheck_after = {
                let view = views.borrow_and_update();
                let limit = view.leader_timeout(&self.context.times);
                let remaining = limit.saturating_sub(measure_silence(&view));
                let has_exited = view
                    .leader
                    .and_then(|leader| view.peers.get(&leader))
                    .is_some_and(PeerState::has_exited);

                if view.is_leader {
                    limit
                } else if has_exited || view.is_only_voter() || remaining.is_zero() {
                    return;
                } else {
                    remaining
                }
            };
            timeout(recheck_after, views.changed()).await.ok();
        }
    }

    /// Answers a pre-vote request, or rejects it if this node still hears from its leader.
    pub(in crate::cluster) async fn pre_vote(
        &self,
        raft_node: &RaftNode,
        request: VoteRequest<Types>,
    ) -> Result<VoteResponse<Types>, CallError> {
        let (is_follower, term) = {
            let view = self.context.view.borrow();
            (view.leader.is_some() && !view.is_leader, view.term)
        };
        if is_follower && !mutant::active(Mutant::LeaderNotMissed) {
            // Followers rarely time out at the same moment. Waiting here is faster than making the
            // candidate ask again, which costs a round trip.
            let leader_lost = self.wait_for_leader_loss(|_| self.silence());
            timeout(self.context.times.election_max, leader_lost)
                .await
                .map_err(|_elapsed| {
                    CallError::not_handled("this node is still in contact with its leader")
                })?;
            give_up_lease(raft_node, term).await;
        }

        let candidate_last_entry = request.last_log_id;
        let response = raft_node
            .raft
            .pre_vote(request)
            .await
            .map_err(CallError::not_handled)?;

        // A candidate with a shorter log can't get our vote, so there's no point in waiting for it.
        let is_leader = self.context.view.borrow().is_leader;
        if !is_leader && candidate_last_entry < response.last_log_id {
            self.stand_early(raft_node).await;
        }
        Ok(response)
    }

    /// Stands for election ahead of this node's turn, if it is eligible.
    async fn stand_early(&self, raft_node: &RaftNode) {
        let is_eligible = self.poll_eligibility(raft_node);
        if !is_eligible {
            return;
        }

        self.record_own_candidacy(raft_node);
        if !self.must_wait(raft_node) {
            start_pre_vote(raft_node).await;
        }
    }

    /// Records the election in which this node is standing, which the view may not show yet.
    ///
    /// A stored vote for another node doesn't count, because Raft also copies newer votes from its
    /// peers' responses, however long ago their election failed. `peer_server` records another
    /// node's election when its vote request arrives.
    fn record_own_candidacy(&self, raft_node: &RaftNode) {
        let own_id = self.context.view.borrow().own_id;
        if let Some(vote) = raft_node.log.durable().vote
            && !vote.committed
            && own_id == Some(vote.leader_id.voted_for)
        {
            let leader_id = vote.leader_id;
            self.record_election(
                leader_id.term,
                leader_id.voted_for,
                ElectionCause::LeaderLost,
            );
        }
    }

    /// Returns whether standing now could depose a candidate that is about to win.
    fn must_wait(&self, raft_node: &RaftNode) -> bool {
        // The write in progress may be a vote. Raft would act on our request right after it.
        let is_writing = !raft_node.log.pending_write_age().is_zero();
        (is_writing || self.awaits_election()) && !mutant::active(Mutant::ElectionInterrupted)
    }

    /// Stands for election repeatedly, until this node or another one is the leader.
    ///
    /// Standing at the wrong moment can undo an election that is about to succeed. So whenever its
    /// turn comes, this node first looks for signs of one: a new term, then a vote that may be
    /// waiting for a disk. It starts a pre-vote only if there is neither and it is eligible.
    async fn campaign(&self, raft_node: &RaftNode) {
        let times = &self.context.times;
        let started = Instant::now();
        let mut view = self.context.view.subscribe();
        let (old_leader, old_term) = {
            let view = view.borrow();
            (view.leader, view.term)
        };

        if let Some(leader) = old_leader {
            tracing::warn!(
                leader = leader.0,
                "the leader has exited or stopped responding"
            );
            give_up_lease(raft_node, old_term).await;
        }

        // A new append also ends the campaign, because the old leader may have come back.
        let has_leader = |view: &View| {
            let is_new = view.leader != old_leader || view.term != old_term;
            (is_new && view.leader.is_some()) || *self.last_append_at.lock() > started
        };

        // Candidates stand one after another, `stagger` apart, so that they don't split the vote.
        let mut stagger = self.election_stagger(old_leader);
        let mut term = old_term;
        let mut wait = stagger.saturating_mul(self.candidate_rank(old_leader));

        while timeout(wait, view.wait_for(has_leader)).await.is_err() {
            // The view lags behind a vote that has just been stored.
            let stored_vote = raft_node.log.durable().vote;
            let stored_term = stored_vote.map_or(0, |vote| vote.leader_id.term);
            let latest_term = view.borrow().term.max(stored_term);
            self.record_own_candidacy(raft_node);

            if latest_term != term {
                // An election has begun but has no winner yet. Whether it is slow or the vote was
                // split, the candidates need to be further apart.
                term = latest_term;
                stagger = stagger.saturating_mul(2).min(times.response_timeout());
                wait = stagger.saturating_mul(self.candidate_rank(old_leader).saturating_add(1));
                continue;
            }

            if self.must_wait(raft_node) {
                let rank_delay = stagger.saturating_mul(self.candidate_rank(old_leader));
                wait = stagger.min(times.heartbeat).saturating_add(rank_delay);
                continue;
            }

            let is_eligible = self.poll_eligibility(raft_node);
            if !is_eligible {
                wait = times.heartbeat;
                continue;
            }

            start_pre_vote(raft_node).await;

            // Retrying after a full stagger would collide with the next candidate. Slow down once
            // it's clear that the election won't succeed quickly.
            wait = stagger.mul_f32(0.7);
            if started.elapsed() >= times.election_max {
                wait = wait.max(times.election_min);
            }
        }
    }

    /// Returns the candidates that should stand before this node.
    fn earlier_candidates(&self, old_leader: Option<NodeId>) -> Vec<NodeId> {
        let own = self.context.own_capabilities();
        let view = self.context.view.borrow();
        let own_rank = own.rank(view.own_id.unwrap_or_default());

        let mut peers = view.live_voters(Liveness::Fresh, &self.context.times);
        peers.retain(|id, peer| {
            Some(*id) != old_leader && view.keeps_up(*id) && peer.rank(*id) < own_rank
        });
        peers.into_keys().collect()
    }

    fn candidate_rank(&self, old_leader: Option<NodeId>) -> u32 {
        u32::try_from(self.earlier_candidates(old_leader).len()).unwrap_or_default()
    }

    /// Returns enough time for a candidate to store its vote and get its request to the voters. A
    /// fixed delay would interrupt every attempt on a slow network or disk.
    fn election_stagger(&self, old_leader: Option<NodeId>) -> Duration {
        let earlier = self.earlier_candidates(old_leader);
        let view = self.context.view.borrow();
        let times = &self.context.times;
        let latencies = view.latencies(times);

        let slowest_fsync = earlier
            .into_iter()
            .chain(view.own_id)
            .map(|id| latencies.disk(id))
            .max()
            .unwrap_or_default();
        let disk_time = slowest_fsync.min(times.stuck_threshold()).mul_f32(1.5);

        // The third round trip allows for a lost packet, which would otherwise split the vote.
        plus_round_trips(disk_time, 3, max_rtt_without(&view, old_leader)).max(STAGGER_MIN)
    }
}

/// Starts a pre-vote, which Raft follows with an election if a quorum grants it.
async fn start_pre_vote(raft_node: &RaftNode) {
    // `true` asks for the pre-vote.
    raft_node.raft.trigger().elect(true).await.ok();
}

/// Returns the highest round-trip time to any peer other than `leader`.
fn max_rtt_without(view: &View, leader: Option<NodeId>) -> Duration {
    view.peers
        .iter()
        .filter(|(id, _)| Some(**id) != leader)
        .map(|(_, peer)| peer.rtt())
        .max()
        .unwrap_or_default()
}

/// Allows this node to vote even though the lease of its leader in `term` hasn't expired.
///
/// This lasts for the rest of the term, so afterward only [`LeaderMonitor::pre_vote`] protects that
/// leader.
async fn give_up_lease(raft_node: &RaftNode, term: u64) {
    let raft = &raft_node.raft;
    let metrics = raft.metrics().borrow_watched().clone();
    if let Some(leader) = metrics.current_leader
        && leader != metrics.id
        && metrics.current_term == term
    {
        // Openraft drops the lease when it hears of a leadership transfer, so pretend that the
        // leader is transferring to itself.
        let request = TransferLeaderRequest::new(metrics.vote, leader, None);
        raft.handle_transfer_leader(request).await.ok();
    }
}
