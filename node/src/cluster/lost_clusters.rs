//! Stops the nodes of a lost cluster, so that they never sign beside the cluster that has recovered
//! its keys.
//!
//! The old nodes know neither the keys nor the addresses of the new ones. So the new nodes call the old
//! ones at their last addresses, and an old node calls the addresses of its silent peers, where it may find
//! a new node. A signature with a key of the baker proves the order to stop.

mod old_node;
mod stopping;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use raft_store::command::OperatorCommand;
use raft_store::identity::ClusterState;
use raft_store::lost_cluster::{LostCluster, LostNode, ORDERS_MAX, Orders};
use raft_store::member::{Fingerprint, Member};
use raft_store::mutant::{self, Mutant};
use raft_store::policy::StopRequest;
use raft_store::runtime::within;
use tokio::task::{AbortHandle, JoinSet};
use tokio::time::{Instant, MissedTickBehavior, interval, sleep};

use self::stopping::{Message, Signed};
use super::Cluster;
use super::member::RaftNode;
use super::requests::after;
use crate::peers::transport::CallError;
use crate::reply::Reply;
use crate::request::SignerRequest;
pub use old_node::OldNode;

/// After how many rounds this node also calls old nodes that cannot return.
const ROUNDS: u32 = 20;
/// How long a new leader signs nothing while nodes of a lost cluster may still sign. In this time, the
/// nodes that have just stopped report what they have signed.
const HANDOVER_TIME: Duration = Duration::from_secs(1);

/// Runs until it is aborted.
pub(super) async fn run(cluster: Cluster, raft_node: Arc<RaftNode>) {
    let mut tick = interval(cluster.0.times.hello_interval);
    tick.set_missed_tick_behavior(MissedTickBehavior::Delay);
    let mut calls = JoinSet::new();
    let mut last = BTreeMap::<String, AbortHandle>::new();
    let mut round = 0_u32;
    loop {
        tick.tick().await;
        while calls.try_join_next().is_some() {}
        let lost = || raft_node.replica.state().lost_clusters.clone();
        for (id, known) in &lost() {
            cluster.sign_orders(*id, known).await;
        }
        let lost = lost();
        let silent = cluster.0.peers.unreachable();
        let members = raft_node.members().into_iter();
        let members = members.filter(|(id, _)| silent.contains(id));
        let asked = members.flat_map(|(id, member)| {
            let addresses = cluster.0.peers.possible_addresses(id, &member);
            addresses
                .into_iter()
                .map(move |address| (address, id, member.fingerprint))
        });
        // An operator can be wrong about those that cannot return.
        round = round.wrapping_add(1);
        let is_called = |node: &LostNode| !node.stopped || round.is_multiple_of(ROUNDS);
        let called = lost.iter().flat_map(|(id, known)| {
            let nodes = known.nodes.iter().filter(|(_, node)| is_called(node));
            nodes.map(|(node, old)| (*id, *node, old.member.clone(), known.orders.clone()))
        });
        // One call to each address at a time, because it may take long.
        let mut spawn = |address: String, call: futures_util::future::BoxFuture<'static, ()>| {
            if last.get(&address).is_none_or(AbortHandle::is_finished) {
                last.insert(address, calls.spawn(within(call)));
            }
        };
        for (address, id, key) in asked {
            let (inner, raft_node) = (Arc::clone(&cluster.0), Arc::clone(&raft_node));
            let at = address.clone();
            let ask = async move { inner.ask_at(&raft_node, id, key, at).await };
            spawn(address, Box::pin(ask));
        }
        if mutant::active(Mutant::OldNodesNotStopped) {
            continue;
        }
        for (lost, id, member, orders) in called {
            let (address, cluster) = (member.address.clone(), cluster.clone());
            let order = async move { cluster.order_to_stop(lost, id, &member, orders).await };
            spawn(address, Box::pin(order));
        }
    }
}

impl Cluster {
    /// Returns the nodes of lost clusters that may still sign.
    pub fn old_nodes(&self) -> Vec<OldNode> {
        let running = self.0.old_nodes.lock().clone();
        let replica = self.replica();
        replica.map_or_else(Vec::new, |replica| {
            OldNode::with(&replica.state(), &running)
        })
    }

    /// Returns why this leader must not sign now: a lost cluster may sign the same levels.
    pub fn lost_cluster_signs(&self) -> Option<String> {
        let (replica, handover) = (self.replica()?, self.stretch(HANDOVER_TIME, 3));
        let lost = &replica.state().lost_clusters;
        let running = self.0.old_nodes.lock();
        for known in lost.values() {
            let nodes = known.nodes.values().map(|node| &node.member);
            let runs = nodes.filter(|node| running.contains_key(&node.fingerprint));
            let runs: Vec<_> = runs.map(|node| node.address.as_str()).collect();
            if runs.len().saturating_mul(2) > known.nodes.len() {
                return Some(format!(
                    "the lost cluster runs at {}, and may sign the same levels; switch it off",
                    runs.join(", ")
                ));
            }
        }
        let since = *self.0.leads_since.lock();
        let is_new = since.is_none_or(|since| since.elapsed() < handover);
        let mut missing = lost.values().flat_map(LostCluster::missing);
        (is_new && missing.next().is_some()).then(|| {
            "this leader first asks the nodes of the lost cluster what they have signed; try again"
                .to_owned()
        })
    }

    /// Returns whether this node can never sign again, although its process still runs.
    pub fn has_retired(&self) -> bool {
        let identity = self.0.data_dir.identity();
        let state = identity.cluster();
        matches!(state, ClusterState::Removed | ClusterState::Outdated)
    }

    /// Has the keys of this cluster sign the order for a lost one, if this node leads and can.
    async fn sign_orders(&self, id: [u8; 16], known: &LostCluster) {
        let leads = self.0.view.borrow().is_leader && known.orders.len() < ORDERS_MAX;
        let Some(signer) = self.key_holder().filter(|_| leads) else {
            return;
        };
        // A share signs only what the baker asks for.
        let own = self.capabilities();
        let keys = own.can_sign.keys().filter(|key| own.has_whole_key(key));
        let keys = keys.copied().take(ORDERS_MAX);
        let mut orders = Orders::new();
        for key in keys.filter(|key| !known.orders.contains_key(key)) {
            let request = SignerRequest::Stop(StopRequest { key, cluster: id });
            match Arc::clone(&signer).sign(request, None).await {
                Reply::Proven { proof } => drop(orders.insert(key, proof)),
                Reply::Signed { .. } | Reply::Refused(_) | Reply::Failed(_) => {}
            }
        }
        if !orders.is_empty() {
            let nodes = BTreeMap::new();
            let deadline = after(self.0.times.operator_deadline);
            let add = LostCluster { nodes, orders };
            self.remember(id, add, Signed::new(), deadline).await;
        }
    }

    /// Calls a node of a lost cluster at its last address, and orders it to stop.
    async fn order_to_stop(&self, lost: [u8; 16], id: u64, member: &Member, orders: Orders) {
        let runs = match self.0.send_message(lost, id, member, orders, None).await {
            Ok(Message {
                stopped: Some(signed),
                ..
            }) => {
                self.has_stopped(lost, member.fingerprint, signed).await;
                None
            }
            Ok(_) => Some("it does not accept the order yet".to_owned()),
            // It may have stopped, or its machine is off.
            Err(CallError::Unknown(_)) => None,
            // An earlier version does not understand the order.
            Err(CallError::NotHandled(reason)) => {
                let key = self.0.clients.transport.key_at(&member.address).await;
                (key == Some(member.fingerprint)).then_some(reason)
            }
        };
        let mut old_nodes = self.0.old_nodes.lock();
        match runs {
            None => drop(old_nodes.remove(&member.fingerprint)),
            Some(reason) => {
                let before = old_nodes.insert(member.fingerprint, reason.clone());
                if before.is_none() {
                    let address = &member.address;
                    tracing::error!(address, reason, "a node of the lost cluster runs");
                }
            }
        }
    }

    /// Remembers that the node with this key can never sign again, and closes the levels that it has
    /// signed.
    async fn has_stopped(&self, lost: [u8; 16], key: Fingerprint, signed: Signed) {
        let Some(replica) = self.replica() else {
            return;
        };
        let known = replica.state().lost_clusters.get(&lost).cloned();
        let nodes = known.unwrap_or_default().nodes.into_iter();
        let mut nodes: BTreeMap<_, _> = nodes
            .filter(|(_, node)| node.member.fingerprint == key)
            .collect();
        for node in nodes.values_mut() {
            node.stopped = true;
            let address = &node.member.address;
            tracing::info!(address, "a node of the lost cluster has stopped for good");
        }
        let orders = Orders::new();
        let add = LostCluster { nodes, orders };
        // The node has stopped, and does not send this again.
        loop {
            let deadline = after(self.0.times.operator_deadline);
            if self
                .remember(lost, add.clone(), signed.clone(), deadline)
                .await
            {
                return;
            }
            sleep(self.0.times.heartbeat).await;
        }
    }

    /// Returns whether this is committed.
    async fn remember(
        &self,
        id: [u8; 16],
        add: LostCluster,
        signed: Signed,
        deadline: Instant,
    ) -> bool {
        let add = Box::new(add);
        let command = OperatorCommand::LostCluster { id, add, signed };
        let committed = self.propose(command, deadline).await;
        if let Err(error) = &committed {
            tracing::debug!(%error, "the state of a lost cluster is not committed yet");
        }
        committed.is_ok()
    }
}
