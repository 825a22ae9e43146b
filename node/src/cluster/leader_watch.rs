//! Sends the leader's heartbeats, and starts an election when its process has ended or it is silent.
//!
//! Openraft could do both, but with times that are fixed at the start and must fit the longest round trip. Its
//! timer remains as a last resort.
//!
//! **Invariant:** an election starts with a pre-vote, which a node grants only if it misses the leader too. So
//! one node that is wrong about the leader deposes nobody.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use openraft::async_runtime::WatchReceiver as _;
use openraft::raft::{TransferLeaderRequest, VoteRequest, VoteResponse};
use parking_lot::Mutex;
use raft_store::types::{LogId, Types};
use rules::mutant::{self, Mutant};
use tokio::sync::{Semaphore, SemaphorePermit};
use tokio::time::{Instant, timeout};

use super::member::RaftNode;
use super::peer_server::not_handled;
use super::rivals::MEETING_TIME;
use super::{Context, View};
use crate::config::plus_round_trips;
use crate::peers::candidate_filter::CandidateFilter;
use crate::peers::peer_table::{Liveness, PeerState};
use crate::peers::transport::CallError;

/// How long the first candidate waits. Nodes up to 0.6.0 refuse a pre-vote until they have noticed the end too.
const FIRST_CANDIDATE_DELAY: Duration = Duration::from_millis(2);

/// The shortest time that each candidate waits for the one before it, which may be unable to win.
const STAGGER_MIN: Duration = Duration::from_millis(15);

/// Tracks the leader's messages, and decides when this node votes or stands for election.
pub(super) struct LeaderMonitor {
    context: Arc<Context>,
    candidate_filter: CandidateFilter,
    /// When this node last accepted a message of a leader, or started.
    last_append_at: Mutex<Instant>,
    /// Held while Raft handles a message of the leader.
    appending: Semaphore,
    election: Mutex<Option<Election>>,
}

/// The latest election that this node knows of.
#[derive(Clone, Copy, Debug)]
struct Election {
    term: u64,
    candidate: u64,
    started: Instant,
    /// Whether the previous leader asked for it.
    is_transfer: bool,
}

/// Sends heartbeats while this node leads. Runs until it is aborted.
pub(super) async fn send_heartbeats(context: Arc<Context>, raft_node: Arc<RaftNode>) {
    let mut view = context.view.subscribe();
    while view.wait_for(|view| view.is_leader).await.is_ok() {
        raft_node.raft.trigger().heartbeat().await.ok();
        context.ticker.next(context.times.heartbeat).await;
    }
}

/// Logs every change of leader. The node that stepped down logs its reason in more detail. Runs until it is aborted.
pub(super) async fn log_leader_changes(monitor: Arc<LeaderMonitor>) {
    let mut views = monitor.context.view.subscribe();
    let mut previous = None;
    let mut previous_term = 0;
    while let Ok(view) = views
        .wait_for(|view| view.leader.is_some() && view.term > previous_term)
        .await
    {
        let election = monitor
            .election
            .lock()
            .filter(|election| election.term > previous_term);
        let reason = match previous {
            None => "first leader seen since this node started",
            Some(_) if election.is_some_and(|election| election.is_transfer) => {
                "the previous leader stepped down"
            }
            Some(id) if view.peers.get(&id).is_some_and(PeerState::has_ended) => {
                "the previous leader exited"
            }
            Some(_) => "a quorum stopped hearing from the previous leader",
        };
        let leader = view.leader;
        let term = view.term;
        // Logging can block, which must not hold up the view.
        drop(view);

        tracing::info!(leader, term, previous, reason, "new leader");
        previous = leader;
        previous_term = term;
    }
}

/// Starts elections. Runs until it is aborted.
pub(super) async fn run(monitor: Arc<LeaderMonitor>, raft_node: Arc<RaftNode>) {
    let (mut term, mut since) = (0, Instant::now());
    loop {
        // A term that has just begun may get its leader in a moment.
        let term_since = |view: &View| {
            if std::mem::replace(&mut term, view.term) != view.term || view.is_leader {
                since = Instant::now();
            }
            // Half a round trip early, so that the question arrives when the other node misses the leader.
            let on_the_way = max_rtt_without(view, view.leader).div_f32(2.0);
            since
                .elapsed()
                .min(monitor.silence())
                .saturating_add(on_the_way)
        };
        monitor.wait_for_leader_loss(term_since).await;
        monitor.campaign(&raft_node).await;
    }
}

impl LeaderMonitor {
    pub(super) fn new(context: Arc<Context>, candidate_filter: CandidateFilter) -> Self {
        Self {
            context,
            candidate_filter,
            last_append_at: Mutex::new(Instant::now()),
            appending: Semaphore::new(1),
            election: Mutex::default(),
        }
    }

    /// Records that `candidate` is standing for election in `term`, or has been asked to.
    pub(super) fn record_election(&self, term: u64, candidate: u64, is_transfer: bool) {
        let mut election = self.election.lock();
        // If the target of a transfer doesn't respond, another node stands in the same term.
        let is_replaced = |known: Election| {
            known.term == term && known.is_transfer && known.candidate != candidate
        };
        if election.is_none_or(|known| known.term < term || is_replaced(known)) {
            *election = Some(Election {
                term,
                candidate,
                started: Instant::now(),
                is_transfer,
            });
        }
    }

    /// Returns whether an election is in progress that may only be waiting for slow disks.
    pub(super) fn awaits_election(&self) -> bool {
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

    /// Lets one message of the leader pass at a time. Openraft stops if it has to note the end of the log for one
    /// message after it has begun to write the entries of the next one.
    pub(super) async fn acquire_append_permit(&self) -> Result<SemaphorePermit<'_>, CallError> {
        // While the disk hangs, those that wait must not fill the connection.
        let turn = timeout(
            self.context.times.response_timeout(),
            self.appending.acquire(),
        )
        .await;
        turn.map_err(|_elapsed| not_handled("its disk hangs"))?
            .map_err(not_handled)
    }

    /// Records that Raft has accepted a message from the leader.
    pub(super) fn record_append(&self, raft_node: &RaftNode) {
        *self.last_append_at.lock() = Instant::now();
        // The leader has listened for other clusters, or led before this node started.
        raft_node.may_lead.store(true, Ordering::Relaxed);
    }

    /// Waits for the leader's current message to be handled, and blocks all later ones permanently.
    pub(super) async fn block_appends(&self) {
        drop(self.appending.acquire().await.map(SemaphorePermit::forget));
    }

    /// Checks that a candidate whose log ends at `last` passes the candidate filter.
    pub(super) fn check_candidate(
        &self,
        raft_node: &RaftNode,
        last: Option<LogId>,
    ) -> Result<(), CallError> {
        // A node that has just started must not wait for its next tick to vote.
        self.candidate_filter
            .update(raft_node.other_voters(), raft_node.log.durable().last);
        self.candidate_filter.check(last).map_err(not_handled)
    }

    /// Returns whether this node passes its own candidate filter, and has listened for other clusters.
    fn may_win(&self, raft_node: &RaftNode) -> bool {
        let durable = raft_node.log.durable().last;
        let others = raft_node.other_voters();
        self.candidate_filter.update(others, durable);
        self.candidate_filter.check(durable).is_ok() && self.poll_discovery(raft_node)
    }

    /// Returns whether this node may become a candidate. It must pass its own candidate filter. If it
    /// is of no use as a leader, it waits for three more election timeouts. It never waits forever,
    /// because it may have the longest log.
    pub(super) fn poll_eligibility(&self, raft_node: &RaftNode) -> bool {
        let may_win = self.may_win(raft_node);
        let view = self.context.view.borrow();
        let late = view.plus_round_trips(self.context.times.election_max.saturating_mul(3), 3);
        let leader = view.leader.filter(|leader| view.me != Some(*leader));
        // A leader that restarted sends hellos, but no longer leads.
        let leader_is_silent = leader.is_none() || self.last_append_at.lock().elapsed() > late;
        let is_useful = self.context.capabilities.borrow().may_lead() && !view.is_stuck();
        may_win && (is_useful || leader_is_silent)
    }

    /// Returns whether another cluster with the same keys had a moment to show its card. The time
    /// counts from the first contact with a majority, because a switch may start later than the nodes.
    fn poll_discovery(&self, raft_node: &RaftNode) -> bool {
        let reaches_majority = || {
            let view = self.context.view.borrow();
            let reached = view
                .live_voters(Liveness::Fresh, &self.context.times)
                .len()
                .saturating_add(1);
            reached.saturating_mul(2) > view.voters.len()
        };
        if raft_node.may_lead.load(Ordering::Relaxed) {
            return true;
        }
        if raft_node.reached_quorum_at.get().is_none() && reaches_majority() {
            raft_node.reached_quorum_at.set(Instant::now()).ok();
        }
        let since = raft_node.reached_quorum_at.get();
        // A node that only votes lets the others begin.
        let later = self.context.times.election_max.saturating_mul(
            if self.context.capabilities.borrow().votes_only {
                2
            } else {
                0
            },
        );
        let has_waited =
            since.is_some_and(|since| since.elapsed() >= MEETING_TIME.saturating_add(later));
        raft_node.may_lead.fetch_or(has_waited, Ordering::Relaxed);
        has_waited
    }

    /// Returns for how long this node has heard no leader. While it stores a message, the leader sends no other.
    fn silence(&self) -> Duration {
        match self.appending.available_permits() {
            0 => Duration::ZERO,
            _ => self.last_append_at.lock().elapsed(),
        }
    }

    /// Waits until the process of the leader has ended, or `silence` is too long.
    async fn wait_for_leader_loss(&self, mut silence: impl FnMut(&View) -> Duration) {
        let mut left = |view: &View| {
            let leader = view.leader.and_then(|leader| view.peers.get(&leader));
            let limit = view.leader_timeout(&self.context.times);
            let left = limit.saturating_sub(silence(view));
            match leader.is_some_and(PeerState::has_ended) || view.is_only_voter() {
                _ if view.is_leader => Some(limit),
                true => None,
                false => (!left.is_zero()).then_some(left),
            }
        };
        let mut view = self.context.view.subscribe();
        loop {
            let Some(left) = left(&view.borrow_and_update()) else {
                return;
            };
            timeout(left, view.changed()).await.ok();
        }
    }

    /// Answers a pre-vote if this node misses its leader too. It waits a moment for that, because two followers seldom
    /// miss it at the same time, and asking again would cost a round trip.
    pub(super) async fn pre_vote(
        &self,
        raft_node: &RaftNode,
        request: VoteRequest<Types>,
    ) -> Result<VoteResponse<Types>, CallError> {
        let (followed, term) = {
            let view = self.context.view.borrow();
            (view.leader.is_some() && !view.is_leader, view.term)
        };
        let its_last = request.last_log_id;
        if followed && !mutant::active(Mutant::LeaderNotMissed) {
            let missed = self.wait_for_leader_loss(|_| self.silence());
            let missed = timeout(self.context.times.election_max, missed).await;
            missed.map_err(|_elapsed| not_handled("this node still hears its leader"))?;
            give_up_lease(raft_node, term).await;
        }
        let response = raft_node
            .raft
            .pre_vote(request)
            .await
            .map_err(not_handled)?;
        // The other node cannot win with its shorter log, so this one need not wait for its turn.
        let is_leader = self.context.view.borrow().is_leader;
        if !is_leader && its_last < response.last_log_id && self.poll_eligibility(raft_node) {
            self.record_own_vote(raft_node);
            if !self.must_wait(raft_node) {
                raft_node.raft.trigger().elect(true).await.ok();
            }
        }
        Ok(response)
    }

    /// Records the election in which this node has just voted, which the view may not show yet.
    fn record_own_vote(&self, raft_node: &RaftNode) {
        if let Some(vote) = raft_node.log.durable().vote.filter(|vote| !vote.committed) {
            self.record_election(vote.leader_id.term, vote.leader_id.voted_for, false);
        }
    }

    /// Returns whether standing now could depose a candidate that is about to win.
    fn must_wait(&self, raft_node: &RaftNode) -> bool {
        // The write in progress may be a vote. Raft would act on our request right after it.
        let is_writing = !raft_node.log.delay().is_zero();
        (is_writing || self.awaits_election()) && !mutant::active(Mutant::ElectionInterrupted)
    }

    /// Tries to become the leader, until there is one.
    async fn campaign(&self, raft_node: &RaftNode) {
        let (started, mut view) = (Instant::now(), self.context.view.subscribe());
        let (lost, first_term) = {
            let view = view.borrow();
            (view.leader, view.term)
        };
        if let Some(leader) = lost {
            tracing::warn!(
                leader,
                "the process of the leader has ended, or it is silent"
            );
            give_up_lease(raft_node, first_term).await;
        }
        let has_leader = |view: &View| {
            let is_new = (view.leader, view.term) != (lost, first_term);
            (is_new && view.leader.is_some()) || *self.last_append_at.lock() > started
        };
        let (mut turn, mut term) = (self.election_stagger(lost), first_term);
        // One after the other, so that the votes are not split.
        let mut wait =
            FIRST_CANDIDATE_DELAY.saturating_add(turn.saturating_mul(self.candidate_rank(lost)));
        while timeout(wait, view.wait_for(has_leader)).await.is_err() {
            // The view lags behind a vote that has just been stored.
            let stored_term = raft_node
                .log
                .durable()
                .vote
                .map_or(0, |vote| vote.leader_id.term);
            let now = view.borrow().term.max(stored_term);
            self.record_own_vote(raft_node);
            wait = if std::mem::replace(&mut term, now) != now {
                // An election has begun. It may only be slow, or the votes were split all the same.
                turn = turn
                    .saturating_mul(2)
                    .min(self.context.times.response_timeout());
                turn.saturating_mul(self.candidate_rank(lost).saturating_add(1))
            } else if self.must_wait(raft_node) {
                turn.min(self.context.times.heartbeat)
                    .saturating_add(turn.saturating_mul(self.candidate_rank(lost)))
            } else if self.poll_eligibility(raft_node) {
                raft_node.raft.trigger().elect(true).await.ok();
                // Not at the end of a turn, when the next candidate starts.
                match started.elapsed() < self.context.times.election_max {
                    true => turn.mul_f32(0.7),
                    false => turn.mul_f32(0.7).max(self.context.times.election_min),
                }
            } else {
                self.context.times.heartbeat
            };
        }
    }

    /// Returns the candidates that should try before this node.
    fn earlier_candidates(&self, lost: Option<u64>) -> Vec<u64> {
        let own = self.context.own_capabilities();
        let view = self.context.view.borrow();
        let own_rank = own.rank(view.me.unwrap_or_default());
        let mut others = view.live_voters(Liveness::Fresh, &self.context.times);
        others.retain(|id, other| {
            Some(*id) != lost && view.keeps_up(*id) && other.rank(*id) < own_rank
        });
        others.into_keys().collect()
    }

    fn candidate_rank(&self, lost: Option<u64>) -> u32 {
        u32::try_from(self.earlier_candidates(lost).len()).unwrap_or_default()
    }

    /// Returns more than a candidate needs until the others have its vote request: on a slow network or
    /// disk, a fixed time would interrupt each attempt.
    fn election_stagger(&self, lost: Option<u64>) -> Duration {
        let earlier = self.earlier_candidates(lost);
        let view = self.context.view.borrow();
        let times = &self.context.times;
        let latencies = view.latencies(times);
        let candidates = earlier.into_iter().chain(view.me);
        let fsync = candidates
            .map(|id| latencies.disk(id))
            .max()
            .unwrap_or_default()
            .min(times.stuck())
            .mul_f32(1.5);
        // The third round trip is for a lost packet, which would otherwise split the votes.
        plus_round_trips(fsync, 3, max_rtt_without(&view, lost)).max(STAGGER_MIN)
    }
}

/// Returns the round trip to the farthest peer other than `leader`.
fn max_rtt_without(view: &View, leader: Option<u64>) -> Duration {
    let peers = view.peers.iter().filter(|(id, _)| Some(**id) != leader);
    let rtt = peers.map(|(_, peer)| peer.rtt()).max();
    rtt.unwrap_or_default()
}

/// Lets this node vote although the lease of its leader in `term` has not ended. This lasts for the rest of the term, so from then on
/// only [`LeaderMonitor::pre_vote`] protects that leader.
async fn give_up_lease(raft_node: &RaftNode, term: u64) {
    let raft = &raft_node.raft;
    let metrics = raft.metrics().borrow_watched().clone();
    if let Some(leader) = metrics
        .current_leader
        .filter(|id| *id != metrics.id && metrics.current_term == term)
    {
        let to_itself = TransferLeaderRequest::new(metrics.vote, leader, None);
        raft.handle_transfer_leader(to_itself).await.ok();
    }
}
