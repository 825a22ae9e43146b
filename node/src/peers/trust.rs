//! The verdict that a node reaches on each status message (hello), and returns to its sender.
//!
//! A node can't tell by itself that it runs from a restored or cloned disk, so it relies on these
//! verdicts to learn that it must shut down.

use std::mem::discriminant;
use std::time::Duration;

use serde::{Deserialize, Serialize};
use tezos::sanitize::deserialize_line;
use tokio::time::Instant;

/// Whether a node trusts the process that sent a hello, and if not, why.
#[derive(Clone, Debug, Deserialize, Eq, PartialEq, Serialize)]
pub enum PeerTrust {
    Trusted,
    /// The process may be a clone, because an earlier one with the same key sent a hello moments
    /// ago. The earlier one stays trusted for as long as it keeps sending them.
    ///
    /// This verdict is provisional, so it is also used for an outdated hello that may just have
    /// been delayed.
    Duplicate(#[serde(deserialize_with = "deserialize_line")] String),
    /// The sender belongs to another cluster, claims a key other than the one it connected with, or
    /// runs a version that is too old.
    Foreign(#[serde(deserialize_with = "deserialize_line")] String),
    /// The sender has lost data that it previously reported or acknowledged.
    RolledBack(#[serde(deserialize_with = "deserialize_line")] String),
    /// The sender was removed from the cluster.
    Removed,
}

impl PeerTrust {
    /// Returns why the sender isn't trusted, or `None` if it is.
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

/// A peer's latest verdict on this node, and how long the peer has held it.
#[derive(Clone, Debug)]
pub struct ReportedTrust {
    pub trust: PeerTrust,
    first_reported: Instant,
    last_reported: Instant,
}

impl ReportedTrust {
    /// Records a verdict that has just arrived. It continues `previous` if that was the same
    /// verdict and is less than `gap_max` old.
    pub fn record(trust: PeerTrust, previous: Option<Self>, gap_max: Duration) -> Self {
        let now = Instant::now();

        // Compare only the variants, because the reasons contain timings that keep changing.
        let first_reported = if let Some(previous) = previous
            && discriminant(&previous.trust) == discriminant(&trust)
            && now.duration_since(previous.last_reported) < gap_max
        {
            previous.first_reported
        } else {
            now
        };

        Self {
            trust,
            first_reported,
            last_reported: now,
        }
    }

    /// Returns the time since the last report.
    pub fn age(&self) -> Duration {
        self.last_reported.elapsed()
    }

    /// Returns how long the peer has been reporting this verdict without interruption.
    ///
    /// **Invariant:** this doesn't grow while the peer is unreachable. Otherwise, a failed peer's
    /// last verdict could shut this node down just when the cluster needs it for a quorum.
    pub fn duration(&self) -> Duration {
        self.last_reported.duration_since(self.first_reported)
    }
}

#[cfg(test)]
mod tests {
    use tokio::time::advance;

    use super::*;

    const TIMEOUT: Duration = Duration::from_secs(1);

    fn duplicate(before: Option<ReportedTrust>) -> ReportedTrust {
        let trust = PeerTrust::Duplicate("of another".to_owned());
        ReportedTrust::record(trust, before, TIMEOUT)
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
        let trusted = ReportedTrust::record(PeerTrust::Trusted, Some(first), TIMEOUT);
        assert_eq!(trusted.duration(), Duration::ZERO);
    }
}
