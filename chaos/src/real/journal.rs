//! The events that the test itself records: requests, answers and faults.

use std::sync::atomic::{AtomicU64, Ordering};

use checker::history::{Event, Line};

use node::run::audit::monotonic_us;
use parking_lot::Mutex;

/// The recorded events. Many tasks write them at the same time.
#[derive(Debug, Default)]
pub(crate) struct Journal {
    lines: Mutex<Vec<Line>>,
    numbers: AtomicU64,
}

impl Journal {
    /// Records an event that happens now.
    pub(crate) fn record(&self, event: Event) {
        self.record_at(monotonic_us(), event);
    }

    /// Records an event that happened at `at_us`, for example a fault that is proved only now.
    pub(crate) fn record_at(&self, at_us: u64, event: Event) {
        let mut lines = self.lines.lock();
        lines.push(Line { at_us, event });
    }

    /// Returns a new number for a request, command or fault.
    pub(crate) fn next_number(&self) -> u64 {
        self.numbers.fetch_add(1, Ordering::Relaxed)
    }

    /// Returns all lines, in the order in which they were recorded.
    pub(crate) fn lines(&self) -> Vec<Line> {
        let lines = self.lines.lock();
        lines.clone()
    }
}
