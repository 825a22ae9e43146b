//! Signatures that an earlier entry recorded. The node found the record when it committed another
//! entry for the same message.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound;

use crate::history::{Entry, HighWatermark};

/// The terms and entries that allow recorded signatures.
#[derive(Default)]
pub(super) struct Replays {
    /// The terms that each node led.
    terms: BTreeMap<u64, BTreeSet<u64>>,
    /// The indexes of entries that grant nothing. One of them may have recorded a signature.
    records: BTreeSet<u64>,
}

impl Replays {
    pub(super) fn leads(&mut self, node: u64, term: u64) {
        self.terms.entry(node).or_default().insert(term);
    }

    pub(super) fn durable(&mut self, entry: Entry, watermark: Option<&HighWatermark>) {
        if watermark.is_none() {
            self.records.insert(entry.index);
        }
    }

    /// Returns the entries through which `node` learned that the signature was recorded: it led
    /// their term, and a record is between the first entry for the message and this one.
    pub(super) fn confirmed<'e>(
        &'e self,
        node: u64,
        advances: &'e BTreeSet<Entry>,
    ) -> impl Iterator<Item = Entry> + 'e {
        let first = advances.iter().map(|entry| entry.index).min();
        advances.iter().copied().filter(move |entry| {
            let led = self.terms.get(&node);
            led.is_some_and(|terms| terms.contains(&entry.term))
                && first.is_some_and(|first| self.is_record_between(first, entry.index))
        })
    }

    fn is_record_between(&self, first: u64, last: u64) -> bool {
        let inside = (Bound::Excluded(first), Bound::Excluded(last));
        first < last && self.records.range(inside).next().is_some()
    }
}
