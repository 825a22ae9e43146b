//! This node's part in its cluster: Raft, hellos, forwarded requests, and who should lead.

pub mod bootstrap;
pub mod capabilities;
mod context;
mod forwarding;
mod gossip;
mod hello_channel;
mod join;
mod latency;
mod leader_watch;
mod leadership;
mod log_format;
mod member;
mod membership;
mod outstanding;
mod peer_server;
mod peer_watch;
mod progress;
mod raft_config;
mod rivals;
mod shares;
mod start;
mod state_check;
mod ticker;
pub mod view;
mod view_loop;

#[cfg(test)]
#[expect(
    clippy::arithmetic_side_effects,
    reason = "a deadline of a test is near"
)]
pub(crate) mod tests;

use std::sync::{Arc, Weak};
use std::time::Duration;
use std::{fmt, future};

use raft_store::audit::AuditSink;
use raft_store::data_dir::DataDir;
use raft_store::replica::{Clock, Replica};
use rules::names::Address;
use rules::state::{KeyRole, State};
use tezos::PublicKeyHash;
use tokio::sync::watch;
use tokio::time::{Instant, timeout_at};

pub use self::bootstrap::{BootstrapError, MemberSpec};
pub use self::capabilities::Capabilities;
use self::context::Context;
use self::forwarding::ForwardHandler;
pub use self::forwarding::{Forwarded, KeyHolder, ProposeError};
pub(crate) use self::forwarding::{KeyReceiver, after};
use self::gossip::Gossip;
use self::leader_watch::LeaderMonitor;
use self::leadership::Leadership;
pub use self::leadership::TransferError;
pub use self::log_format::FormatUnavailable;
pub use self::outstanding::{OutstandingGrants, OutstandingReason};
use self::rivals::Rivals;
pub use self::rivals::card_at;
pub(crate) use self::rivals::proven;
pub use self::shares::NodeShares;
pub use self::start::Bootstrapped;
pub use self::state_check::StateCheck;
pub use self::ticker::Ticker;
pub use self::view::View;
use crate::config::{Snapshots, Times};
use crate::exit::ExitError;
use crate::hello::Extensions;
pub use crate::hello::card::{Card, Claim, LastSigned};
use crate::keys::KeystoreTiming;
use crate::peers::peer_table::Liveness;
use crate::peers::pins::PinSet;
use crate::peers::transport::Transport;

/// What a node needs to take part in a cluster.
pub struct Setup {
    /// Its open data directory.
    pub data_dir: DataDir,
    /// Its peer port, and its connections to peers.
    pub transport: Arc<dyn Transport>,
    /// The times in the configuration.
    pub times: Times,
    /// When a snapshot is made.
    pub snapshots: Snapshots,
    /// The time of day, which limits how far a level may be ahead.
    pub clock: Clock,
    /// Receives audit events.
    pub audit: Option<Arc<dyn AuditSink>>,
    /// `host:port` of its peer port, for other nodes.
    pub address: Address,
}

/// This node's part in its cluster. Cheap to clone.
#[derive(Clone)]
pub struct Cluster(Arc<Inner>);

/// The components of a node. `start.rs` wires them together, and `peer_server.rs` routes peer requests to them.
struct Inner {
    context: Arc<Context>,
    gossip: Arc<Gossip>,
    leader_monitor: Arc<LeaderMonitor>,
    leadership: Arc<Leadership>,
    rivals: Arc<Rivals>,
    forward_handler: ForwardHandler,
    pins: PinSet,
    snapshots: Snapshots,
    audit: Option<Arc<dyn AuditSink>>,
    bootstrapping: tokio::sync::Mutex<()>,
}

impl Cluster {
    /// Returns what this node knows of the cluster, as it changes.
    pub fn view(&self) -> watch::Receiver<View> {
        self.0.context.view.subscribe()
    }

    /// Returns the source of timers for this node's periodic loops.
    pub fn ticker(&self) -> Ticker {
        self.0.context.ticker
    }

    /// Returns the replicated state, once this node is in a cluster.
    pub fn replica(&self) -> Option<&Replica> {
        self.0
            .context
            .raft_node
            .get()
            .map(|raft_node| &raft_node.replica)
    }

    /// Returns the state after all entries of the log, and the index of the last one.
    pub(crate) fn state_with_whole_log(&self) -> Option<(State, u64)> {
        let raft_node = self.0.context.raft_node.get()?;
        raft_node.reader.with_whole_log(&raft_node.log).ok()
    }

    /// Returns a time that is meant for a local network, plus some round trips to the farthest member.
    pub(crate) fn plus_round_trips(&self, time: Duration, trips: u32) -> Duration {
        self.0.context.view.borrow().plus_round_trips(time, trips)
    }

    /// Returns the time limit of a request. It gets two round trips to miss a leader, two to elect the next one, and two
    /// to forward and commit.
    pub(crate) fn deadline(&self) -> Duration {
        let deadline = self.0.context.times.deadline;
        let view = self.0.context.view.borrow();
        // If every quorum is slow, a retry only adds another commit. The load balancer's timeout leaves this much room.
        let fsyncs = view
            .quorum_fsync
            .saturating_mul(2)
            .min(deadline.div_f32(5.0));
        view.plus_round_trips(deadline.saturating_add(fsyncs), 6)
    }

    /// Returns the clock of this node, as the time since 1970.
    pub fn now(&self) -> Duration {
        (self.0.context.clock)()
    }

    /// Returns the data directory.
    pub fn data_dir(&self) -> &DataDir {
        &self.0.context.data_dir
    }

    /// Waits until this node knows a leader, or until `deadline`.
    pub async fn wait_for_leader(&self, deadline: Instant) -> Option<u64> {
        let mut view = self.view();
        let found = timeout_at(deadline, view.wait_for(|view| view.leader.is_some())).await;
        found.ok()?.ok()?.leader
    }

    /// Sets what this node can do now. Its peers get that with the next hello. If this node leads,
    /// it may transfer leadership because of it.
    pub fn set_capabilities(&self, capabilities: Capabilities) {
        self.0.context.capabilities.send_if_modified(|now| {
            let changed = *now != capabilities;
            *now = capabilities;
            changed
        });
    }

    /// Returns what this node can do now.
    pub fn capabilities(&self) -> Capabilities {
        self.0.context.capabilities.borrow().clone()
    }

    /// Returns whether every other voter last reported a deterministic keystore for `key`, or none.
    pub(crate) fn peers_are_deterministic(&self, key: &PublicKeyHash) -> bool {
        let view = self.0.context.view.borrow();
        view.voters
            .iter()
            .filter(|id| Some(**id) != view.me)
            .all(|id| {
                let Some(peer) = view.peers.get(id) else {
                    return false;
                };
                let cannot_sign = peer
                    .hello
                    .as_ref()
                    .is_some_and(|hello| hello.can_sign.get(key) == Some(&false));
                let lacks_key = cannot_sign && !peer.extensions.device_keys.contains_key(key);
                lacks_key || peer.extensions.deterministic_keys.contains(key)
            })
    }

    /// Returns the part of this node that has its keys, while it signs.
    pub fn key_holder(&self) -> Option<Arc<dyn KeyHolder>> {
        self.0.forward_handler.key_holder.lock().clone()
    }

    /// Sets the part of this node that has its keys.
    pub fn set_key_holder(&self, key_holder: Arc<dyn KeyHolder>) {
        self.0.forward_handler.key_holder.lock().replace(key_holder);
    }

    /// Sets the part of this node that stores the keys which other nodes send.
    pub(crate) fn set_key_receiver(&self, receiver: Weak<dyn KeyReceiver>) {
        self.0.forward_handler.key_receiver.set(receiver).ok();
    }

    /// Lets the followers apply a committed entry immediately, because they will be asked about it.
    pub(crate) fn announce(&self, index: u64) {
        let urgent = &self.0.context.clients.urgent;
        urgent.send_modify(|last| *last = index.max(*last));
    }

    /// Updates the extensions that all later hellos carry.
    pub(crate) fn publish(&self, update: impl FnOnce(&mut Extensions)) {
        self.0.gossip.publish(update);
    }

    /// Waits until this node must stop, and returns why. It signs nothing from then on.
    pub async fn must_stop(&self) -> ExitError {
        let mut error = self.0.context.exit_error.subscribe();
        let set = error.wait_for(Option::is_some).await;
        match set.ok().and_then(|error| error.clone()) {
            Some(error) => error,
            None => future::pending().await, // the cluster was ended on purpose
        }
    }

    /// Waits until this node no longer votes, because it leaves the cluster. Call
    /// [`leave`](Self::leave) once its requests are finished.
    pub async fn left(&self) {
        let left = |view: &View| view.has_left();
        if self.view().wait_for(left).await.is_err() {
            future::pending::<()>().await; // the cluster was ended on purpose
        }
    }

    /// Stores that this node was removed, so that it never starts again. Returns why it stops.
    pub fn leave(&self) -> ExitError {
        self.0.context.leave()
    }

    /// Ends this node's part in the cluster. Another process can use the data directory once all
    /// clones are gone.
    pub async fn end(&self) {
        let mut tasks = {
            let mut tasks = self.0.context.tasks.lock();
            std::mem::take(&mut *tasks)
        };
        tasks.shutdown().await;
        if let Some(raft_node) = self.0.context.raft_node.get()
            && let Err(error) = raft_node.raft.shutdown().await
        {
            tracing::warn!(%error, "Raft did not shut down properly");
        }
        self.0.forward_handler.key_holder.lock().take();
        self.0.rivals.store_last_signed();
        self.0.context.data_dir.close();
    }

    /// Records a consensus request for `key` that entered the cluster at `entry_node`.
    pub(crate) fn record_request(&self, key: PublicKeyHash, role: KeyRole, entry_node: u64) {
        self.0.leadership.record_request(key, role, entry_node);
    }

    pub(crate) fn set_keystore_timing(&self, timing: KeystoreTiming) {
        *self.0.context.keystore_timing.lock() = timing;
    }

    /// Transfers leadership to the best successor, and waits until another node leads. This
    /// may be a third one, if the successor does not take over in time.
    pub async fn transfer(&self, deadline: Instant) -> Result<u64, TransferError> {
        self.0.leadership.transfer(deadline).await
    }

    /// Returns whether this node, with these capabilities, leaves the keys that its device has failed to another node.
    pub(crate) fn leaves_failed_keys(&self, own: &Capabilities) -> bool {
        let view = self.0.context.view.borrow();
        let mut peers = view.live_voters(Liveness::Fresh, &self.0.context.times);
        peers.retain(|id, _| view.keeps_up(*id));
        capabilities::leaves_failed_keys(own, &peers)
    }

    /// Returns whether this node, if it leads and cannot sign with `key`, will transfer leadership
    /// to a peer that can.
    pub(crate) fn would_transfer(&self, key: &PublicKeyHash) -> bool {
        self.0.leadership.would_transfer_for(key)
    }
}

/// Returns the next 32 records, round-robin, so that hellos stay small and peers eventually receive every record.
/// Records that fit in one batch keep their place, so a compressed hello carries only those that have changed.
pub(crate) fn rotating_batch<I: ExactSizeIterator + Clone>(
    records: I,
    round: usize,
) -> impl Iterator<Item = I::Item> {
    let count = records.len().min(32);
    let first = round.wrapping_mul(count).checked_rem(records.len());
    records.cycle().skip(first.unwrap_or(0)).take(count)
}

impl fmt::Debug for Cluster {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(out, "Cluster({})", self.0.context.data_dir.fingerprint())
    }
}

impl fmt::Debug for Setup {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        out.debug_struct("Setup").finish_non_exhaustive()
    }
}
