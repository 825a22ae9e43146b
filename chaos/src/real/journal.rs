//! The events that the test itself records: requests, responses and faults.

use std::sync::atomic::{AtomicU64, Ordering};

use checker::history::{Event, Line};
use node::run::audit::monotonic_us;
use parking_lot::Mutex;

/// An event log that is shared between tasks.
#[derive(Debug, Default)]
pub(crate) struct Journal {
    lines: Mutex<Vec<Line>>,
    numbers: AtomicU64,
}

impl Journal {
    pub(crate) fn record(&self, event: Event) {
        self.record_at(monotonic_us(), event);
    }

    /// Records an event retroactively, such as a fault whose effect has only now been confirmed.
    pub(crate) fn record_at(&self, at_us: u64, event: Event) {
        self.lines.lock().push(Line { at_us, event });
    }

    /// Returns a new number for a request, command or fault.
    pub(crate) fn next_number(&self) -> u64 {
        self.numbers.fetch_add(1, Ordering::Relaxed)
    }

    /// Returns all lines, in the order in which they were recorded.
    pub(crate) fn lines(&self) -> Vec<Line> {
        self.lines.lock().clone()
    }
}
