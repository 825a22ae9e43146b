//! What all components of a cluster node share. State that belongs to one component lives in that component.

use std::sync::{Arc, OnceLock};

use parking_lot::Mutex;
use raft_store::data_dir::DataDir;
use raft_store::identity::ClusterState;
use raft_store::replica::Clock;
use raft_store::runtime::within;
use rules::names::Address;
use tokio::sync::watch;
use tokio::task::JoinSet;

use super::member::RaftNode;
use super::{Capabilities, Ticker, View};
use crate::config::Times;
use crate::exit::{Exit, ExitError};
use crate::keys::KeystoreTiming;
use crate::peers::link::Clients;
use crate::peers::peer_table::PeerTable;
use crate::peers::transport::CallError;

/// This node's configuration, its picture of the cluster, and the means to stop it.
pub(super) struct Context {
    pub(super) data_dir: DataDir,
    pub(super) times: Times,
    pub(super) ticker: Ticker,
    pub(super) clock: Clock,
    pub(super) address: Address,
    pub(super) peers: PeerTable,
    pub(super) clients: Clients,
    /// Set once this node is in a cluster.
    pub(super) raft_node: OnceLock<Arc<RaftNode>>,
    /// Kept up to date by `view_loop`.
    pub(super) view: watch::Sender<View>,
    pub(super) capabilities: watch::Sender<Capabilities>,
    pub(super) keystore_timing: Mutex<KeystoreTiming>,
    /// Why this node must stop.
    pub(super) exit_error: watch::Sender<Option<ExitError>>,
    pub(super) tasks: Mutex<JoinSet<()>>,
}

impl Context {
    /// Returns what this node can do, to compare it with its peers.
    pub(super) fn own_capabilities(&self) -> Capabilities {
        let view = self.view.borrow();
        let reached_by = view.me.map(|me| view.reached_by(me));
        Capabilities {
            reached_by: reached_by.unwrap_or_default(),
            ..self.capabilities.borrow().clone()
        }
    }

    pub(super) fn leave(&self) -> ExitError {
        self.retire(ClusterState::Removed);
        let what = "this node was removed from its cluster; leave it stopped, and run `quorate erase` to delete its keys";
        ExitError::new(Exit::Identity, what)
    }

    /// Stores that this node can never return.
    pub(super) fn retire(&self, state: ClusterState) {
        if let Err(error) = self.data_dir.retire(state) {
            tracing::warn!(%error, "cannot store that this node must not start again");
        }
    }

    /// Makes this node stop. The first error counts.
    pub(super) fn stop(&self, error: ExitError) {
        self.exit_error.send_if_modified(|now| {
            let first = now.is_none();
            if first {
                tracing::error!(exit_code = error.exit.code(), "this node stops: {error}");
                *now = Some(error);
            }
            first
        });
    }

    /// Runs a task until this node's part in the cluster ends.
    pub(super) fn spawn(&self, task: impl Future<Output = ()> + Send + 'static) {
        let mut tasks = self.tasks.lock();
        tasks.spawn(within(task));
    }

    /// Returns the Raft node, once this node is in a cluster.
    pub(super) fn joined(&self) -> Result<&RaftNode, CallError> {
        let text = "this node is in no cluster yet; run `quorate cluster bootstrap`";
        let raft_node = self.raft_node.get().map(Arc::as_ref);
        raft_node.ok_or_else(|| CallError::NotHandled(text.to_owned()))
    }
}
