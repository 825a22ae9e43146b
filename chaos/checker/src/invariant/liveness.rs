//! I5: after healing, a new level is signed within the bound. It must be above all levels that were
//! requested before. I19: after a change of the voters, this is also true if one of them has failed.
//! If another fault starts within the bound, the cluster must be healed again.

use std::collections::{BTreeMap, BTreeSet};

use super::Check;
use crate::history::Event;
use crate::memberships::is_quorum;
use crate::message::LevelRound;
use crate::parsed::{ParsedHistory, ParsedLine, WatermarkKey};
use crate::result::Invariant;
use crate::violations::Violations;

#[derive(Default)]
pub(super) struct Liveness<'c> {
    /// The highest requested level and round.
    asked: BTreeMap<WatermarkKey<'c>, LevelRound>,
    deadline: Option<Deadline<'c>>,
    /// The line of the healing, and the first fault after it.
    broken_again: Option<(usize, usize)>,
    healed: Option<usize>,
}

struct Deadline<'c> {
    line: usize,
    /// Which promise a late signature breaks.
    promise: Invariant,
    until_us: u64,
    /// The highest requested level and round before the healing.
    before: BTreeMap<WatermarkKey<'c>, LevelRound>,
    /// The line of the first request for a new level.
    first: Option<usize>,
}

impl Deadline<'_> {
    fn is_fresh(&self, (watermark_key, level_round): (WatermarkKey<'_>, LevelRound)) -> bool {
        self.before
            .get(&watermark_key)
            .is_none_or(|before| level_round > *before)
    }
}

impl<'c> Check<'c> for Liveness<'c> {
    fn on_line(
        &mut self,
        parsed: &ParsedLine<'c>,
        history: &'c ParsedHistory<'c>,
        found: &mut Violations,
    ) {
        if let Some(deadline) = self
            .deadline
            .take_if(|deadline| parsed.at_us > deadline.until_us)
        {
            broken(&deadline, parsed, found);
        }
        let consensus = history
            .message(parsed)
            .and_then(|(_, message)| message.consensus());
        match (parsed.event, consensus) {
            (Event::Healed { bound_us, nodes }, _) => {
                self.healed = Some(parsed.line);
                self.broken_again = None;
                let whole: BTreeSet<u64> = nodes.iter().copied().collect();
                let voters = history.memberships.final_voters();
                let healed = whole.iter().filter(|node| voters.contains(node)).count();
                if !is_quorum(healed, voters) {
                    let text = format!(
                        "only {healed} of {} nodes were healed, which is no majority",
                        voters.len()
                    );
                    found.add(Invariant::Evidence, parsed, &[], text);
                }
                let has_changed = voters != history.nodes;
                self.deadline = Some(Deadline {
                    line: parsed.line,
                    promise: match has_changed && healed < voters.len() {
                        true => Invariant::I19,
                        false => Invariant::I5,
                    },
                    until_us: parsed.at_us.saturating_add(*bound_us),
                    before: self.asked.clone(),
                    first: None,
                });
            }
            (Event::Fault { .. }, _) => {
                self.deadline = None;
                let again = self.healed.map(|healed| (healed, parsed.line));
                self.broken_again = self.broken_again.or(again);
            }
            (Event::Asked { .. }, Some((watermark_key, level_round))) => {
                if let Some(deadline) = &mut self.deadline
                    && deadline.is_fresh((watermark_key, level_round))
                {
                    deadline.first.get_or_insert(parsed.line);
                }
                let highest = self.asked.entry(watermark_key).or_insert(level_round);
                *highest = level_round.max(*highest);
            }
            (Event::Answered { status: 200, .. }, Some(consensus)) => {
                self.deadline.take_if(|deadline| {
                    deadline.is_fresh(consensus)
                        && parsed.asked.is_some_and(|asked| asked > deadline.line)
                });
            }
            _ => {}
        }
    }

    fn finish(&mut self, history: &'c ParsedHistory<'c>, found: &mut Violations) {
        if let (Some((healed, fault)), Some(last)) = (self.broken_again, history.lines.last()) {
            let text = "a fault started after healing, and the run was not healed again".to_owned();
            found.add(Invariant::Evidence, last, &[healed, fault], text);
        }
        let (Some(deadline), Some(last)) = (self.deadline.take(), history.lines.last()) else {
            return;
        };
        let text = match deadline.first {
            Some(_) => "the run ends before the bound, without a signature of a new level",
            None => "no new level was requested after healing",
        };
        found.add(Invariant::Evidence, last, &[deadline.line], text.to_owned());
    }
}

fn broken(deadline: &Deadline<'_>, parsed: &ParsedLine<'_>, found: &mut Violations) {
    match deadline.first {
        Some(first) => {
            let text = format!(
                "no new level was signed until {} us, the bound after healing",
                deadline.until_us
            );
            found.add(deadline.promise, parsed, &[deadline.line, first], text);
        }
        None => {
            let text = "no new level was requested within the bound after healing".to_owned();
            found.add(Invariant::Evidence, parsed, &[deadline.line], text);
        }
    }
}
