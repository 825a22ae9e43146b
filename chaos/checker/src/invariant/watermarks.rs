//! I2: the high watermarks of a node never go down (R2), also after restarts, snapshots and purges.
//!
//! A restarted node may apply entries again. So watermarks must not go down within one process, and
//! in the order of the log also over all processes of a node. A replaced disk starts again.

use std::collections::BTreeMap;

use super::Check;
use crate::history::{Event, HighWatermark};
use crate::message::LevelRound;
use crate::parsed::{ParsedHistory, ParsedLine, WatermarkKey};
use crate::result::Invariant;
use crate::violations::Violations;

#[derive(Default)]
pub(super) struct Watermarks<'c> {
    nodes: BTreeMap<u64, Node<'c>>,
}

#[derive(Default)]
struct Node<'c> {
    /// The watermarks by log index, of all processes on this disk.
    applied: BTreeMap<WatermarkKey<'c>, BTreeMap<u64, Seen<'c>>>,
    /// The last watermarks of this process.
    latest: BTreeMap<WatermarkKey<'c>, Seen<'c>>,
}

#[derive(Clone, Copy)]
struct Seen<'c> {
    level_round: LevelRound,
    digest: &'c str,
    line: usize,
}

impl<'c> Seen<'c> {
    fn of(watermark: &'c HighWatermark, line: usize) -> (WatermarkKey<'c>, Self) {
        let (watermark_key, level_round) = WatermarkKey::split(watermark);
        let digest = &watermark.digest;
        (
            watermark_key,
            Self {
                level_round,
                digest,
                line,
            },
        )
    }

    /// Returns whether a watermark may change to `next`: it may go up or become closed.
    fn may_become(&self, next: &Self) -> bool {
        next.level_round > self.level_round
            || (next.level_round == self.level_round
                && (next.digest == self.digest || next.digest.is_empty()))
    }
}

impl<'c> Check<'c> for Watermarks<'c> {
    fn on_line(
        &mut self,
        parsed: &ParsedLine<'c>,
        _history: &'c ParsedHistory<'c>,
        found: &mut Violations,
    ) {
        match parsed.event {
            Event::Boot { node, .. } => {
                self.nodes.entry(*node).or_default().latest.clear();
            }
            Event::OtherDisk { node } => {
                self.nodes.remove(node);
            }
            Event::Applied {
                node,
                entry,
                watermark,
            } => {
                let (watermark_key, seen) = Seen::of(watermark, parsed.line);
                let of_node = self.nodes.entry(*node).or_default();
                if let Some((before, after)) = of_node.fall(watermark_key, entry.index, seen) {
                    let text = fell(*node, watermark_key, before, after);
                    let earlier = before.line.min(after.line);
                    found.add(Invariant::I2, parsed, &[earlier], text);
                }
            }
            Event::State { node, watermarks } => {
                if let Some(of_node) = self.nodes.get(node) {
                    of_node.reported(*node, watermarks, parsed, found);
                }
            }
            _ => {}
        }
    }
}

impl<'c> Node<'c> {
    /// Adds a watermark. If one went down, returns it before and after.
    fn fall(
        &mut self,
        watermark_key: WatermarkKey<'c>,
        index: u64,
        seen: Seen<'c>,
    ) -> Option<(Seen<'c>, Seen<'c>)> {
        let by_index = self.applied.entry(watermark_key).or_default();
        let below = by_index.range(..index).next_back().map(|(_, at)| *at);
        let above = index
            .checked_add(1)
            .and_then(|next| by_index.range(next..).next())
            .map(|(_, at)| *at);
        by_index.insert(index, seen);
        let before = self.latest.insert(watermark_key, seen);
        let steps = [
            below.map(|below| (below, seen)),
            before.map(|before| (before, seen)),
            above.map(|above| (seen, above)),
        ];
        let mut steps = steps.into_iter().flatten();
        steps.find(|(before, after)| !before.may_become(after))
    }

    /// Compares the reported state with the applied watermarks.
    fn reported(
        &self,
        node: u64,
        watermarks: &'c [HighWatermark],
        parsed: &ParsedLine<'_>,
        found: &mut Violations,
    ) {
        let reported: BTreeMap<_, _> = watermarks
            .iter()
            .map(|watermark| Seen::of(watermark, parsed.line))
            .collect();
        for (watermark_key, by_index) in &self.applied {
            let Some((_, applied)) = by_index.last_key_value() else {
                continue;
            };
            match reported.get(watermark_key) {
                Some(now) if applied.may_become(now) => {}
                Some(now) => {
                    let text = fell(node, *watermark_key, *applied, *now);
                    found.add(Invariant::I2, parsed, &[applied.line], text);
                }
                None => {
                    let text = format!(
                        "node {node} applied {} for {watermark_key}, but its state has no watermark",
                        applied.level_round
                    );
                    found.add(Invariant::I2, parsed, &[applied.line], text);
                }
            }
        }
    }
}

fn fell(node: u64, watermark_key: WatermarkKey<'_>, before: Seen<'_>, now: Seen<'_>) -> String {
    format!(
        "node {node}: the watermark of {watermark_key} goes from {} ({}) to {} ({})",
        before.level_round,
        name(before.digest),
        now.level_round,
        name(now.digest)
    )
}

fn name(digest: &str) -> &str {
    if digest.is_empty() { "closed" } else { digest }
}
