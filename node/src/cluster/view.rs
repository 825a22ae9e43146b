//! What a node knows of its cluster, for forwarding, health, metrics and `quorate status`.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use raft_store::member::Member;
use raft_store::state::{NodeRecord, NodeStatus};
use tokio::time::Instant;

use super::{Capabilities, StateCheck, peer_timeout, shares};
use crate::config::Times;
use crate::peers::peer_table::PeerState;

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
    /// All members.
    pub members: BTreeMap<u64, Member>,
    /// The members that vote.
    pub voters: BTreeSet<u64>,
    /// The nodes that this one cannot reach.
    pub unreachable: BTreeSet<u64>,
    /// The members that have sent no hello for so long that the others know it too.
    pub silent: BTreeSet<u64>,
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
            let limit = times.election_max.saturating_mul(2);
            // The only voter is a majority, and nobody acknowledges its heartbeats.
            self.voters.len() == 1 || self.quorum_ack_at.is_some_and(|at| at.elapsed() < limit)
        } else {
            let peer = self.peers.get(&leader)?;
            let has_majority = Some(self.reached_by(leader).len()) >= self.majority();
            responds(peer, times) && peer.untrusted_because.is_none() && has_majority
        };
        is_followed.then_some(leader)
    }

    /// Returns how many voters may fail while the others keep signing: a majority must respond and trust each
    /// other, and they must have each key, or enough shares of it. `own` is what this node can do. Returns `None`
    /// if this node reaches no majority.
    #[must_use]
    pub fn may_fail(&self, own: &Capabilities, times: &Times) -> Option<usize> {
        let responding = self.responding(own, times);
        let majority = self.majority()?;
        let spare = responding.len().checked_sub(majority)?;
        let ids: BTreeSet<u64> = self.responding_voters(times).collect();
        let trusting = |id: &u64| self.trusted_by(*id).intersection(&ids).count();
        let fewest = ids.iter().map(trusting).min().unwrap_or_default();
        let spare = spare.min(fewest.saturating_sub(majority));
        let keys = own.can_sign.keys();
        let for_keys = keys.map(|key| shares::spare(key, &responding).unwrap_or_default());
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
            false => Some((id, Capabilities::of(self.peers.get(&id)?.trusted_hello()?))),
        };
        self.responding_voters(times).filter_map(node).collect()
    }

    fn responding_voters(&self, times: &Times) -> impl Iterator<Item = u64> {
        let runs = |peer: &PeerState| responds(peer, times) && peer.running_boot().is_some();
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
        let voters = self.voters.iter().copied();
        let voters = voters.filter(|id| *id == node || (trusts(*id, node) && trusts(node, *id)));
        voters.collect()
    }

    fn majority(&self) -> Option<usize> {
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

    /// Returns the capabilities of the other voters whose last hello is younger than `timeout`.
    pub(super) fn alive(&self, timeout: Duration) -> BTreeMap<u64, Capabilities> {
        let peers = self.peers.iter().filter(|(id, _)| self.voters.contains(id));
        let peers = peers.filter(|(_, peer)| !peer.has_ended());
        let alive = peers.filter(|(_, peer)| peer.age().is_some_and(|age| age < timeout));
        let capabilities = alive.filter_map(|(id, peer)| {
            let mut capabilities = Capabilities::of(peer.hello.as_ref()?);
            capabilities.reached_by = self.reached_by(*id);
            Some((*id, capabilities))
        });
        capabilities.collect()
    }

    /// Returns the voters that can reach a node, as far as this node knows. A silent voter cannot
    /// say that, so it counts if the node can reach the voter.
    pub(super) fn reached_by(&self, node: u64) -> BTreeSet<u64> {
        let reaches = |from: u64, to: u64| match self.peers.get(&from) {
            Some(peer) => {
                let hello = peer.trusted_hello();
                hello.is_none_or(|hello| !hello.unreachable.contains(&to))
            }
            None => !self.unreachable.contains(&to),
        };
        let voters = self.voters.iter().copied();
        let reached_by = voters.filter(|id| match self.silent.contains(id) {
            true => reaches(node, *id),
            false => reaches(*id, node),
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
        let needed = self.majority().unwrap_or_default().min(staying);
        let mut successors = self.alive(peer_timeout(times));
        successors.retain(|id, _| {
            // A hello is not enough: the last one of the previous leader may be younger than this leadership.
            let acked_at = self.acked_at.get(id);
            let follows = acked_at.is_some_and(|at| at.elapsed() < times.election_max);
            follows && self.trusted_by(*id).iter().filter(stays).count() >= needed
        });
        successors
    }
}

/// Returns whether a peer has sent a hello a moment ago.
pub(crate) fn responds(peer: &PeerState, times: &Times) -> bool {
    let limit = times.hello_interval.saturating_mul(4);
    peer.age().is_some_and(|age| age < limit)
}

#[cfg(test)]
mod tests {
    use raft_store::codec;
    use raft_store::data_dir::PeerRecords;
    use raft_store::hello::Boot;
    use tezos::PublicKeyHash;

    use super::*;
    use crate::peers::candidate_filter::tests::{hello, id};
    use crate::peers::peer_table::{NumberedHello, PeerTable, TRUSTED_TAG};
    use crate::peers::transport::Peer;
    use crate::peers::trust::PeerTrust;

    fn key() -> PublicKeyHash {
        PublicKeyHash::from_bytes(&[0; 21]).unwrap()
    }

    /// Returns a peer that has just sent a hello, and can sign.
    fn peer(unreachable: &[u64]) -> PeerState {
        peer_with(unreachable, BTreeMap::new())
    }

    fn peer_with(unreachable: &[u64], more: BTreeMap<u8, Vec<u8>>) -> PeerState {
        let mut hello = hello(2, id(1, 1), id(1, 1));
        hello.more = more;
        hello.unreachable = unreachable.iter().copied().collect();
        hello.can_sign = [(key(), true)].into();
        let table = PeerTable::new(PeerRecords::default(), Duration::ZERO);
        let key = hello.fingerprint;
        let numbered = NumberedHello { sequence: 1, hello };
        table.receive_hello(Peer { id: 2, key }, [0; 16], &numbered, None);
        table.record_exchange(2, String::new(), PeerTrust::Trusted, Duration::ZERO);
        table.all().remove(&2).unwrap()
    }

    #[test]
    fn a_restarted_node_counts_only_when_the_third_one_trusts_it_too() {
        let now = peer(&[]).running_boot().unwrap();
        let before = Boot { counter: 0, ..now };
        for (trusted, may_fail, after_stop) in [(before, 0, 0), (now, 1, 2)] {
            let boots = codec::encode(&BTreeMap::from([(2_u64, trusted)])).unwrap();
            let third = peer_with(&[], [(TRUSTED_TAG, boots)].into());
            let view = View {
                me: Some(1),
                voters: [1, 2, 3].into(),
                peers: [(2, peer(&[])), (3, third)].into(),
                acked_at: [(2, Instant::now()), (3, Instant::now())].into(),
                ..View::default()
            };
            let times = Times {
                hello_interval: Duration::from_secs(600),
                election_max: Duration::from_secs(600),
                ..Times::default()
            };
            assert_eq!(
                view.may_fail(&Capabilities::default(), &times),
                Some(may_fail)
            );
            assert_eq!(view.successors(&times, true).len(), after_stop);
            assert_eq!(view.successors(&times, false).len(), 2);
        }
    }

    #[test]
    fn a_leader_that_no_majority_follows_is_none() {
        let mut view = View {
            me: Some(1),
            leader: Some(2),
            voters: (1..=5).collect(),
            silent: [3, 4, 5].into(),
            peers: [(2, peer(&[]))].into(),
            ..View::default()
        };
        let times = Times::default();
        assert_eq!(view.followed_leader(&times), Some(2));
        view.peers = [(2, peer(&[3, 4, 5]))].into();
        assert_eq!(view.followed_leader(&times), None);
        // This node is left alone, and still has the last leader: itself.
        view.leader = Some(1);
        assert_eq!(view.followed_leader(&times), None);
        view.quorum_ack_at = Some(Instant::now());
        assert_eq!(view.followed_leader(&times), Some(1));
    }

    #[test]
    fn nodes_may_fail_if_others_respond_and_have_the_keys() {
        let mut view = View {
            me: Some(1),
            voters: [1, 2, 3].into(),
            peers: [(2, peer(&[])), (3, peer(&[]))].into(),
            ..View::default()
        };
        let times = Times::default();
        let may_fail = |view: &View, has_key| {
            let own = Capabilities {
                can_sign: [(key(), has_key)].into(),
                ..Capabilities::default()
            };
            view.may_fail(&own, &times)
        };
        assert_eq!(may_fail(&view, false), Some(1));
        let long_ago = Instant::now().checked_sub(Duration::from_secs(10));
        view.peers.get_mut(&3).unwrap().hello_at = long_ago;
        assert_eq!(may_fail(&view, true), Some(0));
        view.peers.clear();
        assert_eq!(may_fail(&view, true), None);
    }

    #[test]
    fn a_node_that_leaves_stays_while_its_vote_may_be_needed() {
        let leaving = NodeRecord {
            member: Member::default(),
            status: NodeStatus::Leaving,
        };
        let mut view = View {
            me: Some(4),
            nodes: [(4, leaving)].into(),
            committed_voters: [1].into(),
            voters: [1, 4].into(),
            ..View::default()
        };
        assert!(!view.has_left(), "the next membership needs it");
        view.voters = [1].into();
        assert!(view.has_left());
        view.committed_voters = [4].into();
        assert!(
            !view.has_left(),
            "the next membership may never be committed"
        );
    }
}
