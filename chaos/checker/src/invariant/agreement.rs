//! I12: a log entry has the same content on all disks, and all nodes that apply it get the same
//! high watermark (R37). Raft would lose this if a leader resumed its term after a restart.

use std::collections::BTreeMap;

use super::Check;
use crate::history::{Entry, Event, HighWatermark};
use crate::parsed::{ParsedHistory, ParsedLine, WatermarkKey};
use crate::result::Invariant;
use crate::violations::Violations;

#[derive(Default)]
pub(super) struct Agreement<'c> {
    durable: BTreeMap<Entry, (&'c HighWatermark, usize)>,
    applied: BTreeMap<u64, (u64, usize)>,
    watermarks: BTreeMap<(u64, WatermarkKey<'c>), (&'c HighWatermark, usize)>,
}

impl<'c> Check<'c> for Agreement<'c> {
    fn on_line(
        &mut self,
        parsed: &ParsedLine<'c>,
        _history: &'c ParsedHistory<'c>,
        found: &mut Violations,
    ) {
        match parsed.event {
            Event::Durable {
                node,
                entry,
                watermark: Some(watermark),
            } => {
                let (first, line) = self
                    .durable
                    .entry(*entry)
                    .or_insert((watermark, parsed.line));
                if *first != watermark {
                    let text = format!(
                        "entry {} of term {} has another content on node {node} than on another node",
                        entry.index, entry.term
                    );
                    found.add(Invariant::I12, parsed, &[*line], text);
                }
            }
            Event::Applied {
                node,
                entry,
                watermark,
            } => self.applied(*node, *entry, watermark, parsed, found),
            _ => {}
        }
    }
}

impl<'c> Agreement<'c> {
    fn applied(
        &mut self,
        node: u64,
        entry: Entry,
        watermark: &'c HighWatermark,
        parsed: &ParsedLine<'_>,
        found: &mut Violations,
    ) {
        let index = entry.index;
        let (term, line) = self
            .applied
            .entry(index)
            .or_insert((entry.term, parsed.line));
        if *term != entry.term {
            let text = format!(
                "node {node} applies entry {index} of term {}, but another node applied term {term}",
                entry.term
            );
            found.add(Invariant::I12, parsed, &[*line], text);
            return;
        }
        let (watermark_key, _) = WatermarkKey::split(watermark);
        let first = self.watermarks.entry((index, watermark_key));
        let (first, line) = first.or_insert((watermark, parsed.line));
        if *first != watermark {
            let text = format!(
                "entry {index} sets another high watermark of {watermark_key} on node {node}"
            );
            found.add(Invariant::I12, parsed, &[*line], text);
        }
    }
}
