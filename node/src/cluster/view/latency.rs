//! Estimates how long each node would take to sign as the leader, or to be elected.
//!
//! Every node measures its own disk, keystore and links, and reports the results in its hellos.

use std::collections::BTreeMap;
use std::time::Duration;

use rules::NodeId;

use crate::hello::Latency;

/// A measurement that changes by less than this is considered unchanged.
const JITTER: Duration = Duration::from_millis(4);

/// The measurements of the voters that are running, including this node.
#[derive(Clone, Debug, Default)]
pub(in crate::cluster) struct Latencies {
    pub(in crate::cluster) nodes: BTreeMap<NodeId, Latency>,
    /// The number of voters in a quorum.
    pub(in crate::cluster) quorum: usize,
}

impl Latencies {
    /// Adopts new measurements, unless they differ only by jitter. A steady latency right at one of
    /// the policy's thresholds would otherwise cross it at some random moment.
    pub(in crate::cluster) fn update(&mut self, mut new: Self) {
        for (node, latency) in &mut new.nodes {
            let Some(old) = self.nodes.get(node) else {
                continue;
            };

            latency.disk = without_jitter(Some(old.disk), latency.disk);
            latency.keystore = latency
                .keystore
                .map(|time| without_jitter(old.keystore, time));
            for (peer, rtt) in &mut latency.rtts {
                *rtt = without_jitter(old.rtts.get(peer).copied(), *rtt);
            }
        }
        *self = new;
    }

    pub(in crate::cluster) fn disk(&self, node: NodeId) -> Duration {
        self.nodes
            .get(&node)
            .map_or(Duration::ZERO, |latency| latency.disk)
    }

    pub(in crate::cluster) fn keystore(&self, node: NodeId) -> Option<Duration> {
        self.nodes.get(&node)?.keystore
    }

    /// Returns the round-trip time between two nodes. If both ends have measured it, the worse
    /// result counts.
    pub(in crate::cluster) fn rtt(&self, from: NodeId, to: NodeId) -> Duration {
        if from == to {
            return Duration::ZERO;
        }

        let measured = |from, to| self.nodes.get(&from)?.rtts.get(&to).copied();
        if let Some(rtt) = measured(from, to).max(measured(to, from)) {
            return rtt;
        }

        // An unmeasured link must not look attractive, so treat it like the worst measured one.
        self.nodes
            .values()
            .flat_map(|latency| latency.rtts.values())
            .max()
            .copied()
            .unwrap_or_default()
    }

    /// Returns how long `leader` takes to get an entry onto the disks of a quorum, which needn't
    /// include its own.
    pub(in crate::cluster) fn commit(&self, leader: NodeId) -> Duration {
        self.until_quorum(|node| self.rtt(leader, node).saturating_add(self.disk(node)))
    }

    /// Returns the part of a commit that no choice of leader can avoid.
    pub(in crate::cluster) fn quorum_fsync(&self) -> Duration {
        self.until_quorum(|node| self.disk(node))
    }

    /// Returns how long an election of `candidate` waits for disks before the first heartbeat. The
    /// candidate stores its vote, the voters store theirs, and the candidate then stores that it
    /// has won.
    ///
    /// A write that took longer than `stuck_threshold` adds nothing. Either that disk has recovered
    /// and needs no extra time, or it is still too slow to commit a watermark in time.
    pub(in crate::cluster) fn election(
        &self,
        candidate: NodeId,
        stuck_threshold: Duration,
    ) -> Duration {
        let voters = self.until_quorum(|node| {
            if node == candidate {
                Duration::ZERO
            } else {
                self.disk(node)
            }
        });

        [self.disk(candidate), voters, self.disk(candidate)]
            .into_iter()
            .filter(|write| *write <= stuck_threshold)
            .sum()
    }

    /// Returns when the fastest quorum has finished, given the time that each node needs.
    fn until_quorum(&self, time: impl Fn(NodeId) -> Duration) -> Duration {
        let mut times: Vec<Duration> = self.nodes.keys().copied().map(time).collect();
        times.sort_unstable();
        times.truncate(self.quorum);
        times.pop().unwrap_or_default()
    }
}

fn without_jitter(old: Option<Duration>, new: Duration) -> Duration {
    old.filter(|old| old.abs_diff(new) < JITTER).unwrap_or(new)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn jitter_is_ignored_but_a_gradual_change_is_not() {
        let mut latencies = Latencies::default();
        for (measured_ms, expected_ms) in
            [(499, 499), (501, 499), (497, 499), (502, 499), (503, 503)]
        {
            let latency = Latency {
                disk: Duration::from_millis(measured_ms),
                // Another measurement changes every time.
                keystore: Some(Duration::from_secs(measured_ms)),
                ..Latency::default()
            };
            latencies.update(Latencies {
                nodes: [(NodeId(1), latency)].into(),
                quorum: 1,
            });
            assert_eq!(latencies.disk(NodeId(1)).as_millis(), expected_ms);
        }
    }

    #[test]
    fn an_election_allows_for_slow_writes_but_not_for_hung_ones() {
        let stuck_threshold = Duration::from_secs(2);

        // The first node is the candidate.
        for (disks_ms, expected_ms) in [
            ([700, 10, 400], 1410),
            ([10, 5000, 400], 420),
            ([5000, 10, 400], 10),
            ([10, 5000, 5000], 20),
        ] {
            let disks = disks_ms.map(|millis| Latency {
                disk: Duration::from_millis(millis),
                ..Latency::default()
            });
            let latencies = Latencies {
                nodes: (1..).map(NodeId).zip(disks).collect(),
                quorum: 2,
            };

            let allowance = latencies.election(NodeId(1), stuck_threshold);
            assert_eq!(allowance.as_millis(), expected_ms, "{disks_ms:?}");
        }
    }
}
