//! I1: at most one message is signed per key, chain, message type, level and round (R1, R4).
//!
//! This is the check for double signing. A signature counts as soon as a keystore produces it, even
//! if no baker ever receives it.

use std::collections::BTreeMap;

use super::Check;
use crate::message::LevelRound;
use crate::parsed::{MessageId, ParsedHistory, ParsedLine, WatermarkKey};
use crate::result::Invariant;
use crate::violations::Violations;

#[derive(Default)]
pub(super) struct OneMessage<'h> {
    first: BTreeMap<(WatermarkKey<'h>, LevelRound), FirstMessage>,
}

struct FirstMessage {
    message: MessageId,
    line: usize,
    /// A conflicting signature appears on several lines, but should be reported only once.
    reported: bool,
}

impl<'h> Check<'h> for OneMessage<'h> {
    fn on_line(
        &mut self,
        line: &ParsedLine<'h>,
        history: &'h ParsedHistory<'h>,
        violations: &mut Violations,
    ) {
        let Some(signed) = history.signed_message(line) else {
            return;
        };
        let Some((watermark_key, level_round)) = signed.message.consensus() else {
            return;
        };

        let first = self
            .first
            .entry((watermark_key, level_round))
            .or_insert(FirstMessage {
                message: signed.id,
                line: line.number,
                reported: false,
            });

        if first.message != signed.id && !first.reported {
            first.reported = true;
            let text = format!("two messages are signed for {watermark_key} at {level_round}");
            violations.report(Invariant::I1, line, &[first.line], text);
        }
    }
}
