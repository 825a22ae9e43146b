//! Finds nodes whose clock is wrong.

use std::collections::BTreeMap;
use std::time::Duration;

use raft_store::replica::system_clock;

use crate::cluster::View;
use crate::config::Times;

/// Clocks may differ by this much. The alert has the same limit.
const TOLERANCE: Duration = Duration::from_secs(5);

/// Returns the time of the leader's clock, which sets the times in the replicated state.
pub(crate) fn leader_clock(view: &View) -> Duration {
    let now = system_clock()();
    let leader = view
        .leader
        .and_then(|leader| clocks(view, now).remove(&leader));
    leader.unwrap_or(now)
}

/// Returns the responding nodes whose clock is wrong, and by how much.
pub(super) fn off(view: &View, times: &Times) -> BTreeMap<u64, Duration> {
    let mut clocks = clocks(view, system_clock()());
    clocks.retain(|id, _| {
        let peer = view.peers.get(id);
        peer.is_none_or(|peer| peer.liveness(times).is_responsive())
    });
    wrong(&clocks)
}

/// Estimates the clock of each node. `now` is the clock of this one.
fn clocks(view: &View, now: Duration) -> BTreeMap<u64, Duration> {
    let peers = view.peers.iter().filter_map(|(id, peer)| {
        // The hello took about half a round trip.
        let on_the_way = peer.last_trip().unwrap_or_default().checked_div(2)?;
        let sent_at = peer.hello.as_ref()?.clock;
        let clock = sent_at.checked_add(on_the_way)?.checked_add(peer.age()?)?;
        Some((*id, clock))
    });
    peers.chain(view.me.map(|me| (me, now))).collect()
}

/// Returns the nodes whose clock differs from all others, and by how much. Of two clocks, either can
/// be wrong.
fn wrong(clocks: &BTreeMap<u64, Duration>) -> BTreeMap<u64, Duration> {
    let differences = clocks.iter().filter_map(|(id, clock)| {
        let others = clocks.iter().filter(|(other, _)| *other != id);
        let least = others.map(|(_, other)| other.abs_diff(*clock)).min()?;
        Some((*id, least))
    });
    differences.filter(|(_, by)| *by > TOLERANCE).collect()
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
            let wrong = wrong(&(1..).zip(clocks).collect());
            let seconds = wrong.into_iter().map(|(id, by)| (id, by.as_secs()));
            seconds.collect::<Vec<_>>()
        };
        assert_eq!(wrong(&[5000, 5004, 5002]), []);
        assert_eq!(wrong(&[5000, 3500, 5002]), [(2, 1500)]);
        assert_eq!(wrong(&[0, 5000, 5002]), [(1, 5000)]);
        assert_eq!(wrong(&[5000, 5100]), [(1, 100), (2, 100)]);
        assert_eq!(wrong(&[5000]), []);
    }

    #[tokio::test(start_paused = true)]
    async fn ages_are_measured_with_the_clock_of_the_leader() {
        let ahead = Duration::from_secs(1500);
        let mut hello = hello(2, id(1, 1), id(1, 1));
        hello.clock = system_clock()().saturating_add(ahead);
        let mut peer = PeerState::default();
        peer.hello = Some(hello);
        peer.hello_at = Some(Instant::now());
        let mut view = View {
            me: Some(1),
            leader: Some(2),
            peers: [(2, peer)].into(),
            ..View::default()
        };
        let now = system_clock()().as_secs();
        let offset = |view: &View| leader_clock(view).as_secs().saturating_sub(now);
        assert!((1500..1560).contains(&offset(&view)));
        view.leader = Some(1);
        assert!(offset(&view) < 60);
    }
}
