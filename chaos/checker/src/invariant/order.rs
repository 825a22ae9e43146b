//! I8: no signature is released below a level and round that was already released when the request
//! was sent, not even by a node whose state is stale (R20).
//!
//! Concurrent requests can complete in any order.

use std::collections::{BTreeMap, BTreeSet};

use super::Check;
use crate::history::Event;
use crate::message::LevelRound;
use crate::parsed::{MessageId, ParsedHistory, ParsedLine, SignedMessage, WatermarkKey};
use crate::result::Invariant;
use crate::violations::Violations;

#[derive(Default)]
pub(super) struct Order<'h> {
    highest: BTreeMap<WatermarkKey<'h>, Release>,
    /// The highest release at the time of each request, by the request's line.
    highest_at_request: BTreeMap<usize, Release>,
    /// The messages that have been reported, so that each causes only one violation.
    reported: BTreeSet<MessageId>,
}

#[derive(Clone, Copy)]
struct Release {
    level_round: LevelRound,
    line: usize,
}

impl<'h> Check<'h> for Order<'h> {
    fn on_line(
        &mut self,
        line: &ParsedLine<'h>,
        history: &'h ParsedHistory<'h>,
        violations: &mut Violations,
    ) {
        if let Event::Asked { .. } = line.event
            && let Some((_, message)) = history.message(line)
            && let Some((watermark_key, _)) = message.consensus()
            && let Some(highest) = self.highest.get(&watermark_key)
        {
            self.highest_at_request.insert(line.number, *highest);
        }

        if let Some(released) = history.released_message(line) {
            self.on_release(released, line, violations);
        }
    }
}

impl<'h> Order<'h> {
    fn on_release(
        &mut self,
        released: SignedMessage<'h>,
        line: &ParsedLine<'_>,
        violations: &mut Violations,
    ) {
        let Some((watermark_key, level_round)) = released.message.consensus() else {
            return;
        };

        if let Some(request_line) = released.request_line
            && let Some(earlier) = self.highest_at_request.get(&request_line)
            && level_round < earlier.level_round
            && !self.reported.contains(&released.id)
        {
            self.reported.insert(released.id);
            let text = format!(
                "{watermark_key} is released at {level_round}, but it was requested after {} was \
                 released",
                earlier.level_round
            );
            violations.report(Invariant::I8, line, &[earlier.line, request_line], text);
        }

        let release = Release {
            level_round,
            line: line.number,
        };
        let highest = self.highest.entry(watermark_key).or_insert(release);
        if level_round > highest.level_round {
            *highest = release;
        }
    }
}
