//! Logs the start and end of a peer's outage, rather than every failed status message.

use std::time::Duration;

use rules::NodeId;
use tokio::time::Instant;

/// How many timeouts an outage must last to be logged, which filters out restarts and brief stalls.
const TIMEOUTS_BEFORE_LOGGING: u32 = 4;

/// Tracks one peer's current outage, if any.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct OutageLog {
    /// When the current run of consecutive failures began.
    since: Option<Instant>,
    /// Whether the start of this outage has been logged.
    pub(super) logged: bool,
}

impl OutageLog {
    pub(super) fn record_failure(&mut self, peer: NodeId, reason: &str, timeout: Duration) {
        let since = self.since.get_or_insert_with(Instant::now);
        let threshold = timeout.saturating_mul(TIMEOUTS_BEFORE_LOGGING);

        if !self.logged && since.elapsed() >= threshold {
            self.logged = true;
            tracing::warn!(
                peer = peer.0,
                "the peer is unreachable: {reason}; see `quorate status`"
            );
        }
    }

    /// Ends the outage. `boot` is the peer's boot counter, which shows whether it has restarted.
    pub(super) fn record_response(&mut self, peer: NodeId, boot: Option<u64>) {
        if self.logged {
            tracing::info!(peer = peer.0, boot, "the peer is reachable again");
        }
        *self = Self::default();
    }
}
