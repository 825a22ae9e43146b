//! A snapshot of what this node knows about its cluster, combining Raft's metrics with the peers'
//! hellos. Forwarding, the leadership policy, health checks and status reports all read from it.
//!
//! A peer's *liveness* grades the age of its last hello, from `Fresh` to `Silent`. `peers` never
//! contains this node, so several methods take a missing entry to mean this node.

pub(super) mod latency;
pub(super) mod progress;

#[cfg(test)]
pub(super) mod tests;

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use rules::member::Member;
use rules::mutant::{self, Mutant};
use rules::state::{NodeRecord, NodeStatus};
use rules::{ClusterId, NodeId};
use status::StuckReason;
use tezos::PublicKeyHash;
use tokio::time::Instant;

use self::latency::Latencies;
use super::StateCheck;
use super::capabilities::{Capabilities, joint_fault_tolerance};
use crate::config::{RTT_MAX, Times, plus_round_trips};
use crate::hello::Latency;
use crate::keys::share::{HeldShares, ShareReport};
use crate::peers::peer_table::{Liveness, PeerState};

/// This node's view of the cluster. It can be stale, so it never authorizes a signature.
#[derive(Clone, Debug, Default)]
pub struct View {
    /// This node's ID, once it belongs to a cluster.
    pub own_id: Option<NodeId>,
    /// The cluster's ID, once this node belongs to one.
    pub cluster_id: Option<ClusterId>,
    /// The last leader known to Raft, which may since have failed or lost its quorum. See
    /// [`followed_leader`](Self::followed_leader).
    pub leader: Option<NodeId>,
    /// Whether that leader is only known from the vote on disk, and has sent no heartbeat since this
    /// node started.
    pub is_leader_unconfirmed: bool,
    /// The term of this node's vote.
    pub term: u64,
    /// Whether this node leads, as far as it knows.
    pub is_leader: bool,
    /// When a quorum last acknowledged this node as the leader.
    pub quorum_ack_at: Option<Instant>,
    /// The index of the last entry in this node's log.
    pub last_log_index: Option<u64>,
    /// The index of the last entry that this node has applied.
    pub applied: Option<u64>,
    /// The index of the last entry that this node knows to be committed.
    pub committed: Option<u64>,
    /// How long the last fsync of the log took.
    pub last_fsync: Duration,
    /// How long the fastest quorum takes for an fsync. Zero if it is stuck, because waiting longer
    /// wouldn't help.
    pub quorum_fsync: Duration,
    /// All members, including this node and those that don't vote.
    pub members: BTreeMap<NodeId, Member>,
    /// The voters in the latest membership, which may not be committed yet.
    pub voters: BTreeSet<NodeId>,
    /// The nodes that this one cannot reach.
    pub unreachable: BTreeSet<NodeId>,
    /// The members that have sent no hello for so long that the other nodes have noticed too.
    pub silent: BTreeSet<NodeId>,
    /// The members that answer, but do not store and apply entries in time. This node can be one of
    /// them.
    pub stuck: BTreeMap<NodeId, StuckReason>,
    /// How long the oldest entry has waited to be stored or applied on this node.
    pub oldest_pending_age: Duration,
    /// How long the oldest committed entry has waited to be applied on this node.
    pub apply_delay: Duration,
    /// The members that vote in the last committed membership; empty until this node knows one.
    pub committed_voters: BTreeSet<NodeId>,
    /// Whether this node has the same state as the other voters.
    pub state_check: StateCheck,
    /// Every node that was ever in the cluster.
    pub nodes: BTreeMap<NodeId, NodeRecord>,
    /// The other members.
    pub peers: BTreeMap<NodeId, PeerState>,
    /// On the leader, the send time of the last message that each peer has acknowledged.
    pub acked_at: BTreeMap<NodeId, Instant>,
}

impl View {
    /// Returns the name that a peer has reported, or "node ID" if there is none.
    pub(crate) fn peer_name(&self, id: NodeId) -> String {
        self.peers
            .get(&id)
            .and_then(|peer| peer.extensions.diagnostics.as_ref()?.name.as_ref())
            .map_or_else(|| format!("node {id}"), ToString::to_string)
    }

    /// Extends a timeout by `trips` round trips to the member with the highest latency.
    pub(crate) fn plus_round_trips(&self, time: Duration, trips: u32) -> Duration {
        let rtt = self.peers.values().map(PeerState::rtt).max();
        plus_round_trips(time, trips, rtt.unwrap_or_default())
    }

    /// Returns how long a follower tolerates silence from its leader.
    ///
    /// TCP needs a round trip to retransmit a lost packet. All followers use their slowest link for
    /// that, so that they time out together. A link slower than [`RTT_MAX`] is considered faulty,
    /// and earns no extra time unless there are no better links.
    pub(super) fn leader_timeout(&self, times: &Times) -> Duration {
        let healthy_rtt = self
            .peers
            .values()
            .map(PeerState::rtt)
            .filter(|rtt| *rtt < RTT_MAX)
            .max();
        plus_round_trips(
            times.heartbeat.saturating_add(times.election_max),
            1,
            healthy_rtt.unwrap_or(RTT_MAX),
        )
    }

    /// Returns this node's measurements of its disk and links.
    pub(super) fn own_latency(&self) -> Latency {
        let rtts = self
            .peers
            .iter()
            .filter(|(_, peer)| peer.last_rtt().is_some())
            .map(|(id, peer)| (*id, peer.uncapped_rtt()))
            .collect();
        Latency {
            disk: self.last_fsync.max(self.oldest_pending_age),
            // The view has no keystore timings. `Gossip` and `Leadership` fill this in.
            keystore: None,
            rtts,
        }
    }

    /// Collects the measurements of all responding voters.
    pub(super) fn latencies(&self, times: &Times) -> Latencies {
        let latency = |id| match self.peers.get(&id) {
            // Without a report, assume that the peer's disk is like ours.
            Some(peer) => peer.extensions.latency.clone().unwrap_or_else(|| Latency {
                disk: self.last_fsync,
                ..Latency::default()
            }),
            None => self.own_latency(),
        };

        let nodes = self
            .responding_voters(times)
            .map(|id| (id, latency(id)))
            .collect();
        Latencies {
            nodes,
            quorum: self.quorum_size(),
        }
    }

    /// Returns the extra time that slow disks add to an election of `candidate`. Interrupting the
    /// election sooner would only start the same writes over.
    pub(super) fn election_allowance(&self, candidate: NodeId, times: &Times) -> Duration {
        if !self.keeps_up(candidate) || mutant::active(Mutant::ElectionIgnoresDisks) {
            return Duration::ZERO;
        }
        self.latencies(times)
            .election(candidate, times.stuck_threshold())
    }

    /// Returns whether a node stores and applies entries in time.
    ///
    /// **Invariant:** this one predicate decides whether a node is fast enough to count toward
    /// fault tolerance, to be chosen as a successor, and to be waited for in an election. So a node
    /// that counts can also take over.
    pub(super) fn keeps_up(&self, node: NodeId) -> bool {
        !self.stuck.contains_key(&node)
    }

    pub(crate) fn is_stuck(&self) -> bool {
        self.own_id
            .is_some_and(|own_id| self.stuck.contains_key(&own_id))
    }

    pub(super) fn is_only_voter(&self) -> bool {
        self.voters.len() == 1
            && self
                .own_id
                .is_some_and(|own_id| self.voters.contains(&own_id))
    }

    /// Returns whether this node will be removed, or was removed.
    #[must_use]
    pub fn is_leaving(&self) -> bool {
        self.own_id
            .and_then(|own_id| self.nodes.get(&own_id))
            .is_some_and(|node| node.status >= NodeStatus::Leaving)
    }

    /// Returns the leader if a quorum appears to be following it. In contrast,
    /// [`leader`](Self::leader) keeps its last value on an isolated node.
    #[must_use]
    pub fn followed_leader(&self, times: &Times) -> Option<NodeId> {
        let leader = self.leader?;
        let own_id = self.own_id?;
        if leader == own_id {
            return self.has_recent_quorum_ack(times).then_some(leader);
        }

        // A leader that has restarted sends hellos, but no longer leads.
        if self.is_leader_unconfirmed && self.reaches(leader, own_id) {
            return None;
        }

        let peer = self.peers.get(&leader)?;
        let has_quorum = self.voters_reaching(leader).len() >= self.quorum_size();
        let is_followed =
            peer.liveness(times).is_responsive() && peer.untrusted_because.is_none() && has_quorum;
        is_followed.then_some(leader)
    }

    fn has_recent_quorum_ack(&self, times: &Times) -> bool {
        // A sole voter is its own quorum, and has no one to acknowledge its heartbeats.
        if self.voters.len() == 1 {
            return true;
        }

        // An acknowledgment can wait for a quorum's fsync and for the network. The multipliers are
        // margins rather than a count of steps: with the defaults, a leader on fast disks and links
        // counts as followed for a second, longer than its followers would wait for it.
        let ack_time = times.election_max.saturating_add(self.quorum_fsync);
        let limit = self.plus_round_trips(ack_time.saturating_mul(2), 4);
        self.quorum_ack_at
            .is_some_and(|acked_at| acked_at.elapsed() < limit)
    }

    /// Returns the fault tolerance: how many more voters can fail without interrupting signing.
    ///
    /// Signing needs a leader, a quorum of nodes that keep up with the log and that reach and
    /// [trust](crate::peers::peer_table) each other, and a node that can sign with all enabled
    /// keys. Returns `None` if fewer than a quorum are responding.
    #[must_use]
    pub fn fault_tolerance(&self, own: &Capabilities, times: &Times) -> Option<usize> {
        let quorum = self.quorum_size();
        let mut healthy = self.responding_capabilities(own, times);
        if healthy.len() < quorum {
            return None;
        }
        if self.followed_leader(times).is_none() {
            return Some(0);
        }
        // A damaged node still votes, but what it acknowledges would be gone after a restart.
        healthy.retain(|id, node| self.keeps_up(*id) && !node.is_damaged);

        // Ignore the nodes that can't form a quorum. Of the rest, the least connected one sets the
        // limit.
        let mut connected = healthy.clone();
        connected.retain(|id, _| self.count_connected(*id, &healthy) >= quorum);
        let mut tolerance = connected
            .keys()
            .map(|id| self.count_connected(*id, &connected))
            .min()
            .unwrap_or_default()
            .saturating_sub(quorum);

        // A node that is shutting down still votes, but it is no standby for a failed keystore.
        connected.retain(|id, node| self.leader == Some(*id) || !node.draining);
        let keys: Vec<_> = own.can_sign.keys().copied().collect();
        if !keys.is_empty() {
            tolerance = tolerance.min(joint_fault_tolerance(&keys, &connected).unwrap_or_default());
        }
        Some(tolerance)
    }

    /// Counts the nodes in `among` that have mutual trust and a two-way link with `node`, including
    /// `node` itself.
    fn count_connected(&self, node: NodeId, among: &BTreeMap<NodeId, Capabilities>) -> usize {
        self.mutually_trusted_voters(node)
            .into_iter()
            .filter(|other| among.contains_key(other))
            .filter(|&other| {
                (self.reaches(node, other) && self.reaches(other, node))
                    || mutant::active(Mutant::ReachNotChecked)
            })
            .count()
    }

    /// Returns the capabilities of each responding voter, using `own` for this node.
    ///
    /// Fault tolerance is computed from these, so only the hello of a trusted
    /// [boot](raft_store::hello::Boot) counts.
    pub(crate) fn responding_capabilities(
        &self,
        own: &Capabilities,
        times: &Times,
    ) -> BTreeMap<NodeId, Capabilities> {
        let mut responding = BTreeMap::new();
        for id in self.responding_voters(times) {
            if self.own_id == Some(id) {
                responding.insert(id, own.clone());
            } else if let Some(peer) = self
                .peers
                .get(&id)
                .and_then(Capabilities::from_trusted_peer)
            {
                responding.insert(id, peer);
            }
        }
        responding
    }

    /// Returns the voters that are running, trusted and responsive, including this node.
    pub(crate) fn responding_voters(&self, times: &Times) -> impl Iterator<Item = NodeId> {
        self.voters.iter().copied().filter(move |id| {
            self.own_id == Some(*id)
                || self.peers.get(id).is_some_and(|peer| {
                    peer.liveness(times).is_responsive() && peer.running_boot().is_some()
                })
        })
    }

    /// Returns the voters that have mutual trust with `node`, including `node` itself.
    pub(crate) fn mutually_trusted_voters(&self, node: NodeId) -> BTreeSet<NodeId> {
        self.voters
            .iter()
            .copied()
            .filter(|&id| id == node || (self.trusts(id, node) && self.trusts(node, id)))
            .collect()
    }

    /// Returns whether node `from` trusts the process that is currently running as node `to`.
    fn trusts(&self, from: NodeId, to: NodeId) -> bool {
        let boot = self.peers.get(&to).and_then(PeerState::running_boot);
        match self.peers.get(&from) {
            // `from` is this node, which records only the boots that it trusts.
            None => boot.is_some(),
            Some(peer) if self.own_id == Some(to) => peer.trusts_this_node(),
            Some(peer) => boot.is_some_and(|boot| peer.trusts(to, boot)),
        }
    }

    pub(super) fn quorum_size(&self) -> usize {
        (self.voters.len() / 2).saturating_add(1)
    }

    /// Returns whether enough nodes can contribute partial signatures to go with one of this node's
    /// shares of a threshold key.
    pub(crate) fn has_enough_cosigners(&self, key: &PublicKeyHash, own: &HeldShares) -> bool {
        let can_contribute = |id: NodeId, share: &ShareReport| {
            if self.own_id == Some(id) {
                return own.contains_share(id, share.id);
            }
            let Some(peer) = self.peers.get(&id) else {
                return false;
            };
            if peer.has_exited() || self.silent.contains(&id) {
                return false;
            }

            let held = peer.extensions.shares.get(key);
            held.is_some_and(|held| held.contains_share(id, share.id))
        };

        own.shares
            .iter()
            .filter(|share| self.own_id == Some(share.holder))
            .any(|share| {
                share
                    .fault_tolerance(|id| can_contribute(id, share))
                    .is_some()
            })
    }

    /// Returns whether this node is leaving, and its vote is no longer needed.
    ///
    /// **Invariant:** a node leaves only when neither the committed membership nor a newer one in
    /// its log contains it. The newer one may need its vote, or may never be committed.
    pub(super) fn has_left(&self) -> bool {
        let Some(own_id) = self.own_id else {
            return false;
        };
        if self.committed_voters.is_empty() {
            return false;
        }

        let is_voter = self.committed_voters.contains(&own_id) || self.voters.contains(&own_id);
        self.is_leaving() && !is_voter && !self.is_leader
    }

    /// Returns the capabilities of the other voters that haven't exited and whose liveness is
    /// `worst` or better.
    ///
    /// Unlike `responding_capabilities`, this doesn't check trust: `from_peer` uses the last hello
    /// even if its boot has since been distrusted. A rejected hello doesn't refresh liveness, so
    /// such a peer ages out like one that has lost power. `successors` adds its own check.
    pub(super) fn live_voters(
        &self,
        worst: Liveness,
        times: &Times,
    ) -> BTreeMap<NodeId, Capabilities> {
        let mut live = BTreeMap::new();
        for (&id, peer) in &self.peers {
            if !self.voters.contains(&id) || peer.has_exited() || peer.liveness(times) > worst {
                continue;
            }
            if let Some(mut capabilities) = Capabilities::from_peer(peer) {
                capabilities.reachable_from = self.voters_reaching(id);
                live.insert(id, capabilities);
            }
        }
        live
    }

    /// Returns whether node `from` can reach node `to`. A link counts as up until reported down.
    pub(crate) fn reaches(&self, from: NodeId, to: NodeId) -> bool {
        match self.peers.get(&from) {
            Some(peer) => peer
                .trusted_hello()
                .is_none_or(|hello| !hello.unreachable.contains(&to)),
            None => !self.unreachable.contains(&to),
        }
    }

    /// Returns the voters that can reach `node`, as far as this node knows.
    pub(crate) fn voters_reaching(&self, node: NodeId) -> BTreeSet<NodeId> {
        self.voters
            .iter()
            .copied()
            .filter(|&voter| {
                if self.silent.contains(&voter) {
                    // We have no current report from this voter, so assume a symmetric link.
                    self.reaches(node, voter)
                } else {
                    self.reaches(voter, node)
                }
            })
            .collect()
    }

    /// Returns the voters that could take over from this leader: they are following it, and a
    /// quorum trusts them. A leader that `is_stopping` doesn't count toward that quorum.
    pub(super) fn successors(
        &self,
        times: &Times,
        is_stopping: bool,
    ) -> BTreeMap<NodeId, Capabilities> {
        let stays = |id: &&NodeId| match self.peers.get(id) {
            Some(peer) => !peer.has_exited(),
            None => !is_stopping,
        };
        let staying = self.voters.iter().filter(stays).count();
        // If less than a quorum is staying, waiting for one would only delay the shutdown.
        let needed = self.quorum_size().min(staying);

        let latencies = self.latencies(times);
        let mut successors = self.live_voters(Liveness::Fresh, times);
        successors.retain(|id, _| {
            if !self.has_recent_ack_from(*id, &latencies, times) || !self.keeps_up(*id) {
                return false;
            }

            let supporters = self.mutually_trusted_voters(*id);
            supporters.iter().filter(stays).count() >= needed
        });
        successors
    }

    /// Returns whether `peer` has recently acknowledged this leader. A fresh hello isn't enough,
    /// because the previous leader's last hello can still be fresh after it has failed.
    fn has_recent_ack_from(&self, peer: NodeId, latencies: &Latencies, times: &Times) -> bool {
        let acked_at = self.acked_at.get(&peer);
        let append_time = latencies
            .rtt(self.own_id.unwrap_or_default(), peer)
            .saturating_add(latencies.disk(peer));
        // `acked_at` is a send time, so it is one append old when the acknowledgment arrives,
        // and can be two old before the next one does. Allowing three leaves a margin. The
        // first bound counts only the network, and the second also covers a slow disk.
        let limit = self
            .plus_round_trips(times.election_max, 3)
            .max(append_time.saturating_mul(3));
        acked_at.is_some_and(|time| time.elapsed() < limit)
    }
}
