//! I4: after the faults are healed, every node knows about every released signature.
//!
//! Each of a node's final watermarks must be at or above the highest release. If it's at the same
//! level and round, it must be closed or name the released message.

use std::collections::BTreeMap;

use super::Check;
use crate::history::{Event, HighWatermark};
use crate::message::LevelRound;
use crate::parsed::{ParsedHistory, ParsedLine, WatermarkKey};
use crate::result::Invariant;
use crate::violations::Violations;

#[derive(Default)]
pub(super) struct Convergence<'h> {
    highest_releases: BTreeMap<WatermarkKey<'h>, Release<'h>>,
    /// The releases that were missing from each healed node's latest state report.
    missing: BTreeMap<u64, Vec<MissingRelease<'h>>>,
}

#[derive(Clone, Copy)]
struct Release<'h> {
    level_round: LevelRound,
    digest: &'h str,
    line: usize,
}

struct MissingRelease<'h> {
    release_line: usize,
    state_line: ParsedLine<'h>,
    text: String,
}

impl<'h> Check<'h> for Convergence<'h> {
    fn on_line(
        &mut self,
        line: &ParsedLine<'h>,
        history: &'h ParsedHistory<'h>,
        _violations: &mut Violations,
    ) {
        match line.event {
            Event::Healed { nodes, .. } => {
                self.missing = nodes.iter().map(|node| (*node, Vec::new())).collect();
            }
            Event::State { node, watermarks } if self.missing.contains_key(node) => {
                // The node may still be catching up, so a later report replaces this one.
                let missing = self.find_missing(*node, watermarks, line);
                self.missing.insert(*node, missing);
            }
            _ => self.track_release(line, history),
        }
    }

    fn finish(&mut self, _history: &'h ParsedHistory<'h>, violations: &mut Violations) {
        for missing in self.missing.values().flatten() {
            violations.report(
                Invariant::I4,
                &missing.state_line,
                &[missing.release_line],
                missing.text.clone(),
            );
        }
    }
}

impl<'h> Convergence<'h> {
    fn track_release(&mut self, line: &ParsedLine<'h>, history: &'h ParsedHistory<'h>) {
        let Some(released) = history.released_message(line) else {
            return;
        };
        let Some((watermark_key, level_round)) = released.message.consensus() else {
            return;
        };

        let release = Release {
            level_round,
            digest: &released.message.digest,
            line: line.number,
        };
        let highest = self
            .highest_releases
            .entry(watermark_key)
            .or_insert(release);
        if level_round > highest.level_round {
            *highest = release;
        }
    }

    fn find_missing(
        &self,
        node: u64,
        watermarks: &[HighWatermark],
        line: &ParsedLine<'h>,
    ) -> Vec<MissingRelease<'h>> {
        let mut state = BTreeMap::new();
        for watermark in watermarks {
            let (watermark_key, _) = WatermarkKey::split(watermark);
            state.insert(watermark_key, watermark);
        }

        let mut missing = Vec::new();
        for (watermark_key, release) in &self.highest_releases {
            let Some(mismatch) = release.mismatch(state.get(watermark_key).copied()) else {
                continue;
            };
            let text = format!(
                "{watermark_key} was released at {}, but after healing node {node} has {mismatch}",
                release.level_round
            );
            missing.push(MissingRelease {
                release_line: release.line,
                state_line: *line,
                text,
            });
        }
        missing
    }
}

impl Release<'_> {
    /// Describes a node's watermark if it doesn't cover this release.
    fn mismatch(&self, watermark: Option<&HighWatermark>) -> Option<String> {
        let Some(watermark) = watermark else {
            return Some("no watermark".to_owned());
        };

        let (_, level_round) = WatermarkKey::split(watermark);
        if level_round < self.level_round {
            return Some(format!("a watermark at {level_round}"));
        }

        let is_closed = watermark.digest.is_empty();
        if level_round == self.level_round && !is_closed && watermark.digest != self.digest {
            return Some("a watermark for a different message".to_owned());
        }
        None
    }
}
