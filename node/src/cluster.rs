//! Runs this node as a member of a Raft cluster.
//!
//! The rest of the node uses the [`Cluster`] handle to find the leader, forward requests and commit
//! operator commands. Behind the handle, background tasks exchange peer status messages ("hellos"),
//! hold elections, transfer leadership, change the membership and detect competing clusters.
//! `start.rs` launches all of them, so it's a good place to start reading.

pub mod capabilities;
mod context;
mod deadline;
mod failover;
mod forwarding;
mod gossip;
mod heartbeat;
mod keys;
mod leadership;
pub mod membership;
mod peer_server;
mod raft;
mod rivals;
mod start;
mod state;
mod ticker;
pub mod view;
mod view_loop;

#[cfg(test)]
#[expect(
    clippy::arithmetic_side_effects,
    reason = "test deadlines are far too short to overflow"
)]
pub(crate) mod tests;

use std::mem;
use std::sync::{Arc, Weak};
use std::time::Duration;
use std::{fmt, future};

use raft_store::audit::AuditSink;
use raft_store::data_dir::DataDir;
use raft_store::replica::Replica;
use rules::NodeId;
use rules::health::ChainAccess;
use rules::state::{KeyRole, State};
use status::NodeDiagnostics;
use tezos::PublicKeyHash;
use tokio::sync::watch;
use tokio::time::{Instant, timeout_at};

pub use self::capabilities::Capabilities;
use self::context::Context;
pub(crate) use self::deadline::after;
use self::failover::leader_watch::LeaderMonitor;
use self::forwarding::ForwardHandler;
use self::gossip::Gossip;
pub(crate) use self::keys::key_holder::KeyReceiver;
pub use self::keys::key_holder::{ForwardContext, KeyHolder, NodeShares};
use self::leadership::Leadership;
pub use self::leadership::TransferError;
pub use self::membership::bootstrap::{BootstrapError, MemberSpec};
use self::rivals::Rivals;
pub use self::rivals::fetch_announcement;
pub(crate) use self::rivals::verify_other_signer;
pub use self::start::{Bootstrapped, Setup};
pub use self::state::divergence::StateCheck;
pub use self::state::outstanding::{OutstandingGrants, OutstandingReason};
pub use self::ticker::Ticker;
pub use self::view::View;
use crate::config::Snapshots;
use crate::exit::ExitError;
use crate::hello::Extensions;
use crate::keys::KeystoreTiming;
use crate::peers::peer_table::Liveness;
use crate::peers::pins::PinSet;
use crate::tasks::Tasks;

/// A handle to this node's cluster components. Cheap to clone.
#[derive(Clone)]
pub struct Cluster(Arc<Inner>);

/// The components of a node. `start.rs` wires them together, and `peer_server.rs` routes peer
/// requests to them.
struct Inner {
    context: Arc<Context>,
    gossip: Arc<Gossip>,
    leader_monitor: Arc<LeaderMonitor>,
    leadership: Arc<Leadership>,
    rivals: Arc<Rivals>,
    forward_handler: ForwardHandler,
    /// The node keys that the peer port accepts.
    pins: PinSet,
    snapshots: Snapshots,
    audit: Option<Arc<dyn AuditSink>>,
    /// Held while binding this node to a cluster, so that Raft is started only once.
    binding_lock: tokio::sync::Mutex<()>,
}

impl Cluster {
    /// Subscribes to this node's view of the cluster.
    pub fn view(&self) -> watch::Receiver<View> {
        self.0.context.view.subscribe()
    }

    /// Returns the source of timers for this node's periodic loops.
    pub fn ticker(&self) -> Ticker {
        self.0.context.ticker
    }

    /// Returns the replicated state, once this node is in a cluster.
    pub fn replica(&self) -> Option<&Replica> {
        let raft_node = self.0.context.raft_node.get()?;
        Some(&raft_node.replica)
    }

    /// Returns the state that would result from applying the entire log, including uncommitted
    /// entries, and the index of the last entry.
    pub(crate) fn state_including_uncommitted(&self) -> Option<(State, u64)> {
        let raft_node = self.0.context.raft_node.get()?;
        raft_node
            .reader
            .state_including_uncommitted(&raft_node.log)
            .ok()
    }

    /// Extends a timeout by `trips` round trips to the member with the highest latency.
    pub(crate) fn plus_round_trips(&self, time: Duration, trips: u32) -> Duration {
        self.0.context.view.borrow().plus_round_trips(time, trips)
    }

    /// Returns the timeout for a signing request.
    ///
    /// It allows six round trips: two to detect a failed leader, two to elect the next one, and two
    /// to forward the request and commit it.
    pub(crate) fn request_timeout(&self) -> Duration {
        let deadline = self.0.context.times.deadline;
        let view = self.0.context.view.borrow();

        // If every quorum has a slow disk, timing out only makes the baker's retry add another
        // commit. Wait longer instead, but stay within the load balancer's timeout.
        // A request needs up to two commits: one for the watermark and one for the signature.
        let fsyncs = view
            .quorum_fsync
            .saturating_mul(2)
            .min(deadline.div_f32(5.0));
        view.plus_round_trips(deadline.saturating_add(fsyncs), 6)
    }

    /// Returns this node's wall-clock time since the Unix epoch.
    pub fn now(&self) -> Duration {
        (self.0.context.clock)()
    }

    pub fn data_dir(&self) -> &DataDir {
        &self.0.context.data_dir
    }

    /// Waits until this node knows a leader, or until `deadline`.
    pub async fn wait_for_leader(&self, deadline: Instant) -> Option<NodeId> {
        let mut view = self.view();
        match timeout_at(deadline, view.wait_for(|view| view.leader.is_some())).await {
            Ok(Ok(view)) => view.leader,
            Ok(Err(_)) | Err(_) => None,
        }
    }

    /// Records whether this node has found damage to its data directory.
    pub(crate) fn set_damaged(&self, is_damaged: bool) {
        self.0
            .context
            .capabilities
            .send_modify(|current| current.is_damaged = is_damaged);
    }

    /// Records whether this node could do the look-back as the leader.
    pub fn set_chain_access(&self, access: ChainAccess) {
        self.0
            .context
            .capabilities
            .send_if_modified(|current| mem::replace(&mut current.chain_access, access) != access);
    }

    /// Updates the capabilities that this node reports to its peers. On the leader, a change can
    /// trigger a leadership transfer. `is_damaged` and `chain_access` are ignored, because they have
    /// their own setters.
    pub fn set_capabilities(&self, mut capabilities: Capabilities) {
        self.0.context.capabilities.send_if_modified(|current| {
            capabilities.is_damaged = current.is_damaged;
            capabilities.chain_access = current.chain_access;
            let changed = *current != capabilities;
            *current = capabilities;
            changed
        });
    }

    pub fn capabilities(&self) -> Capabilities {
        self.0.context.capabilities.borrow().clone()
    }

    /// Returns whether every other voter last reported that it either has `key` in a deterministic
    /// keystore or can't sign with it. The reports can be stale, which is safe because they only
    /// choose the signature mode that this node proposes.
    pub(crate) fn peers_are_deterministic(&self, key: &PublicKeyHash) -> bool {
        let view = self.0.context.view.borrow();
        view.voters
            .iter()
            .filter(|id| Some(**id) != view.own_id)
            .all(|id| {
                let Some(peer) = view.peers.get(id) else {
                    return false;
                };

                let cannot_sign = peer
                    .hello
                    .as_ref()
                    .is_some_and(|hello| hello.can_sign.get(key) == Some(&false));
                // A device that has failed still holds the key, and may sign with it again.
                let lacks_key = cannot_sign && !peer.extensions.device_keys.contains_key(key);
                lacks_key || peer.extensions.deterministic_keys.contains(key)
            })
    }

    /// Returns the key holder, or `None` while the node is starting or after it has shut down.
    pub fn key_holder(&self) -> Option<Arc<dyn KeyHolder>> {
        self.0.forward_handler.key_holder.lock().clone()
    }

    /// Registers the handler for signing requests that peers forward to this node.
    pub fn set_key_holder(&self, key_holder: Arc<dyn KeyHolder>) {
        self.0.forward_handler.key_holder.lock().replace(key_holder);
    }

    /// Unregisters the key holder. It owns a clone of this handle, so neither is freed until then.
    pub fn clear_key_holder(&self) {
        self.0.forward_handler.key_holder.lock().take();
    }

    /// Registers the handler for secret keys that peers send to this node.
    pub(crate) fn set_key_receiver(&self, receiver: Weak<dyn KeyReceiver>) {
        self.0.forward_handler.key_receiver.set(receiver).ok();
    }

    /// Registers the handler that tells peers why keys were disabled.
    pub(crate) fn set_stop_record_source(&self, source: forwarding::StopRecordSource) {
        self.0.forward_handler.stop_record_source.set(source).ok();
    }

    /// Tells the followers that entry `index` is committed without waiting for the next heartbeat,
    /// because they are about to receive a request that depends on it.
    pub(crate) fn broadcast_commit(&self, index: u64) {
        let urgent = &self.0.context.clients.urgent_commit_index;
        urgent.send_modify(|last| *last = index.max(*last));
    }

    /// Updates the extensions that all later hellos carry.
    pub(crate) fn update_hello_extensions(&self, update: impl FnOnce(&mut Extensions)) {
        self.0.gossip.update_extensions(update);
    }

    /// Returns the diagnostics that this node's hellos carry.
    pub(crate) fn own_diagnostics(&self) -> Option<NodeDiagnostics> {
        self.0.gossip.diagnostics()
    }

    /// Returns a new group for tasks that the node can't work without. A panic in one of them is a
    /// fatal error.
    pub fn vital_tasks(&self) -> Tasks {
        self.0.context.tasks.new_group()
    }

    /// Waits for a fatal error. The node signs nothing afterward.
    pub async fn wait_for_fatal_error(&self) -> ExitError {
        let mut exit_error = self.0.context.exit_error.subscribe();
        let error = match exit_error.wait_for(Option::is_some).await {
            Ok(error) => error.clone(),
            Err(_closed) => None,
        };

        match error {
            Some(error) => error,
            // A deliberate shutdown isn't an error.
            None => future::pending().await,
        }
    }

    /// Waits until this node is being removed and no longer votes. The caller should finish its
    /// pending requests and then call [`leave`](Self::leave).
    pub async fn wait_until_removed(&self) {
        if self.view().wait_for(View::has_left).await.is_err() {
            // A deliberate shutdown isn't a removal.
            future::pending::<()>().await;
        }
    }

    /// Marks the data directory as removed, so that this node never starts again, and returns the
    /// error to exit with.
    pub fn leave(&self) -> ExitError {
        self.0.context.leave()
    }

    /// Shuts down the background tasks and Raft. The data directory is unlocked once every clone of
    /// this handle has been dropped.
    pub async fn shutdown(&self) {
        self.0.context.tasks.shutdown().await;

        if let Some(raft_node) = self.0.context.raft_node.get()
            && let Err(error) = raft_node.raft.try_shutdown().await
        {
            tracing::warn!(%error, "Raft did not shut down cleanly");
        }

        self.clear_key_holder();
        self.0.rivals.save_history();
        self.0.context.data_dir.close();
    }

    /// Records a consensus request for `key` that entered the cluster at `entry_node`.
    pub(crate) fn record_request(&self, key: PublicKeyHash, role: KeyRole, entry_node: NodeId) {
        self.0.leadership.record_request(key, role, entry_node);
    }

    pub(crate) fn set_keystore_timing(&self, timing: KeystoreTiming) {
        *self.0.context.keystore_timing.lock() = timing;
    }

    /// Transfers leadership to the best successor and returns the new leader, which can be a
    /// different node if the successor doesn't take over in time.
    pub async fn transfer_leadership(&self, deadline: Instant) -> Result<NodeId, TransferError> {
        self.0.leadership.transfer(deadline).await
    }

    /// Returns whether this node should stop advertising the keys that its device failed to sign
    /// with, so that a peer's device is tried next.
    pub(crate) fn should_withdraw_failed_keys(&self, own: &Capabilities) -> bool {
        let view = self.0.context.view.borrow();
        let mut peers = view.live_voters(Liveness::Fresh, &self.0.context.times);
        peers.retain(|id, _| view.keeps_up(*id));
        capabilities::should_withdraw_failed_keys(own, &peers)
    }

    /// Returns whether this node, if it leads and cannot sign with `key`, will transfer leadership
    /// to a peer that can.
    pub(crate) fn would_transfer(&self, key: &PublicKeyHash) -> bool {
        self.0.leadership.would_transfer_for(key)
    }
}

impl fmt::Debug for Cluster {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(out, "Cluster({})", self.0.context.data_dir.fingerprint())
    }
}
