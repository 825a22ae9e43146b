//! Joins a new node to an existing cluster.
//!
//! The new node polls the members that were passed to `quorate init --join` until an operator has
//! added it to the cluster. The reply contains its [binding](ClusterBinding).

use std::collections::BTreeMap;
use std::time::Duration;

use raft_store::codec;
use raft_store::identity::ClusterBinding;
use rules::NodeId;
use rules::member::Member;
use rules::state::NodeStatus;
use tokio::time::sleep;

use crate::cluster::raft::node::RaftNode;
use crate::cluster::{Cluster, Context};
use crate::exit::ExitError;
use crate::peers::transport::{CallError, Peer, RequestKind};

const RETRY_INTERVAL: Duration = Duration::from_secs(1);

/// Polls `members` until one of them admits this node, and then starts Raft.
pub(in crate::cluster) async fn run(cluster: Cluster, members: Vec<Member>) {
    tracing::info!(
        "waiting to be added to the cluster; run `quorate cluster add` or `quorate cluster \
         replace` on an existing member"
    );

    let context = &cluster.0.context;
    let mut logged_errors = BTreeMap::new();
    loop {
        // The members' real IDs aren't known yet, so their positions stand in for them. A wrong ID
        // is harmless: TLS authenticates a member by its fingerprint, and connections are cached by
        // ID and member together, so a later call can't reach the wrong node.
        for (position, member) in (1..).zip(&members) {
            match request_binding(context, position, member).await {
                Ok(binding) => {
                    if let Err(error) = bind(&cluster, binding).await {
                        context.stop(error);
                    }
                    return;
                }
                Err(error) if logged_errors.get(&position) == Some(&error) => {}
                Err(error) => {
                    tracing::info!(member = %member.address, "cannot join yet: {error}");
                    logged_errors.insert(position, error);
                }
            }
        }
        sleep(RETRY_INTERVAL).await;
    }
}

async fn request_binding(
    context: &Context,
    position: u64,
    member: &Member,
) -> Result<ClusterBinding, String> {
    let timeout = context.times.response_timeout();
    let response = context
        .clients
        .call(
            NodeId(position),
            member,
            RequestKind::Join,
            Vec::new(),
            timeout,
        )
        .await
        .map_err(|error| error.to_string())?;
    codec::decode(&response.body).map_err(|error| error.to_string())
}

/// Saves the binding and then starts Raft, so that after a crash the node restarts as a member.
async fn bind(cluster: &Cluster, binding: ClusterBinding) -> Result<(), ExitError> {
    let _guard = cluster.0.binding_lock.lock().await;
    cluster.0.context.data_dir.bind(binding.clone())?;
    tracing::info!(me = binding.me.0, "joined the cluster");
    cluster.start_raft(binding).await
}

/// Answers a join request with the binding for `peer`, provided that an operator has added it.
pub(in crate::cluster) fn binding_for(
    raft_node: &RaftNode,
    peer: Peer,
) -> Result<ClusterBinding, CallError> {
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
        Some(_) | None => Err(CallError::not_handled(
            "the joining node has not been added to the cluster",
        )),
    }
}
