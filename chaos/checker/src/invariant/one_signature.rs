//! I7: at most one signature is released per consensus message (R14). A block's hash covers its
//! signature, so two signatures of the same header give one block two hashes.
//!
//! **Invariant:** only released signatures count, because a keystore with random nonces produces a
//! new one on every attempt. Generic operations are exempt because their signatures aren't
//! recorded.

use std::collections::BTreeMap;

use super::Check;
use crate::parsed::{MessageId, ParsedHistory, ParsedLine, SignatureId};
use crate::result::Invariant;
use crate::violations::Violations;

#[derive(Default)]
pub(super) struct OneSignature {
    first: BTreeMap<MessageId, FirstRelease>,
}

struct FirstRelease {
    signature: SignatureId,
    line: usize,
    /// A second signature appears on several lines, but should be reported only once.
    reported: bool,
}

impl<'h> Check<'h> for OneSignature {
    fn on_line(
        &mut self,
        line: &ParsedLine<'h>,
        history: &'h ParsedHistory<'h>,
        violations: &mut Violations,
    ) {
        let Some(released) = history.released_message(line) else {
            return;
        };
        let Some(signature) = released.signature else {
            return;
        };
        let Some((watermark_key, level_round)) = released.message.consensus() else {
            return;
        };

        let first = self.first.entry(released.id).or_insert(FirstRelease {
            signature,
            line: line.number,
            reported: false,
        });

        if first.signature != signature && !first.reported {
            first.reported = true;
            let text = format!(
                "two signatures of one message are released: {watermark_key} at {level_round}"
            );
            violations.report(Invariant::I7, line, &[first.line], text);
        }
    }
}
