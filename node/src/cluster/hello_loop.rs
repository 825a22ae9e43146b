//! Sends hellos to all peers: twice a second, and more often until both nodes trust each other. One
//! exchange tells both of them.
//!
//! When this node can do something else, trusts another boot, reaches other nodes or begins to lead, it sends them
//! immediately: a leader needs to know who can take over, and a node whose disk hangs who has done that.

use std::collections::BTreeMap;
use std::sync::Arc;

use raft_store::codec::{self, CodecError};
use raft_store::runtime::within;
use rules::member::Member;
use rules::mutant::{self, Mutant};
use tokio::task::{AbortHandle, JoinSet};
use tokio::time::{Instant, MissedTickBehavior, interval};

use super::Inner;
use super::member::RaftNode;
use super::peer_server::HelloReply;
use crate::config::stretch;
use crate::exit::{Exit, ExitError};
use crate::hello::pad;
use crate::peers::peer_table::NumberedHello;
use crate::peers::transport::{PACKET_MAX, Peer, RequestKind};
use crate::peers::trust::PeerTrust;

/// Runs until it is aborted.
pub(super) async fn run(inner: Arc<Inner>, raft_node: Arc<RaftNode>) {
    let mut tick = interval(inner.times.heartbeat);
    tick.set_missed_tick_behavior(MissedTickBehavior::Delay);
    let mut exchanges = JoinSet::new();
    // The last exchange with each peer, and when it began, unless it is outdated. There is one at a time, so
    // that an old one does not overwrite what a new one found.
    let mut last = BTreeMap::<u64, (Option<Instant>, AbortHandle)>::new();
    let mut capabilities = inner.capabilities.subscribe();
    let (mut view, mut told) = (inner.view.subscribe(), None);
    loop {
        let has_news = tokio::select! {
            // The senders are parts of `inner`, so they exist as long as this loop.
            _ = capabilities.changed() => true,
            () = inner.rivals.news.notified() => true,
            _ = view.changed() => {
                let view = view.borrow();
                let news = (inner.peers.trusted_boots(), view.unreachable.clone(), view.is_leader);
                told.replace(news) != told
            }
            Some(_) = exchanges.join_next() => false,
            _ = tick.tick() => false,
        };
        if has_news {
            last.values_mut().for_each(|(began, _)| *began = None);
        }
        for (id, member) in raft_node.members() {
            let interval = match inner.peers.is_trusted(id) && inner.peers.trusts_this_node(id) {
                true => inner.times.hello_interval,
                false => inner.times.heartbeat,
            };
            let is_over = |(began, task): &(Option<Instant>, AbortHandle)| {
                began.is_none_or(|began| began.elapsed() >= interval) && task.is_finished()
            };
            if id != raft_node.binding.me && last.get(&id).is_none_or(is_over) {
                let began = Some(Instant::now());
                let (inner, raft_node) = (Arc::clone(&inner), Arc::clone(&raft_node));
                let exchange = within(async move { inner.exchange(&raft_node, id, &member).await });
                last.insert(id, (began, exchanges.spawn(exchange)));
            }
        }
        inner.stop_as_duplicate();
    }
}

/// Encodes a hello so that it fills a packet. A link that passes it passes every message.
fn padded(mut numbered: NumberedHello) -> Result<Vec<u8>, CodecError> {
    let missing = usize::from(PACKET_MAX).saturating_sub(codec::encode(&numbered)?.len());
    if !mutant::active(Mutant::HelloNotPadded) {
        pad(&mut numbered.hello, missing);
    }
    codec::encode(&numbered)
}

impl Inner {
    async fn exchange(&self, raft_node: &RaftNode, id: u64, member: &Member) {
        let mut first_error = None;
        let announced = self.address_to_confirm_removal(member.fingerprint);
        let mut addresses = self.peers.possible_addresses(id, member);
        addresses.extend(announced.filter(|address| !addresses.contains(address)));
        for address in addresses {
            let started = Instant::now();
            let fingerprint = member.fingerprint;
            let member = Member { address, fingerprint };
            match self.send_hello(raft_node, id, &member).await {
                Ok(trust) => {
                    self.handle_distrust(id, &trust);
                    let round_trip = started.elapsed();
                    if self.peers.record_exchange(id, member.address, trust, round_trip) {
                        raft_node.welcome(id).await;
                    }
                    return;
                }
                Err(error) => {
                    tracing::debug!(peer = id, address = %member.address, "no hello: {error}");
                    first_error.get_or_insert(error);
                }
            }
        }
        self.peers.record_call_error(id, first_error.unwrap_or_default());
    }

    /// Exchanges hellos with a peer, and returns whether the peer trusts this node.
    async fn send_hello(&self, raft_node: &RaftNode, id: u64, member: &Member) -> Result<PeerTrust, String> {
        let hello = padded(self.next_hello(raft_node)).map_err(|error| error.to_string())?;
        let (before, timeout) = self.peers.read(id, |peer| {
            // After a failure, the peer may be farther away than this node knows.
            let least = peer.call_error.as_ref().map(|_| self.times.patience());
            let timeout = stretch(self.times.peer_timeout(), 4, peer.distance());
            (peer.last_hello(), timeout.max(least.unwrap_or_default()))
        });
        let response = self
            .clients
            .call(id, member, RequestKind::Hello, hello, timeout)
            .await
            .map_err(|error| error.to_string())?;
        let HelloReply { trust, hello } = codec::decode(&response.body).map_err(|error| error.to_string())?;
        let boot = hello.hello.boot;
        if before.is_some_and(|before| before.0 == boot && before.1 >= hello.sequence) {
            let sign = "its answer is older than a hello that came before the question";
            self.peers.record_restore(id, boot, sign);
        }
        let peer = Peer { id, key: member.fingerprint };
        self.receive_hello(raft_node, peer, &hello.decode());
        Ok(trust)
    }

    /// Stops this node if another process with the same data directory was there first.
    fn stop_as_duplicate(&self) {
        let timeout = self.times.peer_timeout().saturating_mul(4);
        for (id, peer) in self.peers.all() {
            if let Some(reported) = peer.reported
                && let PeerTrust::Duplicate(reason) = &reported.trust
                && reported.duration() > timeout
            {
                let what = format!(
                    "node {id} does not trust this node: {reason}; stop one of the two, and never \
                     start {} while a copy of it runs",
                    self.data_dir.path().display()
                );
                self.stop(ExitError::new(Exit::Identity, what));
            }
        }
    }
}
