//! I4: after healing, every node has high watermarks at or above all released signatures, and for
//! the same messages.

use std::collections::BTreeMap;

use super::Check;
use crate::history::{Event, HighWatermark};
use crate::message::LevelRound;
use crate::parsed::{ParsedHistory, ParsedLine, Stage, WatermarkKey};
use crate::result::Invariant;
use crate::violations::Violations;

#[derive(Default)]
pub(super) struct Convergence<'c> {
    /// The highest released level and round.
    highest: BTreeMap<WatermarkKey<'c>, Highest<'c>>,
    /// What each healed node lacks. Its last state counts.
    lacking: Option<BTreeMap<u64, Vec<Lacking>>>,
}

#[derive(Clone, Copy)]
struct Highest<'c> {
    level_round: LevelRound,
    digest: &'c str,
    line: usize,
}

struct Lacking {
    released: usize,
    reported: (usize, u64),
    text: String,
}

impl<'c> Check<'c> for Convergence<'c> {
    fn on_line(
        &mut self,
        parsed: &ParsedLine<'c>,
        history: &'c ParsedHistory<'c>,
        _found: &mut Violations,
    ) {
        match parsed.event {
            Event::Healed { nodes, .. } => {
                self.lacking = Some(nodes.iter().map(|node| (*node, Vec::new())).collect());
            }
            Event::State { node, watermarks } => {
                let lacks = self.lacks(*node, watermarks, parsed);
                if let Some(of_node) = self.lacking.as_mut().and_then(|all| all.get_mut(node)) {
                    *of_node = lacks;
                }
            }
            _ => self.released(parsed, history),
        }
    }

    fn finish(&mut self, _history: &'c ParsedHistory<'c>, found: &mut Violations) {
        for lacks in self
            .lacking
            .take()
            .into_iter()
            .flatten()
            .flat_map(|(_, lacks)| lacks)
        {
            found.add_at(Invariant::I4, lacks.reported, &[lacks.released], lacks.text);
        }
    }
}

impl<'c> Convergence<'c> {
    fn released(&mut self, parsed: &ParsedLine<'c>, history: &'c ParsedHistory<'c>) {
        let Some(signed) = history
            .signed_message(parsed)
            .filter(|signed| signed.stage != Stage::Signed)
        else {
            return;
        };
        let Some((watermark_key, level_round)) = signed.message.consensus() else {
            return;
        };
        let this = Highest {
            level_round,
            digest: &signed.message.digest,
            line: parsed.line,
        };
        let highest = self.highest.entry(watermark_key).or_insert(this);
        if level_round > highest.level_round {
            *highest = this;
        }
    }

    fn lacks(
        &self,
        node: u64,
        watermarks: &[HighWatermark],
        parsed: &ParsedLine<'_>,
    ) -> Vec<Lacking> {
        let reported: BTreeMap<_, _> = watermarks
            .iter()
            .map(|watermark| {
                let (watermark_key, level_round) = WatermarkKey::split(watermark);
                (watermark_key, (level_round, &*watermark.digest))
            })
            .collect();
        let lacks = self.highest.iter().filter_map(|(watermark_key, released)| {
            let stands = match reported.get(watermark_key) {
                None => "no watermark".to_owned(),
                Some((level_round, _)) if level_round < &released.level_round => {
                    format!("a watermark at {level_round}")
                }
                Some((level_round, digest))
                    if *level_round == released.level_round
                        && !digest.is_empty()
                        && *digest != released.digest =>
                {
                    "another message".to_owned()
                }
                Some(_) => return None,
            };
            let text = format!(
                "{watermark_key} was released at {}, but after healing node {node} has {stands}",
                released.level_round
            );
            Some(Lacking {
                released: released.line,
                reported: (parsed.line, parsed.at_us),
                text,
            })
        });
        lacks.collect()
    }
}
