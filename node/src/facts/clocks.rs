//! Estimates the peers' clocks from their status messages, and detects clock skew.

use std::collections::BTreeMap;
use std::time::Duration;

use raft_store::replica::system_clock;
use rules::NodeId;

use crate::cluster::View;
use crate::config::Times;

/// The acceptable clock skew. The Prometheus alert uses the same limit.
const TOLERANCE: Duration = Duration::from_secs(5);

/// Estimates the leader's clock, which is the source of the timestamps in the replicated state.
pub(crate) fn leader_clock(view: &View) -> Duration {
    let now = system_clock()();
    view.leader
        .and_then(|leader| estimate_clocks(view, now).remove(&leader))
        .unwrap_or(now)
}

/// Returns the skew of each responsive node whose clock is wrong.
pub(super) fn skewed(view: &View, times: &Times) -> BTreeMap<NodeId, Duration> {
    let mut clocks = estimate_clocks(view, system_clock()());
    clocks.retain(|id, _| {
        view.peers
            .get(id)
            .is_none_or(|peer| peer.liveness(times).is_responsive())
    });
    outliers(&clocks)
}

/// Estimates what each node's clock shows when this node's shows `now`.
fn estimate_clocks(view: &View, now: Duration) -> BTreeMap<NodeId, Duration> {
    let peers = view.peers.iter().filter_map(|(id, peer)| {
        let transit = peer.last_rtt().unwrap_or_default().checked_div(2)?;
        let sent_at = peer.hello.as_ref()?.clock;
        let clock = sent_at.checked_add(transit)?.checked_add(peer.age()?)?;
        Some((*id, clock))
    });
    peers
        .chain(view.own_id.map(|own_id| (own_id, now)))
        .collect()
}

/// Returns the clocks that disagree with all others, each with its distance from the nearest. If
/// there are only two, both are returned, because either could be wrong.
fn outliers(clocks: &BTreeMap<NodeId, Duration>) -> BTreeMap<NodeId, Duration> {
    let mut outliers = BTreeMap::new();
    for (id, clock) in clocks {
        let skew = clocks
            .iter()
            .filter(|(other, _)| *other != id)
            .map(|(_, other)| other.abs_diff(*clock))
            .min();
        if let Some(skew) = skew
            && skew > TOLERANCE
        {
            outliers.insert(*id, skew);
        }
    }
    outliers
}

#[cfg(test)]
mod tests {
    use tokio::time::Instant;

    use super::*;
    use crate::peers::candidate_filter::tests::{hello, id};
    use crate::peers::peer_table::PeerState;

    #[test]
    fn the_clock_that_differs_from_all_others_is_wrong() {
        let wrong = |clocks: &[u64]| {
            let clocks = clocks.iter().map(|at_s| Duration::from_secs(*at_s));
            outliers(&(1..).map(NodeId).zip(clocks).collect())
                .into_iter()
                .map(|(id, skew)| (id.0, skew.as_secs()))
                .collect::<Vec<_>>()
        };
        assert_eq!(wrong(&[5000, 5004, 5002]), []);
        assert_eq!(wrong(&[5000, 3500, 5002]), [(2, 1500)]);
        assert_eq!(wrong(&[0, 5000, 5002]), [(1, 5000)]);
        assert_eq!(wrong(&[5000, 5100]), [(1, 100), (2, 100)]);
        assert_eq!(wrong(&[5000]), []);
    }

    #[tokio::test(start_paused = true)]
    async fn ages_are_measured_with_the_clock_of_the_leader() {
        let ahead = Duration::from_mins(25);
        let mut hello = hello(2, id(1, 1), id(1, 1));
        hello.clock = system_clock()().saturating_add(ahead);
        let mut peer = PeerState::default();
        peer.hello = Some(hello);
        peer.hello_at = Some(Instant::now());
        let mut view = View {
            own_id: Some(NodeId(1)),
            leader: Some(NodeId(2)),
            peers: [(NodeId(2), peer)].into(),
            ..View::default()
        };
        let now = system_clock()().as_secs();
        let offset = |view: &View| leader_clock(view).as_secs().saturating_sub(now);
        assert!((1500..1560).contains(&offset(&view)));
        view.leader = Some(NodeId(1));
        assert!(offset(&view) < 60);
    }
}
