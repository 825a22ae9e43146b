//! Collects the violations that the individual checks report.

use std::collections::BTreeMap;

use crate::parsed::{ParsedHistory, ParsedLine};
use crate::result::{Invariant, Violation};

/// One bug can violate an invariant on every following line, so only the first reports are kept.
const MAX_PER_INVARIANT: usize = 100;

#[derive(Debug, Default)]
pub(crate) struct Violations {
    reported: Vec<Violation>,
    counts: BTreeMap<Invariant, usize>,
}

impl Violations {
    /// Reports a violation at `line`. `related` lists the other lines that are needed to prove it.
    pub(crate) fn report(
        &mut self,
        invariant: Invariant,
        line: &ParsedLine<'_>,
        related: &[usize],
        text: String,
    ) {
        self.push(Violation {
            invariant,
            at_us: line.at_us,
            text,
            lines: [related, &[line.number]].concat(),
        });
    }

    /// Reports that something never happened. The violation is placed on the last line, or on line
    /// 0 if the history is empty.
    pub(crate) fn report_at_end(
        &mut self,
        invariant: Invariant,
        history: &ParsedHistory<'_>,
        related: &[usize],
        text: String,
    ) {
        match history.lines.last() {
            Some(last) => self.report(invariant, last, related, text),
            None => self.push(Violation {
                invariant,
                at_us: 0,
                text,
                lines: vec![0],
            }),
        }
    }

    /// Returns the violations, sorted by the line at which they occurred.
    pub(crate) fn into_sorted(mut self) -> Vec<Violation> {
        self.reported
            .sort_by_key(|violation| violation.lines.last().copied());
        self.reported
    }

    fn push(&mut self, violation: Violation) {
        let count = self.counts.entry(violation.invariant).or_default();
        *count = count.saturating_add(1);
        if *count <= MAX_PER_INVARIANT {
            self.reported.push(violation);
        }
    }
}
