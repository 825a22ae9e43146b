//! Decides when the load balancer should stop preferring a slow node.
//!
//! HAProxy sends every request to the first ready node, and a tz4 baker makes six requests per
//! level, each on a new connection. A node can pass its health checks and still be too slow for
//! that. HAProxy can only compare a node with a fixed limit, which would also exclude a cluster that
//! is uniformly distant, so `connect --follow` compares the nodes with each other.
//!
//! **Invariant:** nodes are only reordered, never removed.
//!
//! **Invariant:** each node answers a probe by itself, so the order doesn't depend on who leads.
//! Leadership follows the requests, and the two could otherwise chase each other.

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

/// How often to time a request to each node. This is also the longest time that a probe can take.
pub const PROBE_INTERVAL: Duration = Duration::from_secs(1);

/// How many probes are compared. One of them can be an outlier.
const WINDOW: usize = 5;

/// The smallest difference per request that is worth a reload.
const DIFFERENCE_MIN: Duration = Duration::from_millis(60);

/// For how many rounds a demoted node must be the faster one to regain its place. The probation is
/// short at first, because a reboot also causes a demotion, and grows with each relapse.
const PROBATION_MIN: u32 = 15;
const PROBATION_GROWTH: u32 = 4;
const PROBATION_MAX: u32 = 960;

/// After this many good rounds, another demotion no longer counts as a relapse.
const MEMORY_ROUNDS: u32 = 3_600;

/// The recent response times of the nodes, which `K` identifies.
#[derive(Debug)]
pub struct ServerOrder<K> {
    times: BTreeMap<K, VecDeque<Duration>>,
    /// Keyed by the demoted node and the one that overtook it.
    demotions: BTreeMap<(K, K), Demotion>,
}

#[derive(Debug)]
struct Demotion {
    /// The best response time that the other node has sustained since.
    baseline: Duration,
    probation: u32,
    good_rounds: u32,
}

impl Demotion {
    const fn holds(&self) -> bool {
        self.good_rounds < self.probation
    }
}

/// The range of a node's recent response times, without the two extremes.
#[derive(Clone, Copy)]
struct Spread {
    low: Duration,
    high: Duration,
}

impl<K> Default for ServerOrder<K> {
    fn default() -> Self {
        Self {
            times: BTreeMap::new(),
            demotions: BTreeMap::new(),
        }
    }
}

impl<K: Clone + Ord> ServerOrder<K> {
    /// Records one round of probes, listed in the current order, and returns the new order.
    ///
    /// A node without a time refused the connection. HAProxy skips such a node at no cost, so it
    /// can keep its place while it restarts.
    pub fn update(&mut self, probes: &[(K, Option<Duration>)]) -> Vec<K> {
        self.record(probes);

        let mut order: Vec<K> = probes.iter().map(|(node, _)| node.clone()).collect();
        self.review_demotions(&order);

        for position in 0..order.len() {
            while let Some([ahead, behind @ ..]) = order.get(position..)
                && let Some(faster) = behind.iter().find(|node| self.should_overtake(node, ahead))
            {
                let faster = faster.clone();
                self.record_demotion(ahead, &faster);
                order.retain(|node| *node != faster);
                order.insert(position, faster);
            }
        }
        order
    }

    fn record(&mut self, probes: &[(K, Option<Duration>)]) {
        let mut previous = std::mem::take(&mut self.times);
        for (node, time) in probes {
            let Some(time) = time else { continue };

            let mut times = previous.remove(node).unwrap_or_default();
            times.push_front(*time);
            times.truncate(WINDOW);
            self.times.insert(node.clone(), times);
        }
    }

    fn record_demotion(&mut self, demoted: &K, other: &K) {
        let baseline = self
            .spread(other)
            .map_or(Duration::ZERO, |spread| spread.high);
        let pair = (demoted.clone(), other.clone());
        let probation = match self.demotions.get(&pair) {
            None => PROBATION_MIN,
            // The previous order couldn't be saved, so this is the same demotion again.
            Some(earlier) if earlier.holds() => earlier.probation,
            Some(earlier) => earlier.probation.saturating_mul(PROBATION_GROWTH),
        };

        let demotion = Demotion {
            baseline,
            probation: probation.min(PROBATION_MAX),
            good_rounds: 0,
        };
        self.demotions.insert(pair, demotion);
    }

    /// A demotion holds, so that a node with an intermittent fault doesn't keep coming back. It
    /// ends after the probation, or as soon as the other node has itself become much slower.
    fn review_demotions(&mut self, nodes: &[K]) {
        let mut demotions = std::mem::take(&mut self.demotions);
        demotions.retain(|(demoted, other), demotion| {
            if !nodes.contains(demoted) || !nodes.contains(other) {
                return false;
            }
            let Some(spread) = self.spread(other) else {
                return true;
            };

            demotion.baseline = demotion.baseline.min(spread.high);
            if demotion.holds() && !self.is_much_faster(demoted, other) {
                demotion.good_rounds = 0;
                return true;
            }
            demotion.good_rounds = demotion.good_rounds.saturating_add(1);
            if is_much_longer(spread.low, demotion.baseline) {
                demotion.good_rounds = demotion.good_rounds.max(demotion.probation);
            }
            demotion.good_rounds < MEMORY_ROUNDS
        });
        self.demotions = demotions;
    }

    fn should_overtake(&self, node: &K, ahead: &K) -> bool {
        let demotion = self.demotions.get(&(node.clone(), ahead.clone()));
        self.is_much_faster(node, ahead) && !demotion.is_some_and(Demotion::holds)
    }

    fn is_much_faster(&self, node: &K, other: &K) -> bool {
        let spreads = self.spread(node).zip(self.spread(other));
        spreads.is_some_and(|(node, other)| is_much_longer(other.low, node.high))
    }

    fn spread(&self, node: &K) -> Option<Spread> {
        let times = Vec::from(self.times.get(node)?.clone());
        let mut times: [Duration; WINDOW] = times.try_into().ok()?;
        times.sort_unstable();

        let [_, low, .., high, _] = times;
        Some(Spread { low, high })
    }
}

fn is_much_longer(time: Duration, other: Duration) -> bool {
    time.saturating_sub(other) > DIFFERENCE_MIN
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Probes nodes 0, 1 and 2 for 1,000 rounds, and returns each new order with its round. A time
    /// of 0 ms stands for a refused connection.
    fn changes(times_ms: impl Fn(u64) -> [u64; 3]) -> Vec<(u64, Vec<usize>)> {
        let mut state = ServerOrder::default();
        let mut order = vec![0, 1, 2];
        let mut changes = Vec::new();
        for round in 0..1000 {
            let times = times_ms(round).map(|ms| (ms > 0).then(|| Duration::from_millis(ms)));
            let probes: Vec<_> = order.iter().map(|node| (*node, times[*node])).collect();
            let next = state.update(&probes);
            if next != order {
                changes.push((round, next.clone()));
                order = next;
            }
        }
        changes
    }

    #[test]
    fn each_node_that_becomes_slow_goes_last_after_four_probes() {
        let found = changes(|round| match round {
            10..20 => [700, 1, 1],
            20..30 => [1, 700, 1],
            30..40 => [1, 1, 700],
            _ => [1, 1, 1],
        });
        assert_eq!(
            found,
            [
                (13, vec![1, 2, 0]),
                (23, vec![2, 0, 1]),
                (33, vec![0, 1, 2])
            ]
        );
    }

    #[test]
    fn distance_noise_brief_stalls_and_restarts_change_nothing() {
        assert_eq!(changes(|_| [630, 600, 580]), []);
        assert_eq!(changes(|_| [50, 1, 1]), []);
        assert_eq!(
            changes(|round| [if round % 10 < 3 { 1000 } else { 1 }, 1, 1]),
            []
        );
        assert_eq!(changes(|round| [u64::from(round > 100), 1, 1]), []);
    }

    #[test]
    fn the_nearest_node_returns_quickly_once_but_not_while_it_keeps_flapping() {
        let found = changes(|round| {
            let is_slow = round < 400 && round % 40 >= 20;
            [if is_slow { 900 } else { 1 }, 240, 240]
        });
        assert_eq!(
            found,
            [
                (23, vec![1, 2, 0]),
                (57, vec![0, 1, 2]),
                (63, vec![1, 2, 0]),
                (462, vec![0, 1, 2])
            ]
        );
    }

    #[test]
    fn a_small_difference_counts_at_a_distance_too() {
        assert_eq!(changes(|_| [700, 600, 600]), [(4, vec![1, 2, 0])]);
    }

    #[test]
    fn a_probation_never_puts_the_slowest_node_first() {
        let found = changes(|round| match round {
            0..10 => [1000, 40, 600],
            _ => [1, 120, 600],
        });
        assert_eq!(found, [(4, vec![1, 2, 0]), (13, vec![0, 1, 2])]);
    }
}
