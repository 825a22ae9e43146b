//! The running Raft instance and its storage, which exist once this node belongs to a cluster.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::OnceLock;
use std::sync::atomic::AtomicBool;

use openraft::ServerState;
use openraft::async_runtime::WatchReceiver as _;
use raft_store::database::Log;
use raft_store::identity::ClusterBinding;
use raft_store::replica::Replica;
use raft_store::state_machine::{Raft, StateReader};
use rules::NodeId;
use rules::member::Member;
use rules::mutant::{self, Mutant};
use rules::state::{NodeStatus, State};
use tokio::time::Instant;

use crate::peers::peer_table::LeaderPosition;
use crate::peers::pins::Pins;

pub(in crate::cluster) struct RaftNode {
    /// The cluster ID, this node's ID, and the members at the time that this node joined.
    pub(in crate::cluster) binding: ClusterBinding,
    pub(in crate::cluster) raft: Raft,
    pub(in crate::cluster) replica: Replica,
    pub(in crate::cluster) log: Log,
    pub(in crate::cluster) reader: StateReader,
    /// The state after every entry that was in the log at startup, committed or not.
    pub(in crate::cluster) startup_state: State,
    /// The index of the last of those entries.
    pub(in crate::cluster) startup_index: u64,
    /// Whether competing clusters have had time to announce themselves. Until then, this node
    /// doesn't stand for election.
    pub(in crate::cluster) discovery_finished: AtomicBool,
    /// When this node first reached a quorum, which starts the discovery period.
    pub(in crate::cluster) reached_quorum_at: OnceLock<Instant>,
}

impl RaftNode {
    /// Returns all members, including this node and those that don't vote.
    pub(in crate::cluster) fn members(&self) -> BTreeMap<NodeId, Member> {
        let metrics = self.raft.metrics().borrow_watched().clone();
        let membership = metrics.membership_config.membership();
        let mut members: BTreeMap<_, _> = membership
            .nodes()
            .map(|(id, member)| (*id, member.clone()))
            .collect();

        // A new node that is still copying the log sees memberships from before it joined. Its
        // binding is more recent than those.
        if !members.contains_key(&self.binding.me) {
            members.extend(self.binding.members.clone());
        }
        members
    }

    /// Returns the voters other than this node. Until the log contains a membership, every member
    /// in the binding counts as a voter.
    pub(in crate::cluster) fn other_voters(&self) -> BTreeSet<NodeId> {
        let metrics = self.raft.metrics().borrow_watched().clone();
        let membership = metrics.membership_config.membership();
        let mut voters: BTreeSet<NodeId> = membership.voter_ids().collect();
        if voters.is_empty() {
            voters.extend(self.binding.members.keys());
        }

        voters.remove(&self.binding.me);
        voters
    }

    /// Returns the node keys of all current and former members. A removed node can still connect,
    /// but only to learn that it was removed.
    pub(in crate::cluster) fn pins(&self) -> Pins {
        let members = self.members();
        let state = self.replica.state();
        let recorded = state.nodes.iter().map(|(id, node)| (id, &node.member));
        members
            .iter()
            .chain(recorded)
            .map(|(id, member)| (member.fingerprint, *id))
            .collect()
    }

    pub(in crate::cluster) fn is_removed(&self, id: NodeId) -> bool {
        if mutant::active(Mutant::RemovedNodeTrusted) {
            return false;
        }

        let status = self.replica.state().nodes.get(&id).map(|node| node.status);
        status == Some(NodeStatus::Removed)
    }

    /// Makes the leader contact a returning peer immediately, instead of waiting for the backoff or
    /// the next heartbeat.
    pub(in crate::cluster) async fn resume_replication(&self, peer: NodeId) {
        self.raft.trigger().reset_backoff([peer]).await.ok();
        self.raft.trigger().heartbeat().await.ok();
    }

    /// Returns this node's vote and last committed entry if it is the leader.
    pub(in crate::cluster) fn leader_position(&self) -> Option<LeaderPosition> {
        let metrics = self.raft.metrics().borrow_watched().clone();
        if metrics.state != ServerState::Leader {
            return None;
        }

        Some(LeaderPosition {
            vote: metrics.vote,
            committed: metrics.local_committed,
        })
    }
}
