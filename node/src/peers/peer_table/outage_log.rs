//! Logs one line when a peer stops answering, and one when it answers again.

use std::time::Duration;

use tokio::time::Instant;

/// How many timeouts pass before a silent peer is logged. A restart, or a slow moment, is shorter.
const TIMEOUTS_BEFORE_LOGGING: u32 = 4;

/// Whether a peer answers hellos.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct OutageLog {
    /// When the first of the latest hellos failed, if none has succeeded since.
    since: Option<Instant>,
    /// The log has a line about this silence.
    pub(super) logged: bool,
}

impl OutageLog {
    /// Records that a hello failed. Logs the reason if `peer` has been silent for several timeouts.
    pub(super) fn record_failure(&mut self, peer: u64, reason: &str, timeout: Duration) {
        let since = self.since.get_or_insert_with(Instant::now);
        if !self.logged && since.elapsed() >= timeout.saturating_mul(TIMEOUTS_BEFORE_LOGGING) {
            self.logged = true;
            tracing::warn!(
                peer,
                "the peer does not answer: {reason}; see `quorate cluster status`"
            );
        }
    }

    /// Records that `peer` answered, from the boot with this counter.
    pub(super) fn record_response(&mut self, peer: u64, boot: Option<u64>) {
        if std::mem::take(self).logged {
            tracing::info!(peer, boot, "the peer answers now");
        }
    }
}
