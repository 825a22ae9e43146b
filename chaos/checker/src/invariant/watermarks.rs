//! I2: a node's high watermarks never decrease, even across restarts, snapshots and log purges
//! (R2).
//!
//! A restarted node reapplies old entries, so its watermarks can appear to go back in time. They
//! are therefore checked in two orders: chronologically within one process, and by log index across
//! all processes. A node whose disk is replaced starts over.

use std::collections::BTreeMap;

use super::Check;
use crate::history::{Event, HighWatermark};
use crate::message::LevelRound;
use crate::parsed::{ParsedHistory, ParsedLine, WatermarkKey};
use crate::result::Invariant;
use crate::violations::Violations;

#[derive(Default)]
pub(super) struct Watermarks<'h> {
    nodes: BTreeMap<u64, Node<'h>>,
}

impl<'h> Check<'h> for Watermarks<'h> {
    fn on_line(
        &mut self,
        line: &ParsedLine<'h>,
        _history: &'h ParsedHistory<'h>,
        violations: &mut Violations,
    ) {
        match line.event {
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
                let (watermark_key, observed) = observe(watermark, line.number);
                let state = self.nodes.entry(*node).or_default();

                if let Some(regression) =
                    state.find_regression(watermark_key, entry.index, observed)
                {
                    let text = regression.describe(*node, watermark_key);
                    let earlier_line = regression.from.line.min(regression.to.line);
                    violations.report(Invariant::I2, line, &[earlier_line], text);
                }
                state.record(watermark_key, entry.index, observed);
            }
            Event::State { node, watermarks } => {
                if let Some(state) = self.nodes.get(node) {
                    state.check_report(*node, watermarks, line, violations);
                }
            }
            _ => {}
        }
    }
}

#[derive(Default)]
struct Node<'h> {
    /// The watermarks that any process on this disk has applied, by log index.
    applied: BTreeMap<WatermarkKey<'h>, BTreeMap<u64, Observation<'h>>>,
    /// The watermarks that the current process applied last.
    latest: BTreeMap<WatermarkKey<'h>, Observation<'h>>,
}

impl<'h> Node<'h> {
    fn record(&mut self, watermark_key: WatermarkKey<'h>, index: u64, observed: Observation<'h>) {
        self.applied
            .entry(watermark_key)
            .or_default()
            .insert(index, observed);
        self.latest.insert(watermark_key, observed);
    }

    /// Compares a watermark that was applied at `index` with its neighbors in the log and in time.
    fn find_regression(
        &self,
        watermark_key: WatermarkKey<'h>,
        index: u64,
        observed: Observation<'h>,
    ) -> Option<Regression<'h>> {
        let by_index = self.applied.get(&watermark_key)?;

        if let Some((_, previous_in_log)) = by_index.range(..index).next_back()
            && let Some(regression) = Regression::between(*previous_in_log, observed)
        {
            return Some(regression);
        }

        if let Some(previous_in_time) = self.latest.get(&watermark_key)
            && let Some(regression) = Regression::between(*previous_in_time, observed)
        {
            return Some(regression);
        }

        let (_, next_in_log) = by_index.range(index.checked_add(1)?..).next()?;
        Regression::between(observed, *next_in_log)
    }

    /// Checks that the state that the node reports covers everything that it has applied.
    fn check_report(
        &self,
        node: u64,
        watermarks: &'h [HighWatermark],
        line: &ParsedLine<'_>,
        violations: &mut Violations,
    ) {
        let report: BTreeMap<_, _> = watermarks
            .iter()
            .map(|watermark| observe(watermark, line.number))
            .collect();

        for (watermark_key, by_index) in &self.applied {
            let Some((_, applied)) = by_index.last_key_value() else {
                continue;
            };

            let Some(reported) = report.get(watermark_key) else {
                let text = format!(
                    "node {node} applied {} for {watermark_key}, but its state has no watermark",
                    applied.level_round
                );
                violations.report(Invariant::I2, line, &[applied.line], text);
                continue;
            };

            if let Some(regression) = Regression::between(*applied, *reported) {
                let text = regression.describe(node, *watermark_key);
                violations.report(Invariant::I2, line, &[applied.line], text);
            }
        }
    }
}

/// The value that a watermark had at `line`.
#[derive(Clone, Copy)]
struct Observation<'h> {
    level_round: LevelRound,
    /// Empty if the watermark is closed, so that no message can be signed at its level and round.
    digest: &'h str,
    line: usize,
}

impl Observation<'_> {
    fn describe(&self) -> String {
        let message = if self.digest.is_empty() {
            "closed"
        } else {
            self.digest
        };
        format!("{} ({message})", self.level_round)
    }
}

fn observe(watermark: &HighWatermark, line: usize) -> (WatermarkKey<'_>, Observation<'_>) {
    let (watermark_key, level_round) = WatermarkKey::split(watermark);
    let observation = Observation {
        level_round,
        digest: &watermark.digest,
        line,
    };
    (watermark_key, observation)
}

/// A change that lowers a watermark, reopens it or gives it to a different message.
struct Regression<'h> {
    from: Observation<'h>,
    to: Observation<'h>,
}

impl<'h> Regression<'h> {
    fn between(from: Observation<'h>, to: Observation<'h>) -> Option<Self> {
        let advances = to.level_round > from.level_round;
        let stays_or_closes = to.level_round == from.level_round
            && (to.digest == from.digest || to.digest.is_empty());
        if advances || stays_or_closes {
            return None;
        }
        Some(Self { from, to })
    }

    fn describe(&self, node: u64, watermark_key: WatermarkKey<'_>) -> String {
        format!(
            "node {node}: the watermark of {watermark_key} goes from {} to {}",
            self.from.describe(),
            self.to.describe()
        )
    }
}
