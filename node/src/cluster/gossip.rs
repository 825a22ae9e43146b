//! Sends hellos to all peers: twice a second, and more often until both nodes trust each other. One
//! exchange tells both of them.
//!
//! When this node can do something else, trusts another boot, reaches other nodes or begins to lead, it sends them
//! immediately: a leader needs to know who can take over, and a node whose disk hangs who has done that.

use std::collections::BTreeMap;
use std::sync::Arc;

use parking_lot::Mutex;
use raft_store::data_dir::CREATE_AGAIN;
use raft_store::hello::Hello;
use raft_store::identity::ClusterState;
use raft_store::runtime::within;
use rules::command::FORMAT;
use rules::member::Member;
use rules::names::Version;
use status::Stuck;
use tokio::task::{AbortHandle, JoinSet};
use tokio::time::Instant;

use super::hello_channel::HelloChannel;
use super::member::RaftNode;
use super::peer_server::HelloReply;
use super::{Context, Rivals};
use crate::config::plus_round_trips;
use crate::exit::{Exit, ExitError};
use crate::hello::{Extensions, Latency};
use crate::peers::peer_table::{LeaderPosition, NumberedHello, ReceivedHello};
use crate::peers::transport::{CallError, Peer, RequestKind};
use crate::peers::trust::PeerTrust;

/// Creates this node's hellos and handles those of its peers.
pub(super) struct Gossip {
    context: Arc<Context>,
    rivals: Arc<Rivals>,
    channel: HelloChannel,
    /// The number of the last hello.
    sequence: Mutex<u64>,
    /// The extensions that other modules have published.
    published: Mutex<Extensions>,
}

/// Runs until it is aborted.
pub(super) async fn run(gossip: Arc<Gossip>, raft_node: Arc<RaftNode>) {
    let context = &gossip.context;
    let mut tick = context.ticker.interval(context.times.heartbeat);
    let mut exchanges = JoinSet::new();
    // The last exchange with each peer, and when it began, unless it is outdated. There is one at a time, so
    // that an old one does not overwrite what a new one found.
    let mut last = BTreeMap::<u64, (Option<Instant>, AbortHandle)>::new();
    let mut capabilities = context.capabilities.subscribe();
    let (mut view, mut told) = (context.view.subscribe(), None);
    loop {
        let has_news = tokio::select! {
            // The senders are parts of `context`, so they exist as long as this loop.
            _ = capabilities.changed() => true,
            () = gossip.rivals.news.notified() => true,
            _ = view.changed() => {
                let view = view.borrow();
                let news = (context.peers.trusted_boots(), view.unreachable.clone(), view.is_leader);
                told.replace(news) != told
            }
            Some(_) = exchanges.join_next() => false,
            _ = tick.tick() => false,
        };
        if has_news {
            last.values_mut().for_each(|(began, _)| *began = None);
        }
        for (id, member) in raft_node.members() {
            let interval = match context.peers.is_trusted(id) && context.peers.trusts_this_node(id)
            {
                true => context.times.hello_interval,
                false => context.times.heartbeat,
            };
            let is_over = |(began, task): &(Option<Instant>, AbortHandle)| {
                began.is_none_or(|began| began.elapsed() >= interval) && task.is_finished()
            };
            if id != raft_node.binding.me && last.get(&id).is_none_or(is_over) {
                let began = Some(Instant::now());
                let gossip = Arc::clone(&gossip);
                let raft_node = Arc::clone(&raft_node);
                let exchange =
                    within(async move { gossip.exchange(&raft_node, id, &member).await });
                last.insert(id, (began, exchanges.spawn(exchange)));
            }
        }
        gossip.stop_if_duplicate();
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

    pub(super) fn publish(&self, update: impl FnOnce(&mut Extensions)) {
        update(&mut self.published.lock());
    }

    /// Creates the next hello. A later one never says less than an earlier one, because of the lock
    /// and the order in which the values are read: an entry is on disk before it counts as
    /// committed, and is applied before its grant is outstanding.
    pub(super) fn next_hello(&self, raft_node: &RaftNode) -> NumberedHello {
        let mut sequence = self.sequence.lock();
        *sequence = sequence.saturating_add(1);
        let capabilities = self.context.capabilities.borrow().clone();
        let (log, replica) = (&raft_node.log, &raft_node.replica);
        let durable = log.durable();
        let (applied, state) = {
            let state = replica.state();
            (state.applied().map(|id| id.index), state.hash())
        };

        let mut extensions = self.published.lock().clone();
        extensions.trusted_boots = Some(self.context.peers.trusted_boots());
        extensions.shares = capabilities.shares;
        extensions.device_keys = capabilities.device_keys;
        extensions.trial_keys = capabilities.trial_keys;
        extensions.deterministic_keys = capabilities.deterministic_keys;
        let keystore = self
            .context
            .keystore_timing
            .lock()
            .last_signature
            .map(|sample| sample.duration);
        extensions.latency = Some(Latency {
            keystore,
            ..self.context.view.borrow().own_latency()
        });
        extensions.votes_only = capabilities.votes_only;
        extensions.stuck =
            self.context.view.borrow().stuck.get(&raft_node.binding.me) == Some(&Stuck::Disk);
        self.rivals.add_rivals(&mut extensions);

        let hello = Hello {
            cluster: raft_node.binding.cluster_id,
            fingerprint: self.context.data_dir.fingerprint(),
            boot: self.context.data_dir.boot(),
            committed: durable.committed,
            durable: durable.last,
            applied,
            state: Some(state),
            outstanding: replica.outstanding(),
            vote: durable.vote,
            formats: (1..=FORMAT).collect(),
            can_sign: capabilities.can_sign,
            power: capabilities.power,
            disk: capabilities.disk,
            draining: capabilities.draining,
            unreachable: self.context.peers.unreachable(),
            address: self.context.address.clone(),
            peer_addresses: self.context.peers.addresses(),
            version: Version::own(),
            clock: (self.context.clock)(),
            more: extensions.encode(),
        };
        NumberedHello {
            sequence: *sequence,
            hello,
        }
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

        // The peer rejects Raft's messages until it knows that it is trusted, so it may have missed this leader's first.
        let is_news = |leader: LeaderPosition| received.hello.vote != Some(leader.vote);
        if trust == PeerTrust::Trusted && raft_node.leader_position().is_some_and(is_news) {
            raft_node.resume_replication(peer.id).await;
        }
        HelloReply {
            trust,
            hello: self.next_hello(raft_node),
        }
    }

    /// Decides whether to trust the sender of a hello.
    fn receive_hello(&self, raft_node: &RaftNode, peer: Peer, hello: &ReceivedHello) -> PeerTrust {
        if raft_node.is_removed(peer.id) {
            return PeerTrust::Removed;
        }
        let (cluster, leadership) = (raft_node.binding.cluster_id, raft_node.leader_position());
        let trust = self
            .context
            .peers
            .receive_hello(peer, cluster, hello, leadership);
        if trust == PeerTrust::Trusted
            && let Some(batch) = &hello.extensions.signing_history
        {
            self.rivals.merge_history(batch.clone());
        }
        trust
    }

    /// Stops this node if a peer has seen data of it that its disk no longer has, or knows that it
    /// was removed.
    fn handle_distrust(&self, peer: u64, trust: &PeerTrust) {
        match trust {
            PeerTrust::RolledBack(reason) => {
                // Later, the peer that noticed it may be gone.
                self.context.retire(ClusterState::Outdated);
                let what = format!(
                    "node {peer} has seen newer data of this node than {} has: {reason}; leave \
                     it stopped, or {CREATE_AGAIN}",
                    self.context.data_dir.path().display()
                );
                self.context.stop(ExitError::new(Exit::Damaged, what));
            }
            PeerTrust::Removed => self.context.stop(self.context.leave()),
            PeerTrust::Trusted | PeerTrust::Duplicate(_) | PeerTrust::Foreign(_) => {}
        }
    }

    async fn exchange(&self, raft_node: &RaftNode, id: u64, member: &Member) {
        let mut first_error = None;
        let announced = self.rivals.address_to_confirm_removal(member.fingerprint);
        let mut addresses = self.context.peers.possible_addresses(id, member);
        addresses.extend(announced.filter(|address| !addresses.contains(address)));
        for address in addresses {
            let started = Instant::now();
            let fingerprint = member.fingerprint;
            let member = Member {
                address,
                fingerprint,
            };
            match self.send_hello(raft_node, id, &member).await {
                Ok(trust) => {
                    self.handle_distrust(id, &trust);
                    let round_trip = started.elapsed();
                    if self
                        .context
                        .peers
                        .record_exchange(id, member.address, trust, round_trip)
                    {
                        raft_node.resume_replication(id).await;
                    }
                    return;
                }
                Err(error) => {
                    tracing::debug!(peer = id, address = %member.address, "no hello: {error}");
                    first_error.get_or_insert(error);
                }
            }
        }
        self.context
            .peers
            .record_call_error(id, first_error.unwrap_or_default());
    }

    /// Exchanges hellos with a peer, and returns whether the peer trusts this node.
    async fn send_hello(
        &self,
        raft_node: &RaftNode,
        id: u64,
        member: &Member,
    ) -> Result<PeerTrust, String> {
        let hello = self.next_hello(raft_node);
        let (before, timeout) = self.context.peers.read(id, |peer| {
            // After a failure, the peer may be farther away than this node knows.
            let least = peer
                .call_error
                .as_ref()
                .map(|_| self.context.times.response_timeout());
            let timeout = plus_round_trips(self.context.times.peer_timeout(), 4, peer.rtt());
            (peer.last_hello(), timeout.max(least.unwrap_or_default()))
        });
        let HelloReply { trust, hello } = self
            .channel
            .call(id, member, hello, timeout)
            .await
            .map_err(|error| error.to_string())?;
        let boot = hello.hello.boot;
        if before.is_some_and(|before| before.0 == boot && before.1 >= hello.sequence) {
            let sign = "its answer is older than a hello that came before the question";
            self.context.peers.record_restore(id, boot, sign);
        }
        let peer = Peer {
            id,
            key: member.fingerprint,
        };
        self.receive_hello(raft_node, peer, &hello.decode());
        Ok(trust)
    }

    /// Stops this node if another process with the same data directory was there first.
    fn stop_if_duplicate(&self) {
        let timeout = self.context.times.peer_timeout().saturating_mul(4);
        for (id, peer) in self.context.peers.all() {
            if let Some(reported) = peer.reported
                && let PeerTrust::Duplicate(reason) = &reported.trust
                && reported.duration() > timeout
            {
                let what = format!(
                    "node {id} does not trust this node: {reason}; stop one of the two, and never \
                     start {} while a copy of it runs",
                    self.context.data_dir.path().display()
                );
                self.context.stop(ExitError::new(Exit::Identity, what));
            }
        }
    }
}
