//! The Raft node that runs once this node is in a cluster.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::OnceLock;
use std::sync::atomic::AtomicBool;

use openraft::ServerState;
use openraft::async_runtime::WatchReceiver as _;
use raft_store::database::Log;
use raft_store::identity::ClusterBinding;
use raft_store::replica::Replica;
use raft_store::state_machine::{Raft, StateReader};
use rules::member::Member;
use rules::mutant::{self, Mutant};
use rules::state::{NodeStatus, State};
use tokio::time::Instant;

use crate::peers::peer_table::LeaderPosition;
use crate::peers::pins::Pins;

/// What runs once a node is in a cluster.
pub(super) struct RaftNode {
    pub(super) binding: ClusterBinding,
    pub(super) raft: Raft,
    pub(super) replica: Replica,
    pub(super) log: Log,
    pub(super) reader: StateReader,
    /// The state after all entries that the log had at the start, and the index of the last one.
    pub(super) at_start: (State, u64),
    /// Whether this node has listened for other clusters, which it does before it leads.
    pub(super) may_lead: AtomicBool,
    /// The time at which this node first reached a majority.
    pub(super) reached_quorum_at: OnceLock<Instant>,
}

impl RaftNode {
    /// Returns the members in the membership. If that does not list this node, it is from before the
    /// node joined, so the members in the binding count too.
    pub(super) fn members(&self) -> BTreeMap<u64, Member> {
        let metrics = self.raft.metrics().borrow_watched().clone();
        let membership = metrics.membership_config.membership();
        let mut members: BTreeMap<_, _> = membership
            .nodes()
            .map(|(id, member)| (*id, member.clone()))
            .collect();
        if !members.contains_key(&self.binding.me) {
            members.extend(self.binding.members.clone());
        }
        members
    }

    /// Returns the other voters. Before this node has a membership, these are the other members.
    pub(super) fn other_voters(&self) -> BTreeSet<u64> {
        let metrics = self.raft.metrics().borrow_watched().clone();
        let membership = metrics.membership_config.membership();
        let mut voters: BTreeSet<u64> = membership.voter_ids().collect();
        if voters.is_empty() {
            voters.extend(self.binding.members.keys());
        }
        voters.remove(&self.binding.me);
        voters
    }

    /// Returns the keys of all nodes that ever belonged to the cluster. A removed node may connect,
    /// but it only learns that it was removed.
    pub(super) fn pins(&self) -> Pins {
        let (members, state) = (self.members(), self.replica.state());
        let known = state.nodes.iter().map(|(id, node)| (id, &node.member));
        let all = members.iter().chain(known);
        all.map(|(id, member)| (member.fingerprint, *id)).collect()
    }

    /// Returns whether a node was removed from the cluster.
    pub(super) fn is_removed(&self, id: u64) -> bool {
        let state = self.replica.state();
        let node = state.nodes.get(&id);
        node.is_some_and(|node| node.status == NodeStatus::Removed)
            && !mutant::active(Mutant::RemovedNodeTrusted)
    }

    /// Makes a leader send to a peer that is back, without waiting for a back-off or the next heartbeat.
    pub(super) async fn resume_replication(&self, peer: u64) {
        self.raft.trigger().reset_backoff([peer]).await.ok();
        self.raft.trigger().heartbeat().await.ok();
    }

    /// Returns the leadership of this node, if it leads.
    pub(super) fn leader_position(&self) -> Option<LeaderPosition> {
        let metrics = self.raft.metrics().borrow_watched().clone();
        (metrics.state == ServerState::Leader).then_some(LeaderPosition {
            vote: metrics.vote,
            committed: metrics.local_committed,
        })
    }
}
