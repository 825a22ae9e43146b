//! Keeps the view of the cluster up to date, and stops this node if Raft fails.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use openraft::Instant as _;
use openraft::async_runtime::WatchReceiver as _;
use openraft::errors::Fatal;
use raft_store::data_dir::CREATE_AGAIN;
use raft_store::types::Types;
use tokio::time::{Instant, sleep};

use super::member::RaftNode;
use super::progress::ProgressTracker;
use super::{Context, StateCheck, View, state_check};
use crate::exit::{Exit, ExitError};
use crate::peers::peer_table::Liveness;
use crate::peers::pins::PinSet;

/// Openraft reports a panic in its state machine's task as a storage error with this text.
const STATE_MACHINE_GONE: &str = "cannot send to sm::Worker";

/// Runs until it is aborted, or Raft ends.
pub(super) async fn run(context: Arc<Context>, pins: PinSet, raft_node: Arc<RaftNode>) {
    let (mut is_closed, mut progress) = (false, ProgressTracker::default());
    let mut server = raft_node.raft.server_metrics();
    let mut peers = context.peers.changes();
    let mut tick = context.ticker.interval(context.times.heartbeat);
    loop {
        pins.replace(raft_node.pins());
        let mut view = current_view(&context, &raft_node);
        if let StateCheck::Wrong { nodes, entry } = &view.state_check {
            let what = format!(
                "the state of this node differs from that of nodes {nodes:?} at entry {entry}; leave \
                 it stopped, or {CREATE_AGAIN}"
            );
            context.stop(ExitError::new(Exit::Damaged, what));
        }
        // Openraft reports a new leader a moment before it updates the metrics that the view has.
        let is_behind = view.leader != server.borrow_watched().current_leader;
        progress.update(&mut view, &raft_node.log, &context.times);
        context.view.send_replace(view);
        let metrics = raft_node.raft.metrics().borrow_watched().clone();
        // After a panic, Raft's metrics never change again, so the node would look healthy. After
        // any other failure, they hold the reason.
        let panicked = || is_closed.then_some(Fatal::Panicked);
        if let Some(fatal) = metrics.running_state.err().or_else(panicked) {
            if let Some(error) = exit_error(&fatal) {
                context.stop(error);
            }
            return;
        }
        tokio::select! {
            changed = server.changed() => is_closed = changed.is_err(),
            _ = peers.changed() => {}
            () = sleep(Duration::from_millis(1)), if is_behind => {}
            _ = tick.tick() => {}
        }
    }
}

/// Returns what this node knows of the cluster now.
pub(super) fn current_view(context: &Context, raft_node: &RaftNode) -> View {
    let metrics = raft_node.raft.metrics().borrow_watched().clone();
    let me = raft_node.binding.me;
    let members = raft_node.members();
    let membership = metrics.membership_config.membership();
    let committed = &metrics.committed_membership_config;
    let mut states = context.peers.all();
    let others = members.keys().filter(|id| **id != me);
    let peers: BTreeMap<_, _> = others
        .map(|id| (*id, states.remove(id).unwrap_or_default()))
        .collect();
    let silent = peers
        .iter()
        .filter(|(_, peer)| peer.liveness(&context.times) == Liveness::Silent);
    let silent = silent.map(|(id, _)| *id).collect();
    let voters: BTreeSet<u64> = membership.voter_ids().collect();
    let reported = peers.iter().filter(|(id, _)| voters.contains(id));
    let reported = reported.filter_map(|(id, peer)| {
        let hello = peer.trusted_hello()?;
        Some((*id, (hello.applied?, hello.state?)))
    });
    let state = raft_node.replica.state();
    let state_check = state_check::check(
        |entry| state.hash_at(entry),
        &reported.collect(),
        voters.len(),
    );
    let acked = metrics
        .heartbeat
        .iter()
        .flatten()
        .filter_map(|(id, at)| Some((*id, ago(at.as_ref()?.elapsed())?)));
    View {
        me: Some(me),
        cluster: Some(raft_node.binding.cluster_id),
        leader: metrics.current_leader,
        term: metrics.current_term,
        is_leader: metrics.current_leader == Some(me),
        quorum_ack_at: metrics.last_quorum_acked.and_then(|at| ago(at.elapsed())),
        last_log: metrics.last_log_index,
        applied: metrics.last_applied.map(|id| id.index),
        committed: metrics.local_committed.map(|id| id.index),
        last_fsync: raft_node.log.durable().fsync_time,
        voters,
        committed_voters: committed.membership().voter_ids().collect(),
        state_check,
        unreachable: context.peers.unreachable(),
        nodes: state.nodes.clone(),
        peers,
        acked_at: acked.collect(),
        silent,
        stuck: BTreeMap::new(),
        delay: Duration::ZERO,
        quorum_fsync: Duration::ZERO,
        apply_delay: Duration::ZERO,
        members,
    }
}

/// Returns the time `elapsed` ago. Openraft has its own type of instant.
fn ago(elapsed: Duration) -> Option<Instant> {
    Instant::now().checked_sub(elapsed)
}

/// Returns the error if Raft has failed, or none if it was shut down.
///
/// A panic is a crash, after which systemd restarts the node. It is no evidence that this node has lost data: the
/// store, the rollback guard and the peers detect that themselves, and check again after the restart.
pub(super) fn exit_error(fatal: &Fatal<Types>) -> Option<ExitError> {
    match fatal {
        Fatal::Stopped => None,
        Fatal::StorageError(error) if !error.to_string().contains(STATE_MACHINE_GONE) => {
            Some(storage_error(format!("Raft stopped: {error}")))
        }
        Fatal::Panicked | Fatal::StorageError(_) => Some(ExitError::failed(
            "Raft crashed; restart this node, and report the error logged above",
        )),
    }
}

/// Returns the error for a store that has failed. Openraft keeps the cause of a `StorageError` private, so only the
/// text shows whether it is an I/O error. All others are damaged files or entries.
pub(super) fn storage_error(what: String) -> ExitError {
    let is_io = what.contains("os error") || what.contains("IO error");
    ExitError::new(if is_io { Exit::Io } else { Exit::Damaged }, what)
}

#[cfg(test)]
mod tests {
    use openraft::StorageError;
    use openraft::type_config::TypeConfigExt as _;

    use super::*;

    fn exit_after(cause: &str) -> Exit {
        let error = StorageError::write_state_machine(Types::err_from_string(cause));
        exit_error(&Fatal::StorageError(error)).unwrap().exit
    }

    #[test]
    fn only_damaged_data_prevents_a_restart() {
        assert_eq!(exit_error(&Fatal::Panicked).unwrap().exit, Exit::Failed);
        assert_eq!(exit_after("cannot send to sm::Worker"), Exit::Failed);
        assert_eq!(
            exit_after("No space left on device (os error 28)"),
            Exit::Io
        );
        assert_eq!(
            exit_after("entries are missing before log entry 7"),
            Exit::Damaged
        );
    }
}
