//! Checks that the cluster resumes signing once the faults are healed.
//!
//! - I5: a new level is signed within the deadline.
//! - I19: after a membership change, the same holds even if one voter stays down.
//!
//! A message is new if it's above everything requested before healing, so that repeating an old
//! signature doesn't count. Another fault cancels the deadline, and the run must be healed again.

use std::collections::{BTreeMap, BTreeSet};

use super::Check;
use crate::history::Event;
use crate::memberships::is_quorum;
use crate::message::LevelRound;
use crate::parsed::{ParsedHistory, ParsedLine, WatermarkKey};
use crate::result::Invariant;
use crate::violations::Violations;

#[derive(Default)]
pub(super) struct Liveness<'h> {
    highest_requests: BTreeMap<WatermarkKey<'h>, LevelRound>,
    /// Set from healing until the deadline is met, missed or canceled.
    deadline: Option<Deadline<'h>>,
    last_healed_line: Option<usize>,
    /// The first fault since the last healing.
    unhealed_fault_line: Option<usize>,
}

impl<'h> Check<'h> for Liveness<'h> {
    fn on_line(
        &mut self,
        line: &ParsedLine<'h>,
        history: &'h ParsedHistory<'h>,
        violations: &mut Violations,
    ) {
        // Expire the deadline first, so that a late signature on this line can't satisfy it.
        if let Some(deadline) = &self.deadline
            && line.at_us > deadline.at_us
        {
            deadline.report_missed(line, violations);
            self.deadline = None;
        }

        let consensus = history
            .message(line)
            .and_then(|(_, message)| message.consensus());
        match (line.event, consensus) {
            (Event::Healed { bound_us, nodes }, _) => {
                self.on_healed(nodes, *bound_us, line, history, violations)
            }
            (Event::Fault { .. }, _) => {
                self.deadline = None;
                self.unhealed_fault_line.get_or_insert(line.number);
            }
            (Event::Asked { .. }, Some((watermark_key, level_round))) => {
                if let Some(deadline) = &mut self.deadline
                    && deadline.is_new(watermark_key, level_round)
                {
                    deadline.first_request_line.get_or_insert(line.number);
                }

                let highest = self
                    .highest_requests
                    .entry(watermark_key)
                    .or_insert(level_round);
                *highest = level_round.max(*highest);
            }
            (Event::Answered { status: 200, .. }, Some((watermark_key, level_round))) => {
                if let Some(deadline) = &self.deadline
                    && deadline.is_new(watermark_key, level_round)
                    && let Some(request_line) = line.request_line
                    && request_line > deadline.healed_line
                {
                    self.deadline = None;
                }
            }
            _ => {}
        }
    }

    fn finish(&mut self, history: &'h ParsedHistory<'h>, violations: &mut Violations) {
        if let Some(healed_line) = self.last_healed_line
            && let Some(fault_line) = self.unhealed_fault_line
        {
            let text = "a fault started after healing, and the run was not healed again";
            let related = [healed_line, fault_line];
            violations.report_at_end(Invariant::Evidence, history, &related, text.to_owned());
        }

        if let Some(deadline) = &self.deadline {
            let text = match deadline.first_request_line {
                Some(_) => "the run ends before the deadline without signing a new level",
                None => "no new level was requested after healing",
            };
            let related = [deadline.healed_line];
            violations.report_at_end(Invariant::Evidence, history, &related, text.to_owned());
        }
    }
}

impl Liveness<'_> {
    fn on_healed(
        &mut self,
        nodes: &[u64],
        bound_us: u64,
        line: &ParsedLine<'_>,
        history: &ParsedHistory<'_>,
        violations: &mut Violations,
    ) {
        self.last_healed_line = Some(line.number);
        self.unhealed_fault_line = None;

        let voters = history.memberships.final_voters();
        let healed_voters: BTreeSet<_> =
            nodes.iter().filter(|node| voters.contains(node)).collect();
        if !is_quorum(healed_voters.len(), voters) {
            let text = format!(
                "only {} of {} nodes were healed, which is not a quorum",
                healed_voters.len(),
                voters.len()
            );
            violations.report(Invariant::Evidence, line, &[], text);
        }

        let voters_changed = voters != history.initial_nodes;
        let invariant = if voters_changed && healed_voters.len() < voters.len() {
            Invariant::I19
        } else {
            Invariant::I5
        };
        self.deadline = Some(Deadline {
            at_us: line.at_us.saturating_add(bound_us),
            invariant,
            healed_line: line.number,
            highest_before_healing: self.highest_requests.clone(),
            first_request_line: None,
        });
    }
}

struct Deadline<'h> {
    at_us: u64,
    /// The invariant that missing the deadline violates.
    invariant: Invariant,
    healed_line: usize,
    highest_before_healing: BTreeMap<WatermarkKey<'h>, LevelRound>,
    /// The first request for a new message.
    first_request_line: Option<usize>,
}

impl Deadline<'_> {
    fn is_new(&self, watermark_key: WatermarkKey<'_>, level_round: LevelRound) -> bool {
        self.highest_before_healing
            .get(&watermark_key)
            .is_none_or(|highest| level_round > *highest)
    }

    fn report_missed(&self, line: &ParsedLine<'_>, violations: &mut Violations) {
        // Without a request, the test is at fault rather than the cluster.
        let Some(request_line) = self.first_request_line else {
            let text = "no new level was requested between healing and the deadline".to_owned();
            violations.report(Invariant::Evidence, line, &[self.healed_line], text);
            return;
        };

        let text = format!(
            "no new level was signed by {} us, the deadline after healing",
            self.at_us
        );
        violations.report(
            self.invariant,
            line,
            &[self.healed_line, request_line],
            text,
        );
    }
}
