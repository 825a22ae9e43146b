//! The state that all cluster components share. Anything that belongs to a single component lives
//! in that component instead.

use std::sync::{Arc, OnceLock};

use parking_lot::Mutex;
use raft_store::data_dir::DataDir;
use raft_store::identity::ClusterState;
use raft_store::replica::Clock;
use rules::names::Address;
use tokio::sync::watch;

use super::raft::node::RaftNode;
use super::{Capabilities, Ticker, View};
use crate::config::Times;
use crate::exit::{Cause, Exit, ExitError};
use crate::keys::KeystoreTiming;
use crate::peers::link::Clients;
use crate::peers::peer_table::PeerTable;
use crate::peers::transport::CallError;
use crate::tasks::Tasks;

/// This node's configuration, its view of the cluster, and the means to stop it.
pub(super) struct Context {
    pub(super) data_dir: DataDir,
    pub(super) times: Times,
    pub(super) ticker: Ticker,
    pub(super) clock: Clock,
    /// Where peers can reach this node.
    pub(super) address: Address,
    pub(super) peers: PeerTable,
    pub(super) clients: Clients,
    /// Set once this node is in a cluster.
    pub(super) raft_node: OnceLock<Arc<RaftNode>>,
    /// Kept up to date by `view_loop`.
    pub(super) view: watch::Sender<View>,
    pub(super) capabilities: watch::Sender<Capabilities>,
    pub(super) keystore_timing: Mutex<KeystoreTiming>,
    /// The first fatal error, which makes the process exit.
    pub(super) exit_error: watch::Sender<Option<ExitError>>,
    /// The background tasks, which are aborted at shutdown.
    pub(super) tasks: Tasks,
}

impl Context {
    /// Returns this node's capabilities for comparison with its peers, including which voters can
    /// reach it.
    pub(super) fn own_capabilities(&self) -> Capabilities {
        let view = self.view.borrow();
        let reachable_from = view.own_id.map(|own_id| view.voters_reaching(own_id));
        Capabilities {
            reachable_from: reachable_from.unwrap_or_default(),
            ..self.capabilities.borrow().clone()
        }
    }

    /// Marks this node as removed, and returns the error to exit with.
    pub(super) fn leave(&self) -> ExitError {
        self.retire(ClusterState::Removed);
        ExitError::new(
            Exit::Identity,
            "this node was removed from its cluster; leave it stopped, and run `quorate erase` to \
             delete its keys",
        )
        .with_cause(Cause::Removed)
    }

    /// Records in the data directory that this node must never start again.
    pub(super) fn retire(&self, state: ClusterState) {
        if let Err(error) = self.data_dir.retire(state) {
            tracing::warn!(
                %error,
                "cannot mark the data directory as retired; do not start this node again"
            );
        }
    }

    /// Stops this node with a fatal error, unless an earlier error has already stopped it.
    pub(super) fn stop(&self, error: ExitError) {
        stop(&self.exit_error, error);
    }

    /// Returns the Raft node, or an error if this node hasn't joined a cluster yet.
    pub(super) fn joined(&self) -> Result<&RaftNode, CallError> {
        match self.raft_node.get() {
            Some(raft_node) => Ok(raft_node),
            None => Err(CallError::not_handled(
                "this node does not belong to a cluster yet; run `quorate cluster bootstrap`",
            )),
        }
    }
}

/// Returns a group in which a panic stops the node as a Raft crash does, so that it's restarted.
pub(super) fn vital_tasks(exit_error: watch::Sender<Option<ExitError>>) -> Tasks {
    Tasks::new(move |name| {
        let message = format!(
            "the {name} task crashed; restart this node, and report the error logged above"
        );
        stop(&exit_error, ExitError::failed(message));
    })
}

fn stop(exit_error: &watch::Sender<Option<ExitError>>, error: ExitError) {
    exit_error.send_if_modified(|current| {
        if current.is_some() {
            return false;
        }

        tracing::error!(exit_code = error.exit.code(), "shutting down: {error}");
        *current = Some(error);
        true
    });
}
