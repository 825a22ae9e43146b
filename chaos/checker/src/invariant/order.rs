//! I8: nothing is released below a level and round that was released before the request was sent
//! (P3), also by a node that is behind (R20).

use std::collections::{BTreeMap, BTreeSet};

use super::Check;
use crate::history::Event;
use crate::message::LevelRound;
use crate::parsed::{MessageId, ParsedHistory, ParsedLine, SignedMessage, Stage, WatermarkKey};
use crate::result::Invariant;
use crate::violations::Violations;

#[derive(Default)]
pub(super) struct Order<'c> {
    /// The highest released level and round.
    highest: BTreeMap<WatermarkKey<'c>, Released>,
    /// The same at the line of each request.
    when_asked: BTreeMap<usize, Released>,
    reported: BTreeSet<MessageId>,
}

#[derive(Clone, Copy)]
struct Released {
    level_round: LevelRound,
    line: usize,
}

impl<'c> Check<'c> for Order<'c> {
    fn on_line(
        &mut self,
        parsed: &ParsedLine<'c>,
        history: &'c ParsedHistory<'c>,
        found: &mut Violations,
    ) {
        if let Event::Asked { .. } = parsed.event {
            let message = history.message(parsed);
            let watermark_key = message.and_then(|(_, message)| message.consensus());
            if let Some(highest) =
                watermark_key.and_then(|(watermark_key, _)| self.highest.get(&watermark_key))
            {
                self.when_asked.insert(parsed.line, *highest);
            }
        }
        match history.signed_message(parsed) {
            Some(signed) if signed.stage != Stage::Signed => self.released(parsed, signed, found),
            Some(_) | None => {}
        }
    }
}

impl<'c> Order<'c> {
    fn released(
        &mut self,
        parsed: &ParsedLine<'_>,
        signed: SignedMessage<'c>,
        found: &mut Violations,
    ) {
        let Some((watermark_key, level_round)) = signed.message.consensus() else {
            return;
        };
        // The history does not show which request this answers, so assume the first one.
        let asked = match signed.stage {
            Stage::Answered => parsed.asked,
            Stage::Signed | Stage::Released => signed.message.first_request_line,
        };
        let before = asked.and_then(|asked| Some((asked, self.when_asked.get(&asked)?)));
        if let Some((asked, before)) = before.filter(|(_, before)| level_round < before.level_round)
            && self.reported.insert(signed.id)
        {
            let text = format!(
                "{watermark_key} is released at {level_round}, but it was requested after {} was released",
                before.level_round
            );
            found.add(Invariant::I8, parsed, &[before.line, asked], text);
        }
        let this = Released {
            level_round,
            line: parsed.line,
        };
        let highest = self.highest.entry(watermark_key).or_insert(this);
        if level_round > highest.level_round {
            *highest = this;
        }
    }
}
