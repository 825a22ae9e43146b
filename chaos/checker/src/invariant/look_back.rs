//! Checks the look-back, in histories that have a chain.
//!
//! - I27: no new block is signed while the levels that count in a gap show another signer, unless a
//!   later pause has replaced that gap. The pending levels and a leader without `octez_node` are exempt.
//! - I28: once a node can read the chain and no other signer runs, blocks stop being withheld. A pause
//!   needs a gap that shows another signer, or whose evidence was lost before anyone could read it.
//!
//! The history doesn't say whether the cluster counts an attestation that it never released. I27
//! therefore considers only the gaps that certainly exist, and I28 all that may.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use super::Check;
use crate::history::{Event, HighWatermark, Kind, SignatureMode, WITHHELD_MARKER};
use crate::parsed::{ParsedHistory, ParsedLine};
use crate::result::Invariant;
use crate::violations::Violations;

const GAP_LEVELS_MIN: i64 = 29;
/// How many of a gap's last levels count.
const COUNTED_LEVELS: i64 = 10;
/// How many levels below the first one count.
const WATCHED_LEVELS: i64 = 27;
const PENDING_LEVELS: i64 = 2;

#[derive(Default)]
pub(super) struct LookBack<'h> {
    keys: BTreeMap<&'h str, KeyHistory>,
    nodes_without_octez_node: BTreeSet<u64>,
    /// The leader of each term.
    leaders: BTreeMap<u64, u64>,
    lost_levels: BTreeSet<i64>,
    /// Set while a node can read the chain.
    readable: Option<Readable>,
    /// When each request was sent, by line.
    request_times: BTreeMap<usize, u64>,
}

#[derive(Clone, Copy)]
struct Readable {
    line: usize,
    bound_us: u64,
    deadline_us: u64,
}

#[derive(Default)]
struct KeyHistory {
    /// Every first level that the key ever has. A pause can appear in the history after its effects.
    first_levels: BTreeSet<i64>,
    attested_elsewhere: BTreeSet<i64>,
    /// The highest attestation that was released.
    last_released: Option<i64>,
    /// The highest attestation that the cluster may count as signed, and the one before it.
    last_possible: [Option<i64>; 2],
    /// The highest block that was signed, or that an exempt leader proposed.
    last_block: i64,
    certain_gaps: Vec<Gap>,
    possible_gaps: Vec<Gap>,
}

struct Gap {
    levels: Range<i64>,
    line: usize,
    at_us: u64,
}

impl<'h> Check<'h> for LookBack<'h> {
    fn on_line(
        &mut self,
        line: &ParsedLine<'h>,
        history: &'h ParsedHistory<'h>,
        violations: &mut Violations,
    ) {
        match line.event {
            Event::Run { .. } => self.collect_first_levels(history),
            Event::WithoutOctezNode { node } => {
                self.nodes_without_octez_node.insert(*node);
            }
            Event::BecameLeader { node, term } => {
                self.leaders.insert(*term, *node);
            }
            Event::AttestedElsewhere { key, level } => {
                let key = self.keys.entry(key).or_default();
                key.attested_elsewhere.insert(*level);
            }
            Event::EvidenceLost { level } => {
                self.lost_levels.insert(*level);
            }
            Event::ChainReadable { bound_us } => {
                self.readable = Some(Readable {
                    line: line.number,
                    bound_us: *bound_us,
                    deadline_us: line.at_us.saturating_add(*bound_us),
                });
            }
            Event::Fault { .. } => self.end_readable_period(line),
            Event::Paused { key, first_level } => {
                self.on_pause(key, *first_level, line, violations);
            }
            Event::Durable {
                entry,
                watermark: Some(watermark),
                ..
            } => self.on_entry(entry.term, watermark, history),
            _ => self.on_message(line, history, violations),
        }
    }
}

impl<'h> LookBack<'h> {
    fn collect_first_levels(&mut self, history: &'h ParsedHistory<'h>) {
        for key in history.initial_keys {
            let first_levels = key.first_levels.iter().map(|(_, level)| *level);
            self.keys.entry(&key.key).or_default().first_levels = first_levels.collect();
        }
        for (key, first_level) in history.pauses() {
            let key = self.keys.entry(key).or_default();
            key.first_levels.insert(first_level);
        }
    }

    fn on_entry(&mut self, term: u64, watermark: &'h HighWatermark, history: &ParsedHistory<'_>) {
        let leader = self.leaders.get(&term);
        let is_exempt = leader.is_some_and(|node| self.nodes_without_octez_node.contains(node));
        let is_recorded = history.signature_mode(&watermark.key) == Some(SignatureMode::Recorded);

        let key = self.keys.entry(&watermark.key).or_default();
        match watermark.kind {
            Kind::Block if is_exempt => key.last_block = key.last_block.max(watermark.level),
            Kind::Attestation if !is_recorded => key.note_possible_attestation(watermark.level),
            _ => {}
        }
    }

    fn on_message(
        &mut self,
        line: &ParsedLine<'h>,
        history: &'h ParsedHistory<'h>,
        violations: &mut Violations,
    ) {
        let Some((_, message)) = history.message(line) else {
            return;
        };
        let Some((watermark_key, level_round)) = message.consensus() else {
            return;
        };
        let level = level_round.level;
        let key = self.keys.entry(message.key).or_default();

        match (line.event, watermark_key.kind) {
            (Event::Asked { .. }, Kind::Attestation | Kind::Block) => {
                let gap = key.gap(key.last_released, level, line);
                key.possible_gaps.extend(gap);
                self.request_times.insert(line.number, line.at_us);
            }
            (Event::Signed { .. }, Kind::Attestation) => key.note_possible_attestation(level),
            (Event::Released { .. }, Kind::Attestation) if key.last_released < Some(level) => {
                key.last_released = Some(level);
                let [previous, last] = key.last_possible;
                let gap = key.gap(previous, level, line);
                key.certain_gaps.extend(gap.filter(|_| last == Some(level)));
            }
            (Event::Signed { .. }, Kind::Block) if level > key.last_block => {
                let requested_on = message.first_request_line.unwrap_or(line.number);
                if let Some((gap, attested)) = key.other_signer_before(level, requested_on, line) {
                    let text = format!(
                        "{watermark_key} is signed at level {level}, although another signer \
                         attested level {attested} at the end of a gap"
                    );
                    violations.report(Invariant::I27, line, &[gap], text);
                }
                key.last_block = level;
            }
            (Event::Answered { text, .. }, Kind::Block) if text.contains(WITHHELD_MARKER) => {
                let requested_us = line.request_line.and_then(|on| self.request_times.get(&on));
                if let Some(readable) = self.readable
                    && requested_us.is_some_and(|at_us| *at_us > readable.deadline_us)
                {
                    let text = format!(
                        "{watermark_key} is withheld at level {level}, although a node can read \
                         the chain: {text}"
                    );
                    violations.report(Invariant::I28, line, &[readable.line], text);
                }
            }
            _ => {}
        }
    }

    /// The cluster has had time to read every gap that ended long enough ago, so a later loss of
    /// their blocks is no reason for a pause.
    fn end_readable_period(&mut self, line: &ParsedLine<'_>) {
        let Some(readable) = self.readable.take() else {
            return;
        };
        if line.at_us < readable.deadline_us {
            return;
        }

        let read_until_us = line.at_us.saturating_sub(readable.bound_us);
        for key in self.keys.values_mut() {
            key.possible_gaps.retain(|gap| gap.at_us > read_until_us);
        }
    }

    fn on_pause(
        &mut self,
        hash: &'h str,
        first_level: i64,
        line: &ParsedLine<'_>,
        violations: &mut Violations,
    ) {
        let key = self.keys.entry(hash).or_default();
        let is_justified = key
            .possible_gaps
            .iter()
            .flat_map(|gap| gap.levels.clone())
            .any(|level| {
                key.attested_elsewhere.contains(&level) || self.lost_levels.contains(&level)
            });
        if !is_justified {
            let text = format!(
                "{hash} is paused until level {first_level}, but no unread gap shows another \
                 signer or has lost its evidence"
            );
            violations.report(Invariant::I28, line, &[], text);
        }

        // The same evidence must not start a second pause, unless the baker overtook the first.
        let [_, last_attestation] = key.last_possible;
        if last_attestation >= Some(first_level.saturating_sub(COUNTED_LEVELS)) {
            return;
        }
        key.possible_gaps
            .retain(|gap| gap.levels.end >= first_level);
    }
}

impl KeyHistory {
    fn note_possible_attestation(&mut self, level: i64) {
        let [_, last] = self.last_possible;
        if last < Some(level) {
            self.last_possible = [last, Some(level)];
        }
    }

    /// Returns the gap that a message at `level` ends, if the last attestation was at `attested`.
    fn gap(&self, attested: Option<i64>, level: i64, line: &ParsedLine<'_>) -> Option<Gap> {
        let first_level = *self.first_levels.range(..=level).next_back()?;
        let skipped_from = attested.map_or(0, |level| level.saturating_add(1));
        let length_min = if skipped_from < first_level {
            COUNTED_LEVELS
        } else {
            GAP_LEVELS_MIN
        };

        let start = level
            .saturating_sub(COUNTED_LEVELS)
            .max(first_level.saturating_sub(WATCHED_LEVELS));
        (level.saturating_sub(skipped_from) >= length_min).then_some(Gap {
            levels: start..level,
            line: line.number,
            at_us: line.at_us,
        })
    }

    /// Finds a level that should have stopped the block at `level`, and the line of its gap.
    fn other_signer_before(
        &self,
        level: i64,
        requested_on: usize,
        line: &ParsedLine<'_>,
    ) -> Option<(usize, i64)> {
        let [_, last_attestation] = self.last_possible;
        let own_gap = self.gap(last_attestation, level, line);
        let first_level = *self.first_levels.range(..=level).next_back()?;

        self.certain_gaps
            .iter()
            .filter(|gap| gap.line < requested_on)
            .filter(|gap| gap.levels.end > self.last_block && gap.levels.end >= first_level)
            .chain(&own_gap)
            .find_map(|gap| {
                let included = gap.levels.start..gap.levels.end.saturating_sub(PENDING_LEVELS);
                let attested = self.attested_elsewhere.range(included).next()?;
                Some((gap.line, *attested))
            })
    }
}
