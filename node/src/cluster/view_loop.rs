//! Keeps the view of the cluster up to date, and stops this node if Raft fails.

use std::sync::Arc;
use std::time::Duration;

use openraft::async_runtime::WatchReceiver as _;
use openraft::errors::Fatal;
use raft_store::data_dir::CREATE_AGAIN;
use raft_store::types::Types;
use tokio::time::{MissedTickBehavior, interval, sleep};

use super::member::RaftNode;
use super::progress::Progress;
use super::{Inner, StateCheck};
use crate::exit::{Exit, ExitError};

/// Runs until it is aborted, or Raft ends.
pub(super) async fn run(inner: Arc<Inner>, raft_node: Arc<RaftNode>) {
    let (mut is_closed, mut progress) = (false, Progress::default());
    let mut server = raft_node.raft.server_metrics();
    let mut peers = inner.peers.changes();
    let mut tick = interval(inner.times.heartbeat);
    tick.set_missed_tick_behavior(MissedTickBehavior::Delay);
    loop {
        inner.pins.replace(raft_node.pins());
        let mut view = inner.current_view(&raft_node);
        if let StateCheck::Wrong { nodes, entry } = &view.state_check {
            let what = format!(
                "the state of this node differs from that of nodes {nodes:?} at entry {entry}; leave \
                 it stopped, or {CREATE_AGAIN}"
            );
            inner.stop(ExitError::new(Exit::Damaged, what));
        }
        // Openraft reports a new leader a moment before it updates the metrics that the view has.
        let is_behind = view.leader != server.borrow_watched().current_leader;
        progress.judge(&mut view, &raft_node.log, &inner.times);
        inner.view.send_replace(view);
        let metrics = raft_node.raft.metrics().borrow_watched().clone();
        // After a panic, Raft's metrics never change again, so the node would look healthy. After
        // any other failure, they hold the reason.
        let panicked = || is_closed.then_some(Fatal::Panicked);
        if let Some(fatal) = metrics.running_state.err().or_else(panicked) {
            if let Some(error) = exit_error(&fatal) {
                inner.stop(error);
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

/// Returns the error if Raft has failed, or none if it was shut down. A panic means that the state
/// is inconsistent.
pub(super) fn exit_error(fatal: &Fatal<Types>) -> Option<ExitError> {
    match fatal {
        Fatal::Stopped => None,
        Fatal::Panicked => {
            let what = "Raft found inconsistent data and stopped; see the log above";
            Some(ExitError::new(Exit::Damaged, what))
        }
        Fatal::StorageError(error) => Some(storage_error(format!("Raft stopped: {error}"))),
    }
}

/// Returns the error for a store that has failed. Only its text is left, which shows whether it is an I/O
/// error. All others are damaged files or entries.
pub(super) fn storage_error(what: String) -> ExitError {
    let is_io = what.contains("os error") || what.contains("IO error");
    ExitError::new(if is_io { Exit::Io } else { Exit::Damaged }, what)
}
