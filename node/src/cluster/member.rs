//! A node that is in a cluster: its Raft node, its hellos, and its view of the cluster.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::OnceLock;
use std::sync::atomic::AtomicBool;
use std::time::Duration;

use openraft::async_runtime::WatchReceiver as _;
use openraft::{Instant as _, ServerState};
use raft_store::data_dir::CREATE_AGAIN;
use raft_store::database::Log;
use raft_store::hello::Hello;
use raft_store::identity::{ClusterBinding, ClusterState};
use raft_store::replica::Replica;
use raft_store::state_machine::{Raft, StateReader};
use rules::command::FORMAT;
use rules::member::Member;
use rules::mutant::{self, Mutant};
use rules::names::Version;
use rules::state::{NodeStatus, State};
use tokio::time::Instant;

use super::view::View;
use super::{Inner, state_check};
use crate::exit::{Exit, ExitError};
use crate::peers::peer_table::{Leadership, Liveness, NumberedHello, ReceivedHello};
use crate::peers::pins::Pins;
use crate::peers::transport::Peer;
use crate::peers::trust::PeerTrust;
use status::Stuck;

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
    pub(super) reached_majority_at: OnceLock<Instant>,
}

impl RaftNode {
    /// Returns the members in the membership. If that does not list this node, it is from before the
    /// node joined, so the members in the binding count too.
    pub(super) fn members(&self) -> BTreeMap<u64, Member> {
        let metrics = self.raft.metrics().borrow_watched().clone();
        let membership = metrics.membership_config.membership();
        let mut members: BTreeMap<_, _> = membership.nodes().map(|(id, member)| (*id, member.clone())).collect();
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
        node.is_some_and(|node| node.status == NodeStatus::Removed) && !mutant::active(Mutant::RemovedNodeTrusted)
    }

    /// Makes a leader send to a peer that is back, without waiting for a back-off or the next heartbeat.
    pub(super) async fn welcome(&self, peer: u64) {
        self.raft.trigger().reset_backoff([peer]).await.ok();
        self.raft.trigger().heartbeat().await.ok();
    }

    /// Returns the leadership of this node, if it leads.
    pub(super) fn leadership(&self) -> Option<Leadership> {
        let metrics = self.raft.metrics().borrow_watched().clone();
        (metrics.state == ServerState::Leader)
            .then_some(Leadership { vote: metrics.vote, committed: metrics.local_committed })
    }
}

/// Returns the time `elapsed` ago. Openraft has its own type of instant.
fn ago(elapsed: Duration) -> Option<Instant> {
    Instant::now().checked_sub(elapsed)
}

impl Inner {
    /// Creates the next hello. A later one never says less than an earlier one, because of the lock
    /// and the order in which the values are read: an entry is on disk before it counts as
    /// committed, and is applied before its grant is outstanding.
    pub(super) fn next_hello(&self, raft_node: &RaftNode) -> NumberedHello {
        let mut sequence = self.sequence.lock();
        *sequence = sequence.saturating_add(1);
        let capabilities = self.capabilities.borrow().clone();
        let (log, replica) = (&raft_node.log, &raft_node.replica);
        let durable = log.durable();
        let (applied, state) = {
            let state = replica.state();
            (state.applied().map(|id| id.index), state.hash())
        };

        let mut extensions = self.published.lock().clone();
        extensions.trusted_boots = Some(self.peers.trusted_boots());
        extensions.shares = capabilities.shares;
        extensions.device_keys = capabilities.device_keys;
        extensions.votes_only = capabilities.votes_only;
        extensions.stuck = self.view.borrow().stuck.get(&raft_node.binding.me) == Some(&Stuck::Disk);
        self.add_rivals(&mut extensions);

        let hello = Hello {
            cluster: raft_node.binding.cluster_id,
            fingerprint: self.data_dir.fingerprint(),
            boot: self.data_dir.boot(),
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
            unreachable: self.peers.unreachable(),
            address: self.address.clone(),
            peer_addresses: self.peers.addresses(),
            version: Version::own(),
            clock: (self.clock)(),
            more: extensions.encode(),
        };
        NumberedHello { sequence: *sequence, hello }
    }

    /// Decides whether to trust the sender of a hello.
    pub(super) fn receive_hello(&self, raft_node: &RaftNode, peer: Peer, hello: &ReceivedHello) -> PeerTrust {
        if raft_node.is_removed(peer.id) {
            return PeerTrust::Removed;
        }
        let (cluster, leadership) = (raft_node.binding.cluster_id, raft_node.leadership());
        let trust = self.peers.receive_hello(peer, cluster, hello, leadership);
        if trust == PeerTrust::Trusted
            && let Some(batch) = &hello.extensions.signing_history
        {
            self.merge_history(batch.clone());
        }
        trust
    }

    /// Returns what this node knows of the cluster now.
    pub(super) fn current_view(&self, raft_node: &RaftNode) -> View {
        let metrics = raft_node.raft.metrics().borrow_watched().clone();
        let me = raft_node.binding.me;
        let members = raft_node.members();
        let membership = metrics.membership_config.membership();
        let committed = &metrics.committed_membership_config;
        let mut states = self.peers.all();
        let others = members.keys().filter(|id| **id != me);
        let peers: BTreeMap<_, _> = others.map(|id| (*id, states.remove(id).unwrap_or_default())).collect();
        let silent = peers.iter().filter(|(_, peer)| peer.liveness(&self.times) == Liveness::Silent);
        let silent = silent.map(|(id, _)| *id).collect();
        let voters: BTreeSet<u64> = membership.voter_ids().collect();
        let reported = peers.iter().filter(|(id, _)| voters.contains(id));
        let reported = reported.filter_map(|(id, peer)| {
            let hello = peer.trusted_hello()?;
            Some((*id, (hello.applied?, hello.state?)))
        });
        let state = raft_node.replica.state();
        let state_check = state_check::check(|entry| state.hash_at(entry), &reported.collect(), voters.len());
        let acked = metrics.heartbeat.iter().flatten().filter_map(|(id, at)| Some((*id, ago(at.as_ref()?.elapsed())?)));
        View {
            me: Some(me),
            cluster: Some(raft_node.binding.cluster_id),
            leader: metrics.current_leader,
            term: metrics.current_term,
            is_leader: metrics.current_leader == Some(me),
            quorum_ack_at: metrics.last_quorum_acked.and_then(|at| ago(at.elapsed())),
            last_log: metrics.last_log_index,
            applied: metrics.last_applied.map(|id| id.index),
            committed: metrics.local_committed.map(|id| id.index),
            last_fsync: raft_node.log.durable().fsync_time,
            voters,
            committed_voters: committed.membership().voter_ids().collect(),
            state_check,
            unreachable: self.peers.unreachable(),
            nodes: state.nodes.clone(),
            peers,
            acked_at: acked.collect(),
            silent,
            stuck: BTreeMap::new(),
            delay: Duration::ZERO,
            members,
        }
    }

    /// Stops this node if a peer has seen data of it that its disk no longer has, or knows that it
    /// was removed.
    pub(super) fn handle_distrust(&self, peer: u64, trust: &PeerTrust) {
        match trust {
            PeerTrust::RolledBack(reason) => {
                // Later, the peer that noticed it may be gone.
                self.retire(ClusterState::Outdated);
                let what = format!(
                    "node {peer} has seen newer data of this node than {} has: {reason}; leave \
                     it stopped, or {CREATE_AGAIN}",
                    self.data_dir.path().display()
                );
                self.stop(ExitError::new(Exit::Damaged, what));
            }
            PeerTrust::Removed => self.stop(self.leave()),
            PeerTrust::Trusted | PeerTrust::Duplicate(_) | PeerTrust::Foreign(_) => {}
        }
    }
}
