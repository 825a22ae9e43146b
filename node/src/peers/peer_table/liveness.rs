//! Classifies a peer by how long ago it sent its last status message (hello).

use std::time::Duration;

use crate::config::{Times, plus_round_trips};

/// How recently a peer was heard from, ordered from best to worst.
///
/// This is independent of whether its process has exited (`PeerState::has_exited`), because some of
/// what a peer has reported, such as a competing cluster, must remain in effect for a while after
/// it exits.
#[derive(Clone, Copy, Debug, Eq, Ord, PartialEq, PartialOrd)]
pub(crate) enum Liveness {
    /// Within two hello intervals plus a round trip. Only these peers are considered for
    /// leadership.
    Fresh,
    /// Within four intervals. The peer still counts toward fault tolerance.
    Late,
    /// Within four intervals plus a round trip. A request that only this peer can sign is still
    /// worth retrying.
    Overdue,
    /// Within six intervals.
    Unresponsive,
    /// Longer ago, or never. By now, the other nodes have noticed too and said so in their hellos.
    Silent,
}

impl Liveness {
    /// Classifies a peer whose last hello arrived `age` ago.
    pub(super) fn classify(age: Option<Duration>, rtt: Duration, times: &Times) -> Self {
        // The peer timeout is two hello intervals.
        let timeout = times.peer_timeout();
        match age {
            Some(age) if age < plus_round_trips(timeout, 1, rtt) => Self::Fresh,
            Some(age) if age < timeout.saturating_mul(2) => Self::Late,
            Some(age) if age < plus_round_trips(timeout.saturating_mul(2), 1, rtt) => Self::Overdue,
            Some(age) if age <= timeout.saturating_mul(3) => Self::Unresponsive,
            Some(_) | None => Self::Silent,
        }
    }

    /// Returns whether the peer's last hello is recent enough to describe its current state.
    pub(crate) fn is_responsive(self) -> bool {
        self <= Self::Late
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn liveness_degrades_with_the_age_of_the_last_hello() {
        let times = Times::default();
        let rtt = Duration::from_millis(100);
        assert_eq!(Liveness::classify(None, rtt, &times), Liveness::Silent);

        for (ages_ms, expected) in [
            ([0, 1099], Liveness::Fresh),
            ([1100, 1999], Liveness::Late),
            ([2000, 2099], Liveness::Overdue),
            ([2100, 3000], Liveness::Unresponsive),
            ([3001, 60_000], Liveness::Silent),
        ] {
            for age in ages_ms.map(Duration::from_millis) {
                assert_eq!(
                    Liveness::classify(Some(age), rtt, &times),
                    expected,
                    "{age:?}"
                );
            }
        }
    }
}
