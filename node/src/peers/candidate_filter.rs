//! Decides which candidates get this node's vote, and whether it may become a candidate itself.
//!
//! Peers exchange hellos twice a second. If a disk was rolled back by less than that, no peer has
//! seen the entries that it lost, so the node looks healthy. Another node may still have them. So
//! after a start, a node:
//!
//! 1. votes for nobody until it has heard from every other voter, or a timeout has passed;
//! 2. votes only for candidates whose log is as long as the longest one that a live voter has on
//!    disk, until its own log is that long too;
//! 3. from then on, votes for candidates that have every entry known to be committed.
//!
//! It applies the same rules to itself before it becomes a candidate. The rules only withhold
//! votes, so Raft stays safe. The voter with the longest log always passes, so there can always be
//! a leader. A node that does not vote yet may have a longer log, but it cannot lead.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use parking_lot::Mutex;
use raft_store::hello::Hello;
use raft_store::types::LogId;
use tokio::time::Instant;

use super::peer_table::{PeerState, PeerTable, describe_log_end};

/// Decides which candidates may win. This node can be one of them.
#[derive(Debug)]
pub struct CandidateFilter {
    peers: PeerTable,
    started: Instant,
    timeout: Duration,
    /// The other voters.
    others: Mutex<BTreeSet<u64>>,
    /// Step 1 is over.
    has_heard_voters: AtomicBool,
    /// Step 2 is over.
    has_caught_up: AtomicBool,
}

/// Why a candidate gets no vote.
#[derive(Clone, Debug, Eq, PartialEq, thiserror::Error)]
pub enum CandidateRejected {
    /// This node has just started.
    #[error("this node has just started and has not heard from every other voter")]
    WaitingForVoters,
    /// Another node has a longer log.
    #[error("the candidate's log ends at {}, that of another node at {required}", describe_log_end(*.last))]
    Behind {
        /// Where the candidate's log ends.
        last: Option<LogId>,
        /// The last entry that it must have.
        required: LogId,
    },
}

impl CandidateFilter {
    /// Creates the filter of a node that starts now. It waits for hellos for up to `timeout`. A
    /// peer counts as alive for the same time after its last hello.
    pub fn new(peers: PeerTable, timeout: Duration) -> Self {
        Self {
            peers,
            started: Instant::now(),
            timeout,
            others: Mutex::default(),
            has_heard_voters: AtomicBool::new(false),
            has_caught_up: AtomicBool::new(false),
        }
    }

    /// Checks whether this node, whose log is on disk up to `own`, has heard from the `others` and
    /// has caught up with them. It never goes back a step.
    pub fn update(&self, others: BTreeSet<u64>, own: Option<LogId>) {
        let peers = self.peers.all();
        let heard = |id| {
            peers
                .get(id)
                .is_some_and(|peer| peer.trusted_hello().is_some())
        };
        if others.iter().all(heard) || self.started.elapsed() >= self.timeout {
            self.has_heard_voters.store(true, Ordering::Relaxed);
        }
        *self.others.lock() = others;
        if self.has_heard_voters.load(Ordering::Relaxed) && own >= self.durable(&peers) {
            self.has_caught_up.store(true, Ordering::Relaxed);
        }
    }

    /// Checks that a candidate whose log ends at `last` may lead.
    pub fn check(&self, last: Option<LogId>) -> Result<(), CandidateRejected> {
        if !self.has_heard_voters.load(Ordering::Relaxed) {
            return Err(CandidateRejected::WaitingForVoters);
        }
        let peers = self.peers.all();
        let hellos = peers.values().filter_map(PeerState::trusted_hello);
        let mut required = hellos.filter_map(|hello| hello.committed).max();
        if !self.has_caught_up.load(Ordering::Relaxed) {
            required = required.max(self.durable(&peers));
        }
        match required {
            Some(required) if last < Some(required) => {
                Err(CandidateRejected::Behind { last, required })
            }
            Some(_) | None => Ok(()),
        }
    }

    /// Returns the end of the longest log that a live voter has on disk.
    fn durable(&self, peers: &BTreeMap<u64, PeerState>) -> Option<LogId> {
        let others = self.others.lock();
        let voters = others.iter().filter_map(|id| peers.get(id));
        let alive =
            voters.filter(|peer| peer.hello_at.is_some_and(|at| at.elapsed() < self.timeout));
        alive
            .filter_map(PeerState::trusted_hello)
            .filter_map(|hello: &Hello| hello.durable)
            .max()
    }
}

#[cfg(test)]
pub(crate) mod tests {
    use raft_store::data_dir::DataDir;
    use raft_store::hello::Boot;
    use rules::member::Fingerprint;
    use rules::member::{DiskHealth, Power};

    use super::*;
    use crate::peers::peer_table::NumberedHello;
    use crate::peers::transport::Peer;
    use crate::peers::trust::PeerTrust;

    const TIMEOUT: Duration = Duration::from_secs(3600);

    pub(crate) fn id(term: u64, index: u64) -> Option<LogId> {
        Some(LogId {
            leader_id: term.into(),
            index,
        })
    }

    /// Returns a hello of the first boot of a peer.
    pub(crate) fn hello(peer: u64, committed: Option<LogId>, durable: Option<LogId>) -> Hello {
        Hello {
            cluster: [0; 16],
            fingerprint: Fingerprint([u8::try_from(peer).unwrap(); 32]),
            boot: Boot {
                counter: 1,
                nonce: [0; 16],
            },
            committed,
            durable,
            applied: None,
            state: None,
            outstanding: None,
            vote: None,
            formats: vec![1],
            can_sign: BTreeMap::new(),
            power: Power::Unknown,
            disk: DiskHealth::Healthy,
            draining: false,
            unreachable: BTreeSet::new(),
            address: "n1:7101".parse().unwrap(),
            peer_addresses: BTreeMap::new(),
            version: "0".parse().unwrap(),
            clock: Duration::ZERO,
            more: BTreeMap::new(),
        }
    }

    /// Node 1, started on a new data directory. Its peers are nodes 2 and 3.
    struct Node {
        filter: CandidateFilter,
        _data_dir: DataDir,
        _root: tempfile::TempDir,
    }

    impl Node {
        fn new(timeout: Duration) -> Self {
            // Not in /tmp, which is often a tmpfs: a node refuses that.
            let own = std::env::current_exe().unwrap();
            let root = tempfile::tempdir_in(own.parent().unwrap()).unwrap();
            let path = root.path().join("data");
            DataDir::create(&path).unwrap();
            let data_dir = DataDir::open(&path, None).unwrap();
            let peers = PeerTable::new(data_dir.peer_records().clone(), TIMEOUT);
            Self {
                filter: CandidateFilter::new(peers, timeout),
                _data_dir: data_dir,
                _root: root,
            }
        }

        fn hears(&self, peer: u64, committed: Option<LogId>, durable: Option<LogId>) {
            let hello = hello(peer, committed, durable);
            let key = hello.fingerprint;
            let hello = NumberedHello { sequence: 1, hello };
            let peer = Peer { id: peer, key };
            let trust = self
                .filter
                .peers
                .receive_hello(peer, [0; 16], &hello.decode(), None);
            assert_eq!(trust, PeerTrust::Trusted);
        }

        fn updates(&self, own: Option<LogId>) {
            self.filter.update(BTreeSet::from([2, 3]), own);
        }
    }

    #[test]
    fn a_starting_node_withholds_its_vote_until_it_hears_from_every_voter() {
        let node = Node::new(TIMEOUT);
        node.updates(id(1, 5));
        assert_eq!(
            node.filter.check(id(9, 9)),
            Err(CandidateRejected::WaitingForVoters)
        );
        node.hears(2, id(1, 5), id(1, 5));
        node.updates(id(1, 5));
        assert_eq!(
            node.filter.check(id(9, 9)),
            Err(CandidateRejected::WaitingForVoters)
        );
        node.hears(3, id(1, 5), id(1, 5));
        node.updates(id(1, 5));
        assert_eq!(node.filter.check(id(1, 5)), Ok(()));
    }

    #[test]
    fn a_starting_node_stops_waiting_for_an_unreachable_voter() {
        let node = Node::new(Duration::ZERO);
        node.updates(None);
        assert_eq!(node.filter.check(None), Ok(()));
    }

    /// Node 1's disk was rolled back to entry 5, node 3 is behind too, and only node 2 has entry 6.
    /// It does not know yet that entry 6 is committed.
    #[test]
    fn a_starting_node_votes_only_for_the_longest_log_r11() {
        let node = Node::new(TIMEOUT);
        node.hears(2, id(1, 5), id(1, 6));
        node.hears(3, id(1, 5), id(1, 5));
        node.updates(id(1, 5));
        let (last, required) = (id(1, 5), id(1, 6).unwrap());
        assert_eq!(
            node.filter.check(last),
            Err(CandidateRejected::Behind { last, required })
        );
        assert_eq!(node.filter.check(id(1, 6)), Ok(()), "node 2 may win");
    }

    /// Node 4 has a copy of the log, and cannot lead.
    #[test]
    fn a_learner_with_a_longer_log_does_not_block_elections_r38() {
        let node = Node::new(TIMEOUT);
        for (peer, durable) in [(2, id(1, 6)), (3, id(1, 5)), (4, id(1, 7))] {
            node.hears(peer, id(1, 5), durable);
        }
        node.updates(id(1, 5));
        assert_eq!(node.filter.check(id(1, 6)), Ok(()), "node 2 may win");
    }

    #[test]
    fn a_node_that_caught_up_requires_committed_entries() {
        let node = Node::new(TIMEOUT);
        node.hears(2, id(1, 5), id(1, 7));
        node.hears(3, id(1, 4), id(1, 4));
        node.updates(id(1, 7));
        assert_eq!(node.filter.check(id(1, 5)), Ok(()));
        let (last, required) = (id(1, 4), id(1, 5).unwrap());
        assert_eq!(
            node.filter.check(last),
            Err(CandidateRejected::Behind { last, required })
        );
    }
}
