//! Exchanges peer status messages ("hellos") with the other members.
//!
//! A hello is answered with a hello, so one exchange updates both nodes. Exchanges normally happen
//! twice a second, and on every heartbeat until the two nodes [trust](crate::peers::peer_table)
//! each other.
//!
//! Changes to this node's capabilities, trusted peers, connectivity or leadership are sent
//! immediately. The leader needs to know who can take over, and a node with a hung disk can learn
//! of a new leader in no other way.
//!
//! Raft messages are accepted only between nodes that trust each other.

pub(super) mod hello_channel;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use parking_lot::Mutex;
use raft_store::data_dir::REPLACE_ADVICE;
use raft_store::hello::Hello;
use raft_store::identity::ClusterState;
use raft_store::runtime::in_simulated_process;
use rules::NodeId;
use rules::command::FORMAT;
use rules::member::Member;
use rules::names::Version;
use status::NodeDiagnostics;
use status::StuckReason;
use tokio::task::{AbortHandle, JoinSet};
use tokio::time::{Instant, timeout};

use self::hello_channel::{HelloChannel, HelloReply};
use super::raft::node::RaftNode;
use super::{Capabilities, Cluster, Context, Rivals};
use crate::config::plus_round_trips;
use crate::exit::{Cause, Exit, ExitError};
use crate::hello::{Extensions, Latency};
use crate::peers::peer_table::{NumberedHello, ReceivedHello};
use crate::peers::transport::{CallError, Peer, RequestKind};
use crate::peers::trust::PeerTrust;
use crate::tasks::propagate_panic;

/// Creates this node's hellos and handles those of its peers.
pub(super) struct Gossip {
    context: Arc<Context>,
    rivals: Arc<Rivals>,
    channel: HelloChannel,
    /// The sequence number of the last hello that this node created.
    sequence: Mutex<u64>,
    /// The extensions that other modules have published.
    published: Mutex<Extensions>,
}

/// The most recent exchange that this node started with a peer.
struct Exchange {
    started: Instant,
    /// Whether something has changed since then that the peer should hear about immediately.
    is_outdated: bool,
    task: AbortHandle,
}

impl Exchange {
    fn is_next_due(&self, interval: Duration) -> bool {
        // Exchanges with one peer never overlap, or a slow one could overwrite a newer result.
        (self.is_outdated || self.started.elapsed() >= interval) && self.task.is_finished()
    }
}

/// Starts an exchange with each peer whenever one is due. Runs until it is aborted.
pub(super) async fn run(gossip: Arc<Gossip>, raft_node: Arc<RaftNode>) {
    let context = &gossip.context;
    let mut tick = context.ticker.interval(context.times.heartbeat);
    let mut tasks = JoinSet::new();
    let mut exchanges = BTreeMap::<NodeId, Exchange>::new();
    let mut capabilities = context.capabilities.subscribe();
    let mut view = context.view.subscribe();
    let mut previous_status = None;

    loop {
        // `changed()` can't fail here, because `context` owns both senders.
        let has_urgent_update = tokio::select! {
            _ = capabilities.changed() => true,
            () = gossip.rivals.urgent_update.notified() => true,
            _ = view.changed() => {
                // The view changes constantly, but only these parts are urgent.
                let view = view.borrow();
                let trusted_boots = context.peers.trusted_boots();
                let status = Some((trusted_boots, view.unreachable.clone(), view.is_leader));
                let has_changed = status != previous_status;
                previous_status = status;
                has_changed
            }
            Some(joined) = tasks.join_next() => {
                propagate_panic(joined);
                false
            }
            _ = tick.tick() => false,
        };
        if has_urgent_update {
            for exchange in exchanges.values_mut() {
                exchange.is_outdated = true;
            }
        }

        for (id, member) in raft_node.members() {
            let interval = gossip.interval_for(id);
            let is_due = exchanges
                .get(&id)
                .is_none_or(|last| last.is_next_due(interval));
            if id == raft_node.binding.me || !is_due {
                continue;
            }

            let gossip = Arc::clone(&gossip);
            let raft_node = Arc::clone(&raft_node);
            let exchange = Exchange {
                started: Instant::now(),
                is_outdated: false,
                task: tasks.spawn(in_simulated_process(async move {
                    gossip.exchange(&raft_node, id, &member).await
                })),
            };
            exchanges.insert(id, exchange);
        }

        gossip.stop_if_duplicate();
    }
}

impl Cluster {
    /// Sends every peer one more hello before this node exits with a fatal error. Signing and Raft
    /// stop first, because the node must take no further part in the cluster.
    pub(crate) async fn send_final_hellos(&self) {
        let gossip = &self.0.gossip;
        let Some(raft_node) = gossip.context.raft_node.get() else {
            return;
        };

        self.clear_key_holder();
        let mut peers = raft_node.members();
        peers.remove(&raft_node.binding.me);
        let sending = async {
            raft_node.raft.shutdown().await.ok();
            join_all(
                peers
                    .iter()
                    .map(|(id, member)| gossip.exchange(raft_node, *id, member)),
            )
            .await;
        };
        timeout(gossip.context.times.response_timeout(), sending)
            .await
            .ok();
    }
}

impl Gossip {
    pub(super) fn new(context: Arc<Context>, rivals: Arc<Rivals>) -> Self {
        let channel = HelloChannel::new(Arc::clone(&context));
        Self {
            context,
            rivals,
            channel,
            sequence: Mutex::default(),
            published: Mutex::default(),
        }
    }

    pub(super) fn update_extensions(&self, update: impl FnOnce(&mut Extensions)) {
        update(&mut self.published.lock());
    }

    pub(super) fn diagnostics(&self) -> Option<NodeDiagnostics> {
        self.published.lock().diagnostics.clone()
    }

    fn interval_for(&self, peer: NodeId) -> Duration {
        let peers = &self.context.peers;
        if peers.is_trusted(peer) && peers.trusts_this_node(peer) {
            self.context.times.hello_interval
        } else {
            self.context.times.heartbeat
        }
    }

    /// Creates a hello with this node's current status and the next sequence number.
    pub(super) fn next_hello(&self, raft_node: &RaftNode) -> NumberedHello {
        // Hold the lock until the hello is complete. If a higher sequence number could carry an
        // older log position, peers would take that for a rollback.
        let mut sequence = self.sequence.lock();
        *sequence = sequence.saturating_add(1);

        // Read the log, the applied state and the outstanding grants in the order in which an entry
        // passes through them. In particular, a grant that `outstanding` misses must come from an
        // entry after `applied`.
        let capabilities = self.context.capabilities.borrow().clone();
        let replica = &raft_node.replica;
        let durable = raft_node.log.durable();
        let (applied, state) = {
            let state = replica.state();
            (state.applied().map(|id| id.index), state.hash())
        };

        let extensions = self.current_extensions(raft_node.binding.me, &capabilities);

        let hello = Hello {
            cluster: raft_node.binding.cluster_id,
            fingerprint: self.context.data_dir.fingerprint(),
            boot: self.context.data_dir.boot(),
            committed: durable.committed,
            durable: durable.last,
            applied,
            state: Some(state),
            outstanding: replica.lowest_outstanding_index(),
            vote: durable.vote,
            formats: (1..=FORMAT).collect(),
            can_sign: capabilities.can_sign,
            power: capabilities.power,
            disk: capabilities.disk,
            draining: capabilities.draining,
            unreachable: self.context.peers.unreachable(),
            address: self.context.address.clone(),
            peer_addresses: self.context.peers.addresses(),
            version: Version::current(),
            clock: (self.context.clock)(),
            raw_extensions: extensions.encode(),
        };
        NumberedHello {
            sequence: *sequence,
            hello,
        }
    }

    fn current_extensions(&self, own_id: NodeId, capabilities: &Capabilities) -> Extensions {
        let mut extensions = self.published.lock().clone();
        extensions.trusted_boots = self.context.peers.trusted_boots();
        extensions.shares = capabilities.shares.clone();
        extensions.device_keys = capabilities.device_keys.clone();
        extensions.trial_keys = capabilities.trial_keys.clone();
        extensions.deterministic_keys = capabilities.deterministic_keys.clone();

        let last_signature = self.context.keystore_timing.lock().last_signature;
        extensions.latency = Some(Latency {
            keystore: last_signature.map(|sample| sample.duration),
            ..self.context.view.borrow().own_latency()
        });
        extensions.is_voting_only = capabilities.is_voting_only;
        extensions.chain_access = capabilities.chain_access;
        extensions.stuck =
            self.context.view.borrow().stuck.get(&own_id) == Some(&StuckReason::Disk);
        self.rivals.add_to_hello(&mut extensions);
        extensions
    }

    /// Handles a peer's hello, and returns the body of the response.
    pub(super) async fn serve(
        &self,
        raft_node: &RaftNode,
        peer: Peer,
        kind: RequestKind,
        body: Vec<u8>,
    ) -> Result<Vec<u8>, CallError> {
        self.channel
            .serve(peer.id, kind, body, |hello| {
                self.reply_to(raft_node, peer, hello.decode())
            })
            .await
    }

    async fn reply_to(
        &self,
        raft_node: &RaftNode,
        peer: Peer,
        received: ReceivedHello,
    ) -> HelloReply {
        let trust = self.receive_hello(raft_node, peer, &received);

        // The peer rejects Raft messages until it knows that we trust it, so it may have missed our
        // first heartbeat as the leader.
        if trust == PeerTrust::Trusted
            && let Some(leader) = raft_node.leader_position()
            && received.hello.vote != Some(leader.vote)
        {
            raft_node.resume_replication(peer.id).await;
        }

        HelloReply {
            trust,
            hello: self.next_hello(raft_node),
        }
    }

    /// Records a peer's hello, and returns whether this node trusts the sender.
    fn receive_hello(&self, raft_node: &RaftNode, peer: Peer, hello: &ReceivedHello) -> PeerTrust {
        if raft_node.is_removed(peer.id) {
            return PeerTrust::Removed;
        }

        let cluster = raft_node.binding.cluster_id;
        let leader = raft_node.leader_position();
        let trust = self
            .context
            .peers
            .receive_hello(peer, cluster, hello, leader);

        if trust == PeerTrust::Trusted
            && let Some(batch) = &hello.extensions.signing_history
        {
            self.rivals.merge_history(batch.clone());
        }
        trust
    }

    /// Stops this node if a peer reports that it was rolled back or removed.
    fn handle_distrust(&self, peer: NodeId, trust: &PeerTrust) {
        match trust {
            PeerTrust::RolledBack(reason) => {
                // Persist the verdict, because that peer may be down the next time we start.
                self.context.retire(ClusterState::Outdated);
                let message = format!(
                    "node {peer} reports that this node's data directory {} was rolled back: \
                     {reason}; leave this node stopped, or {REPLACE_ADVICE}",
                    self.context.data_dir.path().display()
                );
                self.context
                    .stop(ExitError::new(Exit::Damaged, message).with_cause(Cause::Distrusted));
            }
            PeerTrust::Removed => self.context.stop(self.context.leave()),
            // `Duplicate` can be temporary, so `stop_if_duplicate` acts only if it persists.
            PeerTrust::Trusted | PeerTrust::Duplicate(_) | PeerTrust::Foreign(_) => {}
        }
    }

    /// Tries each known address of a peer until one answers, and records the outcome.
    async fn exchange(&self, raft_node: &RaftNode, id: NodeId, member: &Member) {
        let peers = &self.context.peers;
        // A peer that has moved may be the only one that can tell us that we were removed.
        let announced = self.rivals.address_to_confirm_removal(member.fingerprint);
        let mut addresses = peers.possible_addresses(id, member);
        if let Some(address) = announced
            && !addresses.contains(&address)
        {
            addresses.push(address);
        }

        let mut first_error = None;
        for address in addresses {
            let started = Instant::now();
            let member = Member {
                address,
                fingerprint: member.fingerprint,
            };
            match self.send_hello(raft_node, id, &member).await {
                Ok(trust) => {
                    self.handle_distrust(id, &trust);
                    let round_trip = started.elapsed();
                    let is_newly_trusted =
                        peers.record_exchange(id, member.address, trust, round_trip);
                    // Raft messages were rejected until now, so replication may have backed off.
                    if is_newly_trusted {
                        raft_node.resume_replication(id).await;
                    }
                    return;
                }
                Err(error) => {
                    tracing::debug!(
                        peer = id.0,
                        address = %member.address,
                        "cannot exchange status messages: {error}"
                    );
                    first_error.get_or_insert(error);
                }
            }
        }

        if let Some(error) = first_error {
            peers.record_call_error(id, error);
        }
    }

    /// Exchanges hellos with a peer, and returns whether the peer trusts this node.
    async fn send_hello(
        &self,
        raft_node: &RaftNode,
        id: NodeId,
        member: &Member,
    ) -> Result<PeerTrust, CallError> {
        let times = &self.context.times;
        let request = self.next_hello(raft_node);
        let (previous_hello, timeout) = self.context.peers.read(id, |peer| {
            // On a new connection, a hello takes three round trips. The fourth is a margin.
            let mut timeout = plus_round_trips(times.peer_timeout(), 4, peer.rtt());
            if peer.call_error.is_some() {
                // The last call may have failed because the latency is higher than we measured.
                timeout = timeout.max(times.response_timeout());
            }
            (peer.last_hello(), timeout)
        });

        let HelloReply {
            trust,
            hello: reply,
        } = self.channel.call(id, member, request, timeout).await?;

        // The peer created this reply after `previous_hello` had arrived here. If its sequence
        // number isn't higher, the process must have been restored from a memory snapshot.
        if let Some((boot, sequence)) = previous_hello
            && reply.hello.boot == boot
            && reply.sequence <= sequence
        {
            let evidence = "its reply is older than a status message that it had already sent";
            self.context.peers.record_restore(id, boot, evidence);
        }

        let peer = Peer {
            id,
            key: member.fingerprint,
        };
        // Our own verdict isn't needed here. The peer gets one in our reply to its next hello.
        self.receive_hello(raft_node, peer, &reply.decode());
        Ok(trust)
    }

    /// Stops this node if a peer keeps hearing from an earlier process with the same node key.
    fn stop_if_duplicate(&self) {
        // A quick restart also looks like a duplicate, but only until the old process times out.
        let timeout = self.context.times.peer_timeout().saturating_mul(4);
        for (id, peer) in self.context.peers.all() {
            if let Some(reported) = peer.reported_trust
                && let PeerTrust::Duplicate(reason) = &reported.trust
                && reported.duration() > timeout
            {
                let message = format!(
                    "node {id} does not trust this node: {reason}; keep only one of the two \
                     processes, and never start a node from {} while a copy of it is running",
                    self.context.data_dir.path().display()
                );
                self.context
                    .stop(ExitError::new(Exit::Identity, message).with_cause(Cause::Distrusted));
            }
        }
    }
}
