//! Withholds this node's vote from candidates that may be missing committed entries.
//!
//! Peers detect a rolled-back disk from its status messages (hellos), but those are sent only twice
//! a second. A node that has lost less than that looks healthy, and could help elect a leader that
//! also lacks the lost entries. To let a node that still has them win instead, every node goes
//! through three phases after it starts:
//!
//! 1. It votes for nobody until it has heard from every other voter, or a timeout has passed.
//! 2. It votes only for candidates whose log is as long as the longest durable log among the live
//!    voters, until its own log has caught up with that one.
//! 3. From then on, it votes for any candidate that has every entry known to be committed.
//!
//! A node applies the same rules to itself before it stands for election. They only withhold votes,
//! so Raft's safety is unaffected, and the voter with the longest log always qualifies. Phase 2
//! ignores learners, which may have a longer log but can't be elected.
//!
//! Phase 2 compares durable logs because an entry can be committed before any surviving node knows
//! that it is. It considers only live voters, since waiting for an uncommitted entry that only a
//! dead node has would block every election. A committed entry, by contrast, stays required even
//! after the peer that reported it has failed. "Longest" follows Raft's ordering: by the last
//! entry's term, and then by its index.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use parking_lot::Mutex;
use raft_store::types::LogId;
use rules::NodeId;
use tokio::time::Instant;

use super::peer_table::{PeerState, PeerTable, describe_log_end};

/// Tracks this node's startup phase, and checks candidates against that phase's rule.
#[derive(Debug)]
pub struct CandidateFilter {
    peers: PeerTable,
    started: Instant,
    timeout: Duration,
    other_voters: Mutex<BTreeSet<NodeId>>,
    /// Set when phase 1 ends.
    has_heard_voters: AtomicBool,
    /// Set when phase 2 ends.
    has_caught_up: AtomicBool,
}

/// Why this node won't vote for a candidate.
#[derive(Clone, Debug, Eq, PartialEq, thiserror::Error)]
pub enum CandidateRejected {
    #[error("this node has just started and has not heard from every other voter")]
    WaitingForVoters,
    #[error(
        "the candidate's log ends at {}, but another node's log reaches {required}",
        describe_log_end(*.last)
    )]
    Behind {
        /// Where the candidate's log ends.
        last: Option<LogId>,
        /// The last entry that it must have.
        required: LogId,
    },
}

impl CandidateFilter {
    /// Creates a filter in phase 1. `timeout` limits that phase, and is also how long a voter
    /// counts as live after its last hello.
    pub fn new(peers: PeerTable, timeout: Duration) -> Self {
        Self {
            peers,
            started: Instant::now(),
            timeout,
            other_voters: Mutex::default(),
            has_heard_voters: AtomicBool::new(false),
            has_caught_up: AtomicBool::new(false),
        }
    }

    /// Advances to a later phase if possible, given the last entry on this node's disk. The filter
    /// never returns to an earlier phase.
    pub fn update(&self, other_voters: BTreeSet<NodeId>, own_durable: Option<LogId>) {
        let peers = self.peers.all();

        let heard_from_all = other_voters
            .iter()
            .all(|id| peers.get(id).and_then(PeerState::trusted_hello).is_some());
        if heard_from_all || self.started.elapsed() >= self.timeout {
            self.has_heard_voters.store(true, Ordering::Relaxed);
        }

        *self.other_voters.lock() = other_voters;
        if self.has_heard_voters.load(Ordering::Relaxed)
            && own_durable >= self.longest_durable_log(&peers)
        {
            self.has_caught_up.store(true, Ordering::Relaxed);
        }
    }

    /// Checks whether this node can vote for a candidate whose log ends at `last`.
    pub fn check(&self, last: Option<LogId>) -> Result<(), CandidateRejected> {
        if !self.has_heard_voters.load(Ordering::Relaxed) {
            return Err(CandidateRejected::WaitingForVoters);
        }

        let peers = self.peers.all();
        let mut required = peers
            .values()
            .filter_map(PeerState::trusted_hello)
            .filter_map(|hello| hello.committed)
            .max();
        if !self.has_caught_up.load(Ordering::Relaxed) {
            required = required.max(self.longest_durable_log(&peers));
        }

        if let Some(required) = required
            && last < Some(required)
        {
            return Err(CandidateRejected::Behind { last, required });
        }
        Ok(())
    }

    /// Returns the end of the longest log that another live voter has on disk.
    fn longest_durable_log(&self, peers: &BTreeMap<NodeId, PeerState>) -> Option<LogId> {
        self.other_voters
            .lock()
            .iter()
            .filter_map(|id| peers.get(id))
            .filter(|peer| peer.age().is_some_and(|age| age < self.timeout))
            .filter_map(PeerState::trusted_hello)
            .filter_map(|hello| hello.durable)
            .max()
    }
}

#[cfg(test)]
pub(crate) mod tests {
    use raft_store::data_dir::DataDir;
    use raft_store::hello::{Boot, Hello};
    use rules::ClusterId;
    use rules::health::{DiskHealth, Power};
    use rules::member::Fingerprint;

    use super::*;
    use crate::peers::peer_table::NumberedHello;
    use crate::peers::transport::Peer;
    use crate::peers::trust::PeerTrust;

    const TIMEOUT: Duration = Duration::from_hours(1);

    pub(crate) fn id(term: u64, index: u64) -> Option<LogId> {
        Some(LogId {
            leader_id: term.into(),
            index,
        })
    }

    /// Returns a hello from a peer's first boot.
    pub(crate) fn hello(peer: u64, committed: Option<LogId>, durable: Option<LogId>) -> Hello {
        Hello {
            cluster: ClusterId([0; 16]),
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
            version: rules::names::Version::current(),
            clock: Duration::ZERO,
            raw_extensions: BTreeMap::new(),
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
            // Avoid /tmp, because it is often a tmpfs, which a node refuses to use.
            let executable = std::env::current_exe().unwrap();
            let root = tempfile::tempdir_in(executable.parent().unwrap()).unwrap();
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

        fn receive_hello(&self, peer: u64, committed: Option<LogId>, durable: Option<LogId>) {
            let hello = hello(peer, committed, durable);
            let key = hello.fingerprint;
            let hello = NumberedHello { sequence: 1, hello };
            let peer = Peer {
                id: NodeId(peer),
                key,
            };
            let trust =
                self.filter
                    .peers
                    .receive_hello(peer, ClusterId([0; 16]), &hello.decode(), None);
            assert_eq!(trust, PeerTrust::Trusted);
        }

        fn update(&self, own: Option<LogId>) {
            self.filter.update(BTreeSet::from([2, 3].map(NodeId)), own);
        }
    }

    #[test]
    fn a_starting_node_withholds_its_vote_until_it_hears_from_every_voter() {
        let node = Node::new(TIMEOUT);
        node.update(id(1, 5));
        assert_eq!(
            node.filter.check(id(9, 9)),
            Err(CandidateRejected::WaitingForVoters)
        );

        node.receive_hello(2, id(1, 5), id(1, 5));
        node.update(id(1, 5));
        assert_eq!(
            node.filter.check(id(9, 9)),
            Err(CandidateRejected::WaitingForVoters)
        );

        node.receive_hello(3, id(1, 5), id(1, 5));
        node.update(id(1, 5));
        assert_eq!(node.filter.check(id(1, 5)), Ok(()));
    }

    #[test]
    fn a_starting_node_stops_waiting_for_an_unreachable_voter() {
        let node = Node::new(Duration::ZERO);
        node.update(None);
        assert_eq!(node.filter.check(None), Ok(()));
    }

    /// Node 1's disk was rolled back to entry 5, node 3 is behind too, and only node 2 has entry 6.
    /// It does not know yet that entry 6 is committed.
    #[test]
    fn a_starting_node_votes_only_for_the_longest_log_r11() {
        let node = Node::new(TIMEOUT);
        node.receive_hello(2, id(1, 5), id(1, 6));

        node.receive_hello(3, id(1, 5), id(1, 5));
        node.update(id(1, 5));

        let last = id(1, 5);
        let required = id(1, 6).unwrap();
        assert_eq!(
            node.filter.check(last),
            Err(CandidateRejected::Behind { last, required })
        );
        assert_eq!(node.filter.check(id(1, 6)), Ok(()), "node 2 may win");
    }

    /// Node 4 has the longest log, but isn't a voter.
    #[test]
    fn a_learner_with_a_longer_log_does_not_block_elections_r38() {
        let node = Node::new(TIMEOUT);
        for (peer, durable) in [(2, id(1, 6)), (3, id(1, 5)), (4, id(1, 7))] {
            node.receive_hello(peer, id(1, 5), durable);
        }
        node.update(id(1, 5));
        assert_eq!(node.filter.check(id(1, 6)), Ok(()), "node 2 may win");
    }

    #[test]
    fn a_node_that_caught_up_requires_committed_entries() {
        let node = Node::new(TIMEOUT);
        node.receive_hello(2, id(1, 5), id(1, 7));

        node.receive_hello(3, id(1, 4), id(1, 4));
        node.update(id(1, 7));
        assert_eq!(node.filter.check(id(1, 5)), Ok(()));

        let last = id(1, 4);
        let required = id(1, 5).unwrap();
        assert_eq!(
            node.filter.check(last),
            Err(CandidateRejected::Behind { last, required })
        );
    }
}
