//! Collects the violations.

use std::collections::BTreeMap;

use crate::parsed::ParsedLine;
use crate::result::{Invariant, Violation};

/// The maximum number of violations to report for each invariant. The first ones matter most.
const LISTED_MAX: usize = 100;

#[derive(Debug, Default)]
pub(crate) struct Violations {
    found: Vec<Violation>,
    counts: BTreeMap<Invariant, usize>,
}

impl Violations {
    /// Adds a violation at a line, which also concerns `earlier` lines.
    pub(crate) fn add(
        &mut self,
        invariant: Invariant,
        parsed: &ParsedLine<'_>,
        earlier: &[usize],
        text: String,
    ) {
        self.add_at(invariant, (parsed.line, parsed.at_us), earlier, text);
    }

    /// Adds a violation that was found at the end. `at` is the last line that matters.
    pub(crate) fn add_at(
        &mut self,
        invariant: Invariant,
        at: (usize, u64),
        earlier: &[usize],
        text: String,
    ) {
        let count = self.counts.entry(invariant).or_default();
        *count = count.saturating_add(1);
        if *count > LISTED_MAX {
            return;
        }
        let mut lines = earlier.to_vec();
        lines.push(at.0);
        self.found.push(Violation {
            invariant,
            at_us: at.1,
            text,
            lines,
        });
    }

    /// Returns all violations, sorted by line.
    pub(crate) fn into_sorted(mut self) -> Vec<Violation> {
        self.found.sort_by_key(|found| found.lines.last().copied());
        self.found
    }
}
