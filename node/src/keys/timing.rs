//! How long a keystore takes to sign, for the leadership policy.

use std::time::Duration;

use tokio::time::Instant;

/// The latest measurements of an HSM or a device. Keys in memory are too fast to matter.
#[derive(Clone, Copy, Debug, Default)]
pub struct KeystoreTiming {
    pub(crate) last_signature: Option<Sample>,
    /// When the request in progress was sent, if it has exceeded its timeout.
    pub(crate) overdue_request: Option<Instant>,
}

/// One timed signature. Later samples are greater.
#[derive(Clone, Copy, Debug, Eq, Ord, PartialEq, PartialOrd)]
pub(crate) struct Sample {
    pub(crate) finished: Instant,
    pub(crate) duration: Duration,
}

impl KeystoreTiming {
    pub(super) fn record_signature(&mut self, started: Instant) {
        self.last_signature = Some(Sample {
            finished: Instant::now(),
            duration: started.elapsed(),
        });
    }

    /// Keeps the most recent measurements of two keystores.
    pub(super) fn merge(self, other: Self) -> Self {
        Self {
            last_signature: self.last_signature.max(other.last_signature),
            overdue_request: self.overdue_request.max(other.overdue_request),
        }
    }
}
