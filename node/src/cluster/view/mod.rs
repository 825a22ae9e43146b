//! What a node knows of its cluster, for forwarding, health, metrics and `quorate status`.

#[cfg(test)]
pub(super) mod tests;

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use rules::member::Member;
use rules::mutant::{self, Mutant};
use rules::state::{NodeRecord, NodeStatus};
use status::Stuck;
use tokio::time::Instant;

use super::latency::Latencies;
use super::{Capabilities, StateCheck, shares};
use crate::config::{RTT_MAX, Times, plus_round_trips};
use crate::hello::Latency;
use crate::peers::peer_table::{Liveness, PeerState};

/// What this node knows of its cluster now. It may be old, so it never permits a signature.
#[derive(Clone, Debug, Default)]
pub struct View {
    /// The id of this node, once it is in a cluster.
    pub me: Option<u64>,
    /// The id of the cluster, once this node is in one.
    pub cluster: Option<[u8; 16]>,
    /// The last leader that Raft knows. It may be gone, or followed by no majority: see
    /// [`followed_leader`](Self::followed_leader).
    pub leader: Option<u64>,
    /// The term of this node's vote.
    pub term: u64,
    /// Whether this node leads, as far as it knows.
    pub is_leader: bool,
    /// On a leader: when a majority last acknowledged it.
    pub quorum_ack_at: Option<Instant>,
    /// The index of the last entry in this node's log.
    pub last_log: Option<u64>,
    /// The index of the last entry that this node has applied.
    pub applied: Option<u64>,
    /// The index of the last entry that this node knows to be committed.
    pub committed: Option<u64>,
    /// How long the last fsync of the log took.
    pub last_fsync: Duration,
    /// How long the fastest quorum takes for an fsync. Zero if it is stuck, because waiting longer wouldn't help.
    pub quorum_fsync: Duration,
    /// All members.
    pub members: BTreeMap<u64, Member>,
    /// The members that vote.
    pub voters: BTreeSet<u64>,
    /// The nodes that this one cannot reach.
    pub unreachable: BTreeSet<u64>,
    /// The members that have sent no hello for so long that the others know it too.
    pub silent: BTreeSet<u64>,
    /// The members that answer, but do not store and apply entries in time. This node can be one of them.
    pub stuck: BTreeMap<u64, Stuck>,
    /// How long the oldest entry has waited to be stored or applied on this node.
    pub delay: Duration,
    /// How long the oldest committed entry has waited to be applied on this node.
    pub apply_delay: Duration,
    /// The members that vote in the last committed membership; empty until this node knows one.
    pub committed_voters: BTreeSet<u64>,
    /// Whether this node has the same state as the other voters.
    pub state_check: StateCheck,
    /// Every node that was ever in the cluster.
    pub nodes: BTreeMap<u64, NodeRecord>,
    /// The other members.
    pub peers: BTreeMap<u64, PeerState>,
    /// On a leader: when the last message was sent that each peer has acknowledged.
    pub acked_at: BTreeMap<u64, Instant>,
}

impl View {
    /// Returns a time that is meant for a local network, plus some round trips to the farthest member.
    pub(crate) fn plus_round_trips(&self, time: Duration, trips: u32) -> Duration {
        let rtt = self.peers.values().map(PeerState::rtt).max();
        plus_round_trips(time, trips, rtt.unwrap_or_default())
    }

    /// Returns how long a follower tolerates silence from its leader.
    ///
    /// TCP needs a round trip to retransmit a lost packet. All followers use the farthest member for that, so that they
    /// miss the leader together. A link slower than [`RTT_MAX`] is a fault rather than a distance, and earns no extra
    /// time unless the cluster has no better links.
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
        let measured = self
            .peers
            .iter()
            .filter(|(_, peer)| peer.last_trip().is_some());
        Latency {
            disk: self.last_fsync.max(self.delay),
            keystore: None,
            rtts: measured
                .map(|(id, peer)| (*id, peer.uncapped_rtt()))
                .collect(),
        }
    }

    pub(super) fn latencies(&self, times: &Times) -> Latencies {
        let latency = |id| match self.peers.get(&id) {
            // An older version reports nothing, so assume that its disk is like ours.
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
            quorum: self.quorum_size().unwrap_or_default(),
        }
    }

    /// Returns the extra time that slow disks add to an election of `candidate`. Interrupting the election sooner
    /// would only start the same writes over.
    pub(super) fn election_allowance(&self, candidate: u64, times: &Times) -> Duration {
        if !self.keeps_up(candidate) || mutant::active(Mutant::ElectionIgnoresDisks) {
            return Duration::ZERO;
        }
        self.latencies(times)
            .election(candidate)
            .min(times.stuck().saturating_mul(3))
    }

    /// Returns whether a node stores and applies entries in time.
    ///
    /// **Invariant:** this one predicate decides whether a node is fast enough to count toward fault tolerance, to be
    /// chosen as a successor, and to be waited for in an election. So a node that counts can also take over.
    pub(super) fn keeps_up(&self, node: u64) -> bool {
        !self.stuck.contains_key(&node)
    }

    /// Returns whether this node is stuck.
    pub(crate) fn is_stuck(&self) -> bool {
        self.me.is_some_and(|me| self.stuck.contains_key(&me))
    }

    pub(super) fn is_only_voter(&self) -> bool {
        self.voters.len() == 1 && self.me.is_some_and(|me| self.voters.contains(&me))
    }

    /// Returns whether this node will be removed, or was removed.
    #[must_use]
    pub fn is_leaving(&self) -> bool {
        let own = self.me.and_then(|me| self.nodes.get(&me));
        own.is_some_and(|own| own.status >= NodeStatus::Leaving)
    }

    /// Returns the leader if a majority follows it, as far as this node knows. A node that is left
    /// alone keeps the last leader, or itself, in [`leader`](Self::leader).
    #[must_use]
    pub fn followed_leader(&self, times: &Times) -> Option<u64> {
        let leader = self.leader?;
        let is_followed = if self.me == Some(leader) {
            let limit = self.plus_round_trips(
                times
                    .election_max
                    .saturating_add(self.quorum_fsync)
                    .saturating_mul(2),
                4,
            );
            // The only voter is a majority, and nobody acknowledges its heartbeats.
            self.voters.len() == 1 || self.quorum_ack_at.is_some_and(|at| at.elapsed() < limit)
        } else {
            let peer = self.peers.get(&leader)?;
            let has_majority = Some(self.reached_by(leader).len()) >= self.quorum_size();
            peer.liveness(times).is_responsive() && peer.untrusted_because.is_none() && has_majority
        };
        is_followed.then_some(leader)
    }

    /// Returns how many voters may fail while the others keep signing. There must be a leader. A majority must store entries, reach and trust
    /// each other, and have each key, or enough shares of it. `own` is what this node can do. Returns `None` if no
    /// majority responds.
    #[must_use]
    pub fn may_fail(&self, own: &Capabilities, times: &Times) -> Option<usize> {
        let (mut working, majority) = (self.responding(own, times), self.quorum_size()?);
        working.len().checked_sub(majority)?;
        working.retain(|id, _| self.followed_leader(times).is_some() && self.keeps_up(*id));
        let partners = |id: u64, among: &BTreeMap<u64, Capabilities>| {
            let is_linked = |other: u64| {
                (self.reaches(id, other) && self.reaches(other, id))
                    || mutant::active(Mutant::ReachNotChecked)
            };
            let trusted = self.trusted_by(id).into_iter();
            trusted
                .filter(|other| among.contains_key(other) && is_linked(*other))
                .count()
        };
        let all = working.clone();
        working.retain(|id, _| partners(*id, &all) >= majority);
        let fewest = working.keys().map(|id| partners(*id, &working)).min();
        let spare = fewest.unwrap_or_default().saturating_sub(majority);

        // A node that can't take over still votes, but it is no standby for a failed keystore.
        working.retain(|id, node| self.leader == Some(*id) || node.can_take_over());
        let keys = own.can_sign.keys();
        let for_keys =
            keys.map(|key| shares::key_fault_tolerance(key, &working).unwrap_or_default());
        Some(for_keys.fold(spare, usize::min))
    }

    /// Returns what each responding voter can do. `own` is that of this node.
    pub(crate) fn responding(
        &self,
        own: &Capabilities,
        times: &Times,
    ) -> BTreeMap<u64, Capabilities> {
        let node = |id| match self.me == Some(id) {
            true => Some((id, own.clone())),
            false => Some((id, Capabilities::of_trusted(self.peers.get(&id)?)?)),
        };
        self.responding_voters(times).filter_map(node).collect()
    }

    pub(crate) fn responding_voters(&self, times: &Times) -> impl Iterator<Item = u64> {
        let runs = |peer: &PeerState| {
            peer.liveness(times).is_responsive() && peer.running_boot().is_some()
        };
        let voters = self.voters.iter().copied();
        voters.filter(move |id| self.me == Some(*id) || self.peers.get(id).is_some_and(runs))
    }

    /// Returns the voters that trust the present boot of a node and are trusted by it, with the node itself.
    pub(crate) fn trusted_by(&self, node: u64) -> BTreeSet<u64> {
        let boot = |id| self.peers.get(&id).and_then(PeerState::running_boot);
        let trusts = |from: u64, to: u64| match self.peers.get(&from) {
            None => boot(to).is_some(),
            Some(peer) if self.me == Some(to) => peer.trusts_this_node(),
            Some(peer) => boot(to).is_some_and(|boot| peer.trusts(to, boot)),
        };
        let voters = self
            .voters
            .iter()
            .copied()
            .filter(|id| *id == node || (trusts(*id, node) && trusts(node, *id)));
        voters.collect()
    }

    fn quorum_size(&self) -> Option<usize> {
        self.voters.len().checked_div(2)?.checked_add(1)
    }

    /// Returns whether this node is leaving, and its vote is no longer needed.
    ///
    /// **Invariant:** a node leaves only when neither the committed membership nor a newer one in its
    /// log contains it. The newer one may need its vote, or may never be committed.
    pub(super) fn has_left(&self) -> bool {
        let Some(me) = self.me.filter(|_| !self.committed_voters.is_empty()) else {
            return false;
        };
        let votes = self.committed_voters.contains(&me) || self.voters.contains(&me);
        self.is_leaving() && !votes && !self.is_leader
    }

    /// Returns the capabilities of the other voters that haven't exited and whose liveness is `worst` or better.
    pub(super) fn live_voters(
        &self,
        worst: Liveness,
        times: &Times,
    ) -> BTreeMap<u64, Capabilities> {
        let peers = self
            .peers
            .iter()
            .filter(|(id, _)| self.voters.contains(id))
            .filter(|(_, peer)| !peer.has_ended());
        let alive = peers.filter(|(_, peer)| peer.liveness(times) <= worst);
        let capabilities = alive.filter_map(|(id, peer)| {
            let mut capabilities = Capabilities::of(peer)?;
            capabilities.reached_by = self.reached_by(*id);
            Some((*id, capabilities))
        });
        capabilities.collect()
    }

    /// Returns whether the hellos of one node get an answer from another, as far as this node knows.
    pub(crate) fn reaches(&self, from: u64, to: u64) -> bool {
        match self.peers.get(&from) {
            Some(peer) => {
                let hello = peer.trusted_hello();
                hello.is_none_or(|hello| !hello.unreachable.contains(&to))
            }
            None => !self.unreachable.contains(&to),
        }
    }

    /// Returns the voters that can reach a node, as far as this node knows. A silent voter cannot
    /// say that, so it counts if the node can reach the voter.
    pub(crate) fn reached_by(&self, node: u64) -> BTreeSet<u64> {
        let voters = self.voters.iter().copied();
        let reached_by = voters.filter(|id| match self.silent.contains(id) {
            true => self.reaches(node, *id),
            false => self.reaches(*id, node),
        });
        reached_by.collect()
    }

    /// Returns the voters that can take over: they follow this leader, and a majority trusts them. A leader
    /// that `is_stopping` does not count for that majority.
    pub(super) fn successors(
        &self,
        times: &Times,
        is_stopping: bool,
    ) -> BTreeMap<u64, Capabilities> {
        let stays = |id: &&u64| match self.peers.get(id) {
            Some(peer) => !peer.has_ended(),
            None => !is_stopping,
        };
        let staying = self.voters.iter().filter(stays).count();
        // If no majority stays, waiting for one would only delay the stop.
        let needed = self.quorum_size().unwrap_or_default().min(staying);
        let latencies = self.latencies(times);
        let mut successors = self.live_voters(Liveness::Fresh, times);
        successors.retain(|id, _| {
            // A hello is not enough: the last one of the previous leader may be younger than this leadership.
            let acked_at = self.acked_at.get(id);
            let append = latencies
                .rtt(self.me.unwrap_or_default(), *id)
                .saturating_add(latencies.disk(*id));
            let limit = self
                .plus_round_trips(times.election_max, 3)
                .max(append.saturating_mul(3));
            let follows = acked_at.is_some_and(|at| at.elapsed() < limit) && self.keeps_up(*id);
            follows && self.trusted_by(*id).iter().filter(stays).count() >= needed
        });
        successors
    }
}
