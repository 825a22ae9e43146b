//! Counts which situations occurred. A fault that never occurred proves nothing, so a long run
//! fails if one of the required situations is missing.

use std::collections::BTreeMap;
use std::fmt;

use parking_lot::Mutex;
use serde::{Deserialize, Serialize};

/// How often each situation occurred.
#[derive(Clone, Debug, Default, Deserialize, Eq, PartialEq, Serialize)]
pub struct Counts(pub BTreeMap<String, u64>);

/// The counts of a run in progress.
#[derive(Debug, Default)]
pub struct Coverage(Mutex<Counts>);

impl Coverage {
    pub fn count(&self, name: &str) {
        let mut counts = self.0.lock();
        match counts.0.get_mut(name) {
            Some(count) => *count = count.saturating_add(1),
            None => {
                counts.0.insert(name.to_owned(), 1);
            }
        }
    }

    /// Counts a situation at most once, so that the sum over many runs is a number of schedules.
    pub fn count_once(&self, name: &str) {
        self.0.lock().0.insert(name.to_owned(), 1);
    }

    pub fn counts(&self) -> Counts {
        self.0.lock().clone()
    }
}

impl Counts {
    /// Adds the counts of another run.
    pub fn add(&mut self, other: &Self) {
        for (name, count) in &other.0 {
            let sum = self.0.entry(name.clone()).or_default();
            *sum = sum.saturating_add(*count);
        }
    }

    /// Returns how often a situation occurred.
    #[must_use]
    pub fn get(&self, name: &str) -> u64 {
        self.0.get(name).copied().unwrap_or_default()
    }

    /// Returns the required situations that did not occur.
    pub fn missing(&self) -> Vec<&'static str> {
        REQUIRED
            .iter()
            .copied()
            .filter(|name| self.get(name) == 0)
            .collect()
    }
}

impl fmt::Display for Counts {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (name, count) in &self.0 {
            writeln!(out, "{count:>9}  {name}")?;
        }
        Ok(())
    }
}

/// Situations that must occur in 200 seeds of ten seconds.
pub const REQUIRED: &[&str] = &[
    // Crashes.
    "fault: kill",
    "fault: power cut",
    "fault: power cut of two",
    "fault: power cut of all",
    "fault: kill of all",
    "fault: pause",
    "fault: drain and restart",
    // Crashes at a fault point.
    "fault point: before fsync",
    "fault point: after fsync",
    "fault point: sending a message",
    "fault point: receiving a message",
    "fault point: sending a response",
    "fault point: sending a vote",
    "fault point: before signing",
    "fault point: after signing",
    "fault point: releasing a signature",
    "fault point: replying to the baker",
    // The network.
    "fault: one-way cut",
    "fault: isolated node",
    "fault: lossy network",
    "fault: slow network",
    "fault: closed port",
    "fault: large packets lost",
    "fault: entries lost",
    "network: lost",
    "network: delivered twice",
    // Disks.
    "fault: slow disk",
    "fault: hanging disk",
    "fault: failing fsync",
    "fault: disk wiped",
    "fault: disk restored",
    "fault: clone beside",
    "fault: clone after",
    "disk: unsynced tail lost",
    "disk: part of the tail survived",
    "disk: rollback guard write interrupted",
    // Signers and clocks.
    "fault: signer fails",
    "fault: signer hangs",
    "fault: wrong signature",
    "fault: signer slow",
    "fault: clock jump",
    // The cluster.
    "status: detected a partial failure",
    "fault: spare node stopped",
    "event: leader changed",
    "event: leadership transferred",
    "event: snapshot installed",
    "event: log purged",
    "event: tail truncated",
    "event: restart over unsynced bytes",
    "event: restart after a lost tail",
    "event: untrusted peer stopped",
    // Bakers.
    "answer: signed",
    "answer: replayed",
    "refused: conflict",
    "refused: below_watermark",
    "refused: disabled",
    "refused: closed",
    "refused: below_first_level",
    "refused: too_far_ahead",
    "answer: no leader",
    "answer: cannot sign",
    "answer: record lost the race",
    "refused: overtaken",
    "baker: closed the connection",
    "baker: retried on another node",
    // Operators.
    "operator: enrolled",
    "operator: enrolled with watermarks",
    "operator: moved to an HSM",
    "operator: disabled",
    "operator: enabled",
    "operator: raised",
    "operator: drained",
    "operator: late duplicate",
    "operator: outcome unknown",
];

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_missing_situation_is_reported() {
        let coverage = Coverage::default();
        for name in &REQUIRED[1..] {
            coverage.count(name);
        }
        assert_eq!(coverage.counts().missing(), [REQUIRED[0]]);

        let mut sum = coverage.counts();
        sum.add(&coverage.counts());
        assert_eq!(sum.get(REQUIRED[1]), 2);
    }
}
