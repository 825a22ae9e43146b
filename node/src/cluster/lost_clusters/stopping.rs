//! Stops this node if another cluster has recovered its keys, and answers old nodes that ask.

use std::collections::BTreeSet;
use std::sync::Arc;

use raft_store::codec;
use raft_store::data_dir::CREATE_AGAIN;
use raft_store::identity::ClusterState;
use raft_store::lost_cluster::{Orders, StopOrder};
use raft_store::member::{Fingerprint, Member};
use serde::{Deserialize, Serialize};
use tezos::{ChainId, Level, PublicKeyHash};
use tokio::time::sleep;

use crate::cluster::member::RaftNode;
use crate::cluster::{Cluster, Inner};
use crate::config::{DISTANCE_MAX, stretch};
use crate::exit::{Exit, ExitError};
use crate::peers::transport::{CallError, RequestKind};

/// A message between nodes of two clusters, about the lost one.
#[derive(Debug, Deserialize, Serialize)]
pub(super) struct Message {
    /// The id of the lost cluster.
    cluster: [u8; 16],
    /// The signed orders that the sender knows. A node of the lost cluster has none.
    orders: Orders,
    /// The levels that the sender has signed, if it can never sign again.
    pub(super) stopped: Option<Signed>,
}

/// The highest level that each key has signed on each chain.
pub(super) type Signed = Vec<(PublicKeyHash, ChainId, Level)>;

impl RaftNode {
    /// Returns whether a key of this cluster has signed an order to stop it.
    fn must_stop(&self, orders: &Orders) -> bool {
        let order = StopOrder::new(self.binding.cluster_id);
        let whole = self.reader.with_whole_log(&self.log);
        order.is_signed(&self.replica.state(), orders)
            || whole.is_ok_and(|(state, _)| order.is_signed(&state, orders))
    }
}

impl Inner {
    /// Asks the node at the address of a silent peer whether this node's cluster was replaced, if it
    /// is another node.
    pub(super) async fn ask_at(
        &self,
        raft_node: &RaftNode,
        id: u64,
        key: Fingerprint,
        address: String,
    ) {
        let found = self.clients.transport.key_at(&address).await;
        let Some(fingerprint) = found.filter(|found| *found != key) else {
            return;
        };
        let own = raft_node.binding.cluster_id;
        let member = Member {
            address,
            fingerprint,
        };
        let reply = self
            .send_message(own, id, &member, Orders::new(), None)
            .await;
        if let Ok(Message { orders, .. }) = reply
            && raft_node.must_stop(&orders)
        {
            if let Some(signed) = self.retire_as_old(raft_node) {
                let told = self.send_message(own, id, &member, Orders::new(), Some(signed));
                drop(told.await); // the new cluster also calls this node
            }
            self.stop_as_old();
        }
    }

    /// Sends a message about a lost cluster, and returns the answer.
    pub(super) async fn send_message(
        &self,
        cluster: [u8; 16],
        to: u64,
        member: &Member,
        orders: Orders,
        stopped: Option<Signed>,
    ) -> Result<Message, CallError> {
        let not_handled = |error: codec::CodecError| CallError::NotHandled(error.to_string());
        let message = Message {
            cluster,
            orders,
            stopped,
        };
        let body = codec::encode(&message).map_err(not_handled)?;
        // An old node may write to a slow disk before it answers.
        let (kind, timeout) = (
            RequestKind::Stop,
            stretch(self.times.deadline, 3, DISTANCE_MAX),
        );
        let reply = self.clients.call(to, member, kind, body, timeout).await?;
        codec::decode(&reply.body).map_err(not_handled)
    }

    /// Answers a node of another cluster, which has this key.
    pub(in crate::cluster) fn answer_stranger(
        self: &Arc<Self>,
        raft_node: &RaftNode,
        key: Fingerprint,
        body: &[u8],
    ) -> Result<Vec<u8>, CallError> {
        let not_handled = |error: codec::CodecError| CallError::NotHandled(error.to_string());
        let Message {
            cluster,
            orders,
            stopped,
        } = codec::decode(body).map_err(not_handled)?;
        let mut answer = Message {
            cluster,
            orders: Orders::new(),
            stopped: None,
        };
        if cluster == raft_node.binding.cluster_id {
            if raft_node.must_stop(&orders) {
                answer.stopped = self.retire_as_old(raft_node);
                // After the answer, so that the other node knows it.
                let inner = Arc::clone(self);
                self.spawn(async move {
                    sleep(inner.times.heartbeat).await;
                    inner.stop_as_old();
                });
            }
        } else if let Some(known) = raft_node.replica.state().lost_clusters.get(&cluster) {
            answer.orders.clone_from(&known.orders);
            let nodes: BTreeSet<_> = known.missing().map(|(_, node)| node.fingerprint).collect();
            if let Some(signed) = stopped.filter(|_| nodes.contains(&key)) {
                let this = Cluster(Arc::clone(self));
                self.spawn(async move { this.has_stopped(cluster, key, signed).await });
            }
        } else {
            let text = "this node does not know that cluster";
            return Err(CallError::NotHandled(text.to_owned()));
        }
        codec::encode(&answer).map_err(not_handled)
    }

    /// Stores that this node can never sign again. From then on, it returns no signature. Returns up to
    /// which levels it has signed, or `None` if the disk is full, for example. The node stops in any
    /// case.
    fn retire_as_old(&self, raft_node: &RaftNode) -> Option<Signed> {
        if self.data_dir.cluster() != ClusterState::Removed {
            self.retire(ClusterState::Removed);
        }
        let (state, _) = raft_node.reader.with_whole_log(&raft_node.log).ok()?;
        let signed = state.keys.iter().flat_map(|(hash, key)| {
            let chains: BTreeSet<_> = key.watermarks.keys().map(|(chain, _)| *chain).collect();
            let levels = chains.into_iter();
            levels.filter_map(|chain| Some((*hash, chain, key.highest(chain)?.level)))
        });
        (self.data_dir.cluster() == ClusterState::Removed).then(|| signed.collect())
    }

    fn stop_as_old(&self) {
        let what = format!(
            "another cluster has recovered the keys of this one, and signs with them; leave this node \
             stopped, or {CREATE_AGAIN}"
        );
        self.stop(ExitError::new(Exit::Identity, what));
    }
}
