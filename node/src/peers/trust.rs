//! Whether one node trusts another, and since when.

use std::mem::discriminant;
use std::time::Duration;

use serde::{Deserialize, Serialize};
use tezos::printed::read_line;
use tokio::time::Instant;

/// Whether a node trusts the boot of another node that sent a hello, and if not, why.
#[derive(Clone, Debug, Deserialize, Eq, PartialEq, Serialize)]
pub enum PeerTrust {
    /// It is trusted.
    Trusted,
    /// An earlier boot of the same node sent a hello a moment ago, so two processes may use copies
    /// of one data directory. The earlier one stays trusted as long as it sends hellos. Or this hello
    /// is older than the last one, which the next hello will show.
    Duplicate(#[serde(deserialize_with = "read_line")] String),
    /// It belongs to another cluster, or has another key.
    Foreign(#[serde(deserialize_with = "read_line")] String),
    /// It has lost data that it once had.
    RolledBack(#[serde(deserialize_with = "read_line")] String),
    /// It was removed from the cluster.
    Removed,
}

impl PeerTrust {
    /// Returns why the boot is not trusted.
    pub fn reason(&self) -> Option<&str> {
        match self {
            Self::Trusted => None,
            Self::Removed => Some("it was removed from the cluster"),
            Self::Duplicate(reason) | Self::Foreign(reason) | Self::RolledBack(reason) => {
                Some(reason)
            }
        }
    }
}

/// Whether a peer trusts this node, as it reports with every hello.
#[derive(Clone, Debug)]
pub struct ReportedTrust {
    /// The last report.
    pub trust: PeerTrust,
    since: Instant,
    last: Instant,
}

impl ReportedTrust {
    /// Creates the report that came now. It continues `before` if that was of the same kind and
    /// came within `timeout`. The text may differ, because it can contain milliseconds.
    pub fn now(trust: PeerTrust, before: Option<Self>, timeout: Duration) -> Self {
        let last = Instant::now();
        let kind = discriminant(&trust);
        let same = before.filter(|before| {
            discriminant(&before.trust) == kind && last.duration_since(before.last) < timeout
        });
        let since = same.map_or(last, |before| before.since);
        Self { trust, since, last }
    }

    /// Returns the time since the last report.
    pub fn age(&self) -> Duration {
        self.last.elapsed()
    }

    /// Returns the time from the first to the last report of this kind, without a gap.
    ///
    /// **Invariant:** this does not grow while the peer is silent. A peer that is gone refuses
    /// nobody, so its last report must not end this node, which may be needed in its place.
    pub fn duration(&self) -> Duration {
        self.last.duration_since(self.since)
    }
}

#[cfg(test)]
mod tests {
    use tokio::time::advance;

    use super::*;

    const TIMEOUT: Duration = Duration::from_secs(1);

    fn duplicate(before: Option<ReportedTrust>) -> ReportedTrust {
        let trust = PeerTrust::Duplicate("of another".to_owned());
        ReportedTrust::now(trust, before, TIMEOUT)
    }

    #[tokio::test(start_paused = true)]
    async fn distrust_duration_does_not_grow_while_the_peer_is_unreachable_r11() {
        let mut report = duplicate(None);
        for _ in 0..5 {
            advance(TIMEOUT / 2).await;
            report = duplicate(Some(report));
        }
        assert_eq!(report.duration(), TIMEOUT * 5 / 2);
        advance(TIMEOUT * 10).await;
        assert_eq!(report.duration(), TIMEOUT * 5 / 2);
        let after_silence = duplicate(Some(report));
        assert_eq!(after_silence.duration(), Duration::ZERO, "it starts again");
    }

    #[tokio::test(start_paused = true)]
    async fn a_different_verdict_resets_the_duration() {
        let first = duplicate(None);
        advance(TIMEOUT / 2).await;
        let trusted = ReportedTrust::now(PeerTrust::Trusted, Some(first), TIMEOUT);
        assert_eq!(trusted.duration(), Duration::ZERO);
    }
}
