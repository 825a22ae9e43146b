//! Exchanges cards: calls each known address where no trusted member answers, and answers the calls of others.
//!
//! These are the addresses of members, of lost nodes, and for 30 days those of nodes that cannot return. An operator
//! can be wrong about that, or restore a disk.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use raft_store::codec;
use raft_store::runtime::within;
use rules::command::OperatorCommand;
use rules::lost_cluster::{LostCluster, ORDERS_MAX, Orders};
use rules::member::Fingerprint;
use rules::mutant::{self, Mutant};
use rules::names::Address;
use rules::policy::StopRequest;
use rules::state::NodeStatus;
use tokio::task::{AbortHandle, JoinSet};
use tokio::time::sleep;

use super::{DISCOVERY_TIME, Rivals};
use crate::cluster::not_handled;
use crate::cluster::{Cluster, after};
use crate::hello::announcement::{Card, Claim, NODES_MAX};
use crate::peers::tls_transport;
use crate::peers::transport::{CallError, PeerMessage, PeerRequest, RequestKind};
use crate::request::SignerRequest;
use crate::request::reply::Reply;

/// The time between two calls to one address.
const PROBE_INTERVAL: Duration = Duration::from_secs(1);

/// Runs until it is aborted.
pub(in crate::cluster) async fn run(cluster: Cluster) {
    tokio::join!(call_all(&cluster), commit(&cluster));
}

async fn call_all(cluster: &Cluster) {
    let rivals = &cluster.0.rivals;
    let mut tick = rivals
        .context
        .ticker
        .interval(rivals.context.times.hello_interval);
    let (mut tasks, mut seen) = (JoinSet::new(), BTreeMap::new());
    let mut has_logged_removal = false;
    let mut calls = BTreeMap::<Address, AbortHandle>::new();
    loop {
        tick.tick().await;
        while tasks.try_join_next().is_some() {}
        let mut before = std::mem::take(&mut calls);
        for address in rivals.addresses() {
            let call = before.remove(&address).unwrap_or_else(|| {
                tasks.spawn(within(Arc::clone(rivals).probe_repeatedly(address.clone())))
            });
            calls.insert(address, call);
        }
        before.values().for_each(AbortHandle::abort);
        cluster.log_rivals(&mut seen);

        // Only once, because anyone can send such a report.
        if !has_logged_removal && let Some(report) = cluster.removal_report() {
            tracing::error!(reporter = %report.address, "this node has reportedly been removed; run `quorate check`");
            has_logged_removal = true;
        }
    }
}

/// Commits what stopped nodes have handed over, and the orders for lost clusters.
async fn commit(cluster: &Cluster) {
    let rivals = &cluster.0.rivals;
    let mut tick = rivals
        .context
        .ticker
        .interval(rivals.context.times.heartbeat);
    loop {
        tick.tick().await;
        let mut commands: Vec<_> = rivals.with_announcements(|local, _| {
            let cards = rivals.refresh_cache(local).into_iter();
            cards
                .filter_map(|verified| local.handover(verified.sender, &verified.content))
                .collect()
        });
        commands.extend(cluster.sign_order().await);
        for command in commands {
            let text = command.to_string();
            match cluster.propose(command, after(cluster.deadline())).await {
                Ok(_) => tracing::info!(command = text, "news of a lost cluster"),
                Err(error) => {
                    tracing::debug!(%error, "news of a lost cluster are not committed yet")
                }
            }
        }
    }
}

impl Cluster {
    /// Has a key sign the order for a lost cluster, if this node leads and one is missing.
    async fn sign_order(&self) -> Option<OperatorCommand> {
        let signer = self
            .key_holder()
            .filter(|_| self.0.context.view.borrow().is_leader)?;
        if self.replica()?.state().lost_clusters.is_empty() {
            return None;
        }
        // A share signs only what the baker asks for, and a device only messages of Tezos.
        let own = self.capabilities();
        let keys = own
            .can_sign
            .keys()
            .filter(|key| own.has_whole_key(key) && !own.device_keys.contains_key(key));
        let request = self.0.rivals.with_local_cluster(|local| {
            let mut open = local
                .lost_clusters()
                .filter(|(_, lost)| lost.orders.len() < ORDERS_MAX);
            open.find_map(|(cluster, lost)| {
                let key = *keys.clone().find(|key| !lost.orders.contains_key(key))?;
                Some(StopRequest { key, cluster })
            })
        })?;
        let (key, id) = (request.key, request.cluster);
        let Reply::Proven { proof } = signer.sign(SignerRequest::Stop(request), None).await else {
            return None;
        };
        let (nodes, orders) = (BTreeMap::new(), Orders::from([(key, proof)]));
        let (add, signed) = (Box::new(LostCluster { nodes, orders }), Vec::new());
        Some(OperatorCommand::LostCluster { id, add, signed })
    }
}

impl Rivals {
    /// Returns the addresses to call.
    fn addresses(&self) -> BTreeSet<Address> {
        let (members, answering) = (
            self.context.view.borrow().members.clone(),
            self.context.peers.addresses(),
        );
        let (mut all, mut taken) = (
            BTreeSet::new(),
            BTreeSet::from([self.context.address.clone()]),
        );
        let retired = self.with_local_cluster(|local| {
            for (id, member) in members.iter().filter(|(_, it)| it.fingerprint != local.me) {
                match answering
                    .get(id)
                    .filter(|_| local.trusted.contains(&member.fingerprint))
                {
                    Some(address) => drop(taken.insert(address.clone())),
                    None => all.extend(self.context.peers.possible_addresses(*id, member)),
                }
            }
            let lost = local
                .lost_clusters()
                .flat_map(|(_, lost)| lost.nodes.values())
                .filter(|_| !mutant::active(Mutant::OldNodesNotStopped));
            let (stopped, missing): (Vec<_>, Vec<_>) = lost.partition(|node| node.stopped);
            all.extend(missing.iter().map(|node| node.member.address.clone()));
            let removed = local
                .state
                .nodes
                .iter()
                .filter(|(_, node)| node.status == NodeStatus::Removed)
                .map(|(id, node)| {
                    self.context
                        .data_dir
                        .peer_records()
                        .present(*id, &node.member)
                });
            let stopped = stopped.iter().map(|node| node.member.clone());
            removed.chain(stopped).collect::<Vec<_>>()
        });
        if !mutant::active(Mutant::StoppedNodesNotCalled) {
            let mut history = self.history.lock();
            let called = retired.into_iter().filter(|node| history.is_called(node));
            all.extend(called.map(|node| node.address));
        }
        all.difference(&taken).cloned().collect()
    }

    /// Returns a card that only names the cluster and its members.
    pub(super) fn basic_announcement(&self) -> Card {
        let view = self.context.view.borrow();
        let records = self.context.data_dir.peer_records();
        let members = view
            .members
            .iter()
            .map(|(id, member)| (*id, records.present(*id, member)));
        Card {
            cluster: view.cluster,
            address: self.context.address.clone(),
            members: members.collect(),
            ..Card::default()
        }
    }

    /// Returns the card of this node. One that is stopping has it only after it has stopped.
    pub(super) async fn own_announcement(&self) -> Card {
        if self.fencing_order.get().is_some() {
            let mut last = self.final_announcement.subscribe();
            let last = last.wait_for(Option::is_some).await;
            return last.ok().and_then(|card| card.clone()).unwrap_or_default();
        }
        let mut card = self.basic_announcement();
        {
            let view = self.context.view.borrow();
            let reached = view.responding_voters(&self.context.times);
            card.majority
                .extend(reached.filter_map(|id| Some(view.members.get(&id)?.fingerprint)));
            if card.majority.len().saturating_mul(2) <= view.voters.len() {
                card.majority.clear();
            }
        }
        self.with_local_cluster(|local| {
            let orders = local
                .lost_clusters()
                .map(|(id, lost)| (id, lost.orders.clone()));
            card.orders = orders.take(NODES_MAX).collect();
            card.claims = Claim::all(local.state);
        });
        self.history.lock().attach_signatures(&mut card.claims);
        card
    }

    /// Calls an address once a second, or twice if a lost node is missing there.
    pub(super) async fn probe_repeatedly(self: Arc<Self>, address: Address) {
        loop {
            let missing = self.with_local_cluster(|local| {
                let mut nodes = local.lost_clusters().flat_map(|(_, lost)| lost.missing());
                nodes
                    .find(|(_, node)| node.address == address)
                    .map(|(_, node)| node.fingerprint)
            });
            let pause = missing.map_or(PROBE_INTERVAL, |_| self.context.times.hello_interval);
            tokio::join!(self.probe(&address, missing), sleep(pause));
        }
    }

    async fn probe(
        self: &Arc<Self>,
        address: &Address,
        missing: Option<Fingerprint>,
    ) -> Option<()> {
        let body = codec::encode(&self.own_announcement().await).ok()?;
        let hear = async |key, card| {
            let address = address.to_owned();
            self.on_announcement(key, Card { address, ..card }).await;
        };
        // Returns the key of a node that knows no cards.
        let refused = async {
            match self.call_stranger(address, RequestKind::Card, body).await? {
                (key, Ok(answer)) => hear(key, read(&answer.body).ok()?).await,
                (key, Err(CallError::NotHandled(_))) => return Some(key),
                (_, Err(CallError::Unknown(_))) => {}
            }
            None
        };
        // At the same time, because a lost node of 0.6.0 waits only two seconds for its order.
        let legacy = async { missing.zip(self.probe_legacy(address, missing?).await) };
        let (key, card) = match tokio::join!(refused, legacy) {
            (refused, Some((key, card))) if refused.is_some() || !card.stopped.is_empty() => {
                (key, card)
            }
            (refused, _) => (refused?, self.probe_legacy(address, refused?).await?),
        };
        hear(key, card).await;
        Some(())
    }

    pub(super) async fn call_stranger(
        &self,
        address: &str,
        kind: RequestKind,
        body: Vec<u8>,
    ) -> Option<(Fingerprint, Result<PeerMessage, CallError>)> {
        let (boot, transport) = (
            self.context.data_dir.boot(),
            &self.context.clients.transport,
        );
        let message = PeerMessage { boot, body };
        let request = PeerRequest { kind, message };
        transport
            .call_stranger(address, request, DISCOVERY_TIME)
            .await
    }

    /// Answers a node that has this key, and need not be a member.
    pub(in crate::cluster) async fn answer_probe(
        self: &Arc<Self>,
        (key, ip): (Fingerprint, Option<IpAddr>),
        request: PeerRequest,
    ) -> Result<Vec<u8>, CallError> {
        if request.kind == RequestKind::Stop {
            return self.answer_legacy(key, &request.message.body).await;
        }
        let mut card = read(&request.message.body)?;
        // An operator may have to block the sender, so its own word does not count.
        if let Some(ip) = ip {
            card.address = SocketAddr::new(ip.to_canonical(), card.address.port()).into();
        }
        self.on_announcement(key, card).await;
        codec::encode(&self.own_announcement().await).map_err(not_handled)
    }
}

fn read(body: &[u8]) -> Result<Card, CallError> {
    let card = codec::decode(body).ok().filter(Card::is_valid);
    card.ok_or_else(|| not_handled("this is not a valid card"))
}

/// Returns the key of any node that listens at an address, and its card unless it runs an earlier version.
pub async fn card_at(address: &Address) -> Option<(Fingerprint, Option<Card>)> {
    let nobody = Card {
        address: address.to_owned(),
        ..Card::default()
    };
    let body = codec::encode(&nobody).ok()?;
    let (key, answer) = tls_transport::call_as_nobody(address, RequestKind::Card, body).await?;
    Some((key, answer.and_then(|answer| read(&answer.body)).ok()))
}
