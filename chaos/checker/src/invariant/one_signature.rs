//! I7: only one signature of each consensus message is released (P2, R14). The hash of a block
//! covers its signature, so two signatures of one header are two blocks.
//!
//! **Invariant:** only released signatures count, because a signer with random nonces makes another
//! one each time. Other messages do not count, because their signatures are not recorded.

use std::collections::BTreeMap;

use super::Check;
use crate::parsed::{MessageId, ParsedHistory, ParsedLine, SignatureId, Stage};
use crate::result::Invariant;
use crate::violations::Violations;

#[derive(Default)]
pub(super) struct OneSignature {
    first: BTreeMap<MessageId, First>,
}

struct First {
    signature: SignatureId,
    line: usize,
    reported: bool,
}

impl<'c> Check<'c> for OneSignature {
    fn on_line(
        &mut self,
        parsed: &ParsedLine<'c>,
        history: &'c ParsedHistory<'c>,
        found: &mut Violations,
    ) {
        let Some(signed) = history
            .signed_message(parsed)
            .filter(|signed| signed.stage != Stage::Signed)
        else {
            return;
        };
        let (Some(signature), Some((watermark_key, level_round))) =
            (signed.signature, signed.message.consensus())
        else {
            return;
        };
        let first = self.first.entry(signed.id).or_insert(First {
            signature,
            line: parsed.line,
            reported: false,
        });
        if first.signature != signature && !first.reported {
            first.reported = true;
            let text = format!(
                "two signatures of one message are released: {watermark_key} at {level_round}"
            );
            found.add(Invariant::I7, parsed, &[first.line], text);
        }
    }
}
