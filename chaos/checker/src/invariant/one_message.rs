//! I1: only one message is ever signed for each key, chain, kind, level and round, even if no baker
//! receives the signature (P1, R1).

use std::collections::BTreeMap;

use super::Check;
use crate::message::LevelRound;
use crate::parsed::{MessageId, ParsedHistory, ParsedLine, WatermarkKey};
use crate::result::Invariant;
use crate::violations::Violations;

#[derive(Default)]
pub(super) struct OneMessage<'c> {
    first: BTreeMap<(WatermarkKey<'c>, LevelRound), First>,
}

struct First {
    message: MessageId,
    line: usize,
    /// A second message has several events, but is one violation.
    reported: bool,
}

impl<'c> Check<'c> for OneMessage<'c> {
    fn on_line(
        &mut self,
        parsed: &ParsedLine<'c>,
        history: &'c ParsedHistory<'c>,
        found: &mut Violations,
    ) {
        let Some(signed) = history.signed_message(parsed) else {
            return;
        };
        let Some((watermark_key, level_round)) = signed.message.consensus() else {
            return;
        };
        let first = self
            .first
            .entry((watermark_key, level_round))
            .or_insert(First {
                message: signed.id,
                line: parsed.line,
                reported: false,
            });
        if first.message != signed.id && !first.reported {
            first.reported = true;
            let text = format!("two messages are signed for {watermark_key} at {level_round}");
            found.add(Invariant::I1, parsed, &[first.line], text);
        }
    }
}
