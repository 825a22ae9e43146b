//! Rebuilds the [`View`] whenever Raft or a peer changes, and stops this node if Raft has failed or
//! its state has diverged.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use openraft::Instant as _;
use openraft::alias::WatchReceiverOf;
use openraft::async_runtime::WatchReceiver as _;
use openraft::async_runtime::watch::RecvError;
use openraft::errors::Fatal;
use openraft::metrics::RaftServerMetrics;
use raft_store::data_dir::REPLACE_ADVICE;
use raft_store::types::Types;
use rules::NodeId;
use status::manual;
use tokio::time::{Instant, sleep};

use super::raft;
use super::raft::node::RaftNode;
use super::rivals::Rivals;
use super::state::divergence;
use super::state::divergence::StateReport;
use super::view::progress::ProgressTracker;
use super::{Context, StateCheck, View};
use crate::exit::{Cause, Exit, ExitError};
use crate::peers::peer_table::{Liveness, PeerState};
use crate::peers::pins::PinSet;

type ServerMetricsReceiver = WatchReceiverOf<Types, RaftServerMetrics<Types>>;

/// Keeps the view and the pinned node keys up to date. Runs until it is aborted or Raft stops.
pub(super) async fn run(
    context: Arc<Context>,
    rivals: Arc<Rivals>,
    pins: PinSet,
    raft_node: Arc<RaftNode>,
) {
    let mut raft_has_exited = false;
    let mut progress = ProgressTracker::default();
    let mut server_metrics = raft_node.raft.server_metrics();
    let mut peers = context.peers.changes();
    let mut tick = context.ticker.interval(context.times.heartbeat);

    loop {
        let seen = RaftSummary::read(&server_metrics);
        pins.replace(raft_node.pins());

        let mut view = current_view(&context, &raft_node);
        let state_check = view.state_check.clone();

        // Openraft updates the server metrics, which wake this loop, just before the full metrics
        // that the view is built from. If we ran in between, look again shortly.
        let is_stale = view.leader != server_metrics.borrow_watched().current_leader
            || (view.is_leader_unconfirmed && seen.has_heard_from_leader);
        progress.update(&mut view, &raft_node.log, &context.times);
        context.view.send_replace(view);

        // The view comes first, because it tells the exiting node to warn its peers.
        if let StateCheck::Diverged { nodes, entry } = state_check {
            let message = format!(
                "this node's state has diverged from nodes {nodes:?} at log entry {entry}; leave \
                 this node stopped, or {REPLACE_ADVICE}. If those nodes were restored or lost \
                 power together, first read {}",
                manual::section("troubleshooting", "Lost history")
            );
            context.stop(ExitError::new(Exit::Damaged, message).with_cause(Cause::Distrusted));
        }

        let metrics = raft_node.raft.metrics().borrow_watched().clone();
        let fatal = match metrics.running_state {
            Err(fatal) => Some(fatal),
            // A panic leaves the metrics looking healthy, so only the closed channel reveals it.
            Ok(()) if raft_has_exited => Some(Fatal::Panicked),
            Ok(()) => None,
        };
        if let Some(fatal) = fatal {
            // A fenced node shuts Raft down itself, and must stay up to report its watermarks.
            if !rivals.is_fenced() {
                context.stop(raft::error::exit_error(&fatal, &raft_node.log));
            }
            return;
        }

        tokio::select! {
            changed = wait_for_change(&mut server_metrics, &seen) => {
                raft_has_exited = changed.is_err();
            }
            _ = peers.changed() => {}
            () = sleep(Duration::from_millis(1)), if is_stale => {}
            _ = tick.tick() => {}
        }
    }
}

/// Waits until Raft's state differs from `seen`. Fails if Raft has exited.
async fn wait_for_change(
    receiver: &mut ServerMetricsReceiver,
    seen: &RaftSummary,
) -> Result<(), RecvError> {
    while RaftSummary::read(receiver) == *seen {
        receiver.changed().await?;
    }
    Ok(())
}

/// Raft's vote, role, leader and membership. It omits the time of the leader's last message, which
/// changes too often to rebuild the view.
#[derive(PartialEq)]
struct RaftSummary {
    metrics: RaftServerMetrics<Types>,
    has_heard_from_leader: bool,
}

impl RaftSummary {
    fn read(receiver: &ServerMetricsReceiver) -> Self {
        let mut metrics = receiver.borrow_watched().clone();
        let has_heard_from_leader = metrics.last_leader_contact.take().is_some();
        Self {
            metrics,
            has_heard_from_leader,
        }
    }
}

/// Builds a view from Raft's metrics and the peer table. The delays and stuck nodes are left for
/// [`ProgressTracker`] to fill in.
pub(super) fn current_view(context: &Context, raft_node: &RaftNode) -> View {
    let metrics = raft_node.raft.metrics().borrow_watched().clone();
    let own_id = raft_node.binding.me;
    let members = raft_node.members();
    let voters: BTreeSet<NodeId> = metrics.membership_config.membership().voter_ids().collect();
    let committed_membership = metrics.committed_membership_config.membership();

    let mut peer_states = context.peers.all();
    let peers: BTreeMap<_, _> = members
        .keys()
        .filter(|id| **id != own_id)
        .map(|id| (*id, peer_states.remove(id).unwrap_or_default()))
        .collect();
    let silent = peers
        .iter()
        .filter(|(_, peer)| peer.liveness(&context.times) == Liveness::Silent)
        .map(|(id, _)| *id)
        .collect();

    let reports = state_reports(&peers, &voters);
    let state = raft_node.replica.state();
    let state_check = divergence::check(|entry| state.hash_at(entry), &reports, voters.len());

    let acked = metrics
        .heartbeat
        .iter()
        .flatten()
        .filter_map(|(id, sent_at)| Some((*id, ago(sent_at.as_ref()?.elapsed())?)));

    let is_follower = metrics
        .current_leader
        .is_some_and(|leader| leader != own_id);
    View {
        own_id: Some(own_id),
        cluster_id: Some(raft_node.binding.cluster_id),
        leader: metrics.current_leader,
        is_leader_unconfirmed: is_follower && metrics.last_leader_contact.is_none(),
        term: metrics.current_term,
        is_leader: metrics.current_leader == Some(own_id),
        quorum_ack_at: metrics.last_quorum_acked.and_then(|at| ago(at.elapsed())),
        last_log_index: metrics.last_log_index,
        applied: metrics.last_applied.map(|id| id.index),
        committed: metrics.local_committed.map(|id| id.index),
        last_fsync: raft_node.log.durable().fsync_time,
        voters,
        committed_voters: committed_membership.voter_ids().collect(),
        state_check,
        unreachable: context.peers.unreachable(),
        nodes: state.nodes.clone(),
        peers,
        acked_at: acked.collect(),
        silent,
        stuck: BTreeMap::new(),
        oldest_pending_age: Duration::ZERO,
        quorum_fsync: Duration::ZERO,
        apply_delay: Duration::ZERO,
        members,
    }
}

/// Returns the state that each trusted voter has reported.
fn state_reports(
    peers: &BTreeMap<NodeId, PeerState>,
    voters: &BTreeSet<NodeId>,
) -> BTreeMap<NodeId, StateReport> {
    let mut reports = BTreeMap::new();
    for (id, peer) in peers {
        if voters.contains(id)
            && let Some(hello) = peer.trusted_hello()
            && let Some(entry) = hello.applied
            && let Some(hash) = hello.state
        {
            reports.insert(*id, StateReport { entry, hash });
        }
    }
    reports
}

/// Returns the instant `elapsed` ago, to convert from openraft's own instant type.
fn ago(elapsed: Duration) -> Option<Instant> {
    Instant::now().checked_sub(elapsed)
}
