//! Finds the entries that could have authorized the replay of a recorded signature.
//!
//! When a baker retries a message, the leader commits another grant for it, and applying that entry
//! returns the recorded signature. The log must therefore contain a grant, a record and a second
//! grant, in that order.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound;

use crate::history::Entry;

#[derive(Default)]
pub(super) struct Replays {
    /// The terms that each node led.
    led_terms: BTreeMap<u64, BTreeSet<u64>>,
    /// The indexes of the entries without a watermark. The history doesn't show which of them
    /// record a signature.
    possible_records: BTreeSet<u64>,
}

impl Replays {
    pub(super) fn on_leader(&mut self, node: u64, term: u64) {
        self.led_terms.entry(node).or_default().insert(term);
    }

    pub(super) fn on_possible_record(&mut self, entry: Entry) {
        self.possible_records.insert(entry.index);
    }

    /// Given all grants for a message, returns those that `node` proposed after a possible record.
    pub(super) fn candidates(&self, node: u64, grants: &BTreeSet<Entry>) -> Vec<Entry> {
        let Some(terms) = self.led_terms.get(&node) else {
            return Vec::new();
        };
        let Some(first_grant) = grants.iter().map(|entry| entry.index).min() else {
            return Vec::new();
        };

        grants
            .iter()
            .copied()
            .filter(|entry| terms.contains(&entry.term))
            .filter(|entry| self.has_record_between(first_grant, entry.index))
            .collect()
    }

    fn has_record_between(&self, first: u64, last: u64) -> bool {
        // `range` panics if two excluded bounds are equal or reversed.
        let between = (Bound::Excluded(first), Bound::Excluded(last));
        first < last && self.possible_records.range(between).next().is_some()
    }
}
