//! I12: a log entry has the same content on every disk, and sets the same high watermark on every
//! node that applies it (R26, R37).
//!
//! Raft would lose this property if, for example, a leader resumed its term after a restart and
//! reused an index.

use std::collections::BTreeMap;

use super::Check;
use crate::history::{Entry, Event, HighWatermark};
use crate::parsed::{ParsedHistory, ParsedLine, WatermarkKey};
use crate::result::Invariant;
use crate::violations::Violations;

/// Remembers the first report about each entry, which all later reports must match.
#[derive(Default)]
pub(super) struct Agreement<'h> {
    stored: BTreeMap<Entry, FirstSeen<&'h HighWatermark>>,
    /// The term of the entry that was applied at each index.
    applied_terms: BTreeMap<u64, FirstSeen<u64>>,
    /// The watermarks that were set at each index. One entry can set several.
    applied_watermarks: BTreeMap<(u64, WatermarkKey<'h>), FirstSeen<&'h HighWatermark>>,
}

struct FirstSeen<T> {
    value: T,
    line: usize,
}

impl<'h> Check<'h> for Agreement<'h> {
    fn on_line(
        &mut self,
        line: &ParsedLine<'h>,
        _history: &'h ParsedHistory<'h>,
        violations: &mut Violations,
    ) {
        match line.event {
            Event::Durable {
                node,
                entry,
                watermark: Some(watermark),
            } => self.check_stored(*node, *entry, watermark, line, violations),
            Event::Applied {
                node,
                entry,
                watermark,
            } => self.check_applied(*node, *entry, watermark, line, violations),
            _ => {}
        }
    }
}

impl<'h> Agreement<'h> {
    fn check_stored(
        &mut self,
        node: u64,
        entry: Entry,
        watermark: &'h HighWatermark,
        line: &ParsedLine<'_>,
        violations: &mut Violations,
    ) {
        let first = self.stored.entry(entry).or_insert(FirstSeen {
            value: watermark,
            line: line.number,
        });
        if first.value != watermark {
            let text = format!(
                "entry {} of term {} has different content on node {node} than was first stored",
                entry.index, entry.term
            );
            violations.report(Invariant::I12, line, &[first.line], text);
        }
    }

    fn check_applied(
        &mut self,
        node: u64,
        entry: Entry,
        watermark: &'h HighWatermark,
        line: &ParsedLine<'_>,
        violations: &mut Violations,
    ) {
        let Entry { term, index } = entry;

        let first = self.applied_terms.entry(index).or_insert(FirstSeen {
            value: term,
            line: line.number,
        });
        if first.value != term {
            let text = format!(
                "node {node} applies entry {index} of term {term}, but the entry first applied at \
                 that index has term {}",
                first.value
            );
            violations.report(Invariant::I12, line, &[first.line], text);
            return;
        }

        let (watermark_key, _) = WatermarkKey::split(watermark);
        let first = self
            .applied_watermarks
            .entry((index, watermark_key))
            .or_insert(FirstSeen {
                value: watermark,
                line: line.number,
            });
        if first.value != watermark {
            let text = format!(
                "entry {index} sets a different high watermark for {watermark_key} on node {node}"
            );
            violations.report(Invariant::I12, line, &[first.line], text);
        }
    }
}
