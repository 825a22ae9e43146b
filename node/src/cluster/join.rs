//! Lets a new node join a cluster that exists already.
//!
//! The new node asks the members that `quorate init --join` stored for it, until an operator has
//! added it on one of them. The reply tells it which cluster it belongs to, under which id.

use std::collections::BTreeMap;
use std::time::Duration;

use raft_store::codec;
use raft_store::identity::ClusterBinding;
use rules::member::Member;
use rules::state::NodeStatus;
use tokio::time::sleep;

use super::Cluster;
use super::member::RaftNode;
use crate::exit::ExitError;
use crate::peers::transport::{CallError, Peer, RequestKind};

/// How long the new node waits before it asks again.
const RETRY_INTERVAL: Duration = Duration::from_secs(1);

/// Asks `members` until one of them lets this node join.
pub(super) async fn run(cluster: Cluster, members: Vec<Member>) {
    tracing::info!("waiting until this node is added with `quorate cluster add` or `replace`");
    let mut logged = BTreeMap::new();
    loop {
        for (number, member) in (1..).zip(&members) {
            match cluster.request_binding(number, member).await {
                Ok(binding) => match cluster.bind(binding).await {
                    Ok(()) => return,
                    Err(error) => return cluster.0.context.stop(error),
                },
                Err(error) if logged.get(&number) == Some(&error) => {}
                Err(error) => {
                    tracing::info!(member = %member.address, "cannot join yet: {error}");
                    logged.insert(number, error);
                }
            }
        }
        sleep(RETRY_INTERVAL).await;
    }
}

impl Cluster {
    /// Asks a member for the cluster. This node does not know any ids yet, so `number` only tells
    /// the members apart.
    async fn request_binding(
        &self,
        number: u64,
        member: &Member,
    ) -> Result<ClusterBinding, String> {
        let timeout = self.0.context.times.response_timeout();
        let clients = &self.0.context.clients;
        let response = clients
            .call(number, member, RequestKind::Join, Vec::new(), timeout)
            .await
            .map_err(|error| error.to_string())?;
        codec::decode(&response.body).map_err(|error| error.to_string())
    }

    async fn bind(&self, binding: ClusterBinding) -> Result<(), ExitError> {
        let _one_at_a_time = self.0.bootstrapping.lock().await;
        self.0.context.data_dir.bind(binding.clone())?;
        tracing::info!(me = binding.me, "joined the cluster");
        self.start_raft(binding).await
    }
}

/// Returns the cluster for a node that was added to it.
pub(super) fn binding_for(raft_node: &RaftNode, peer: Peer) -> Result<ClusterBinding, CallError> {
    let state = raft_node.replica.state();
    let members = state
        .nodes
        .iter()
        .filter(|(_, node)| node.status != NodeStatus::Removed)
        .map(|(id, node)| (*id, node.member.clone()));
    let binding = ClusterBinding {
        cluster_id: raft_node.binding.cluster_id,
        members: members.collect(),
        me: peer.id,
    };
    match binding.members.get(&peer.id) {
        Some(member) if member.fingerprint == peer.key => Ok(binding),
        Some(_) | None => Err(CallError::NotHandled("this node was not added".to_owned())),
    }
}
