//! I9: every released signature is valid for the enrolled public key (R29).
//!
//! **Invariant:** only released signatures count. A faulty keystore can produce invalid ones, which
//! the node must then withhold.

use std::collections::{BTreeMap, BTreeSet};

use super::Check;
use crate::parsed::{MessageId, ParsedHistory, ParsedLine, SignatureId};
use crate::result::Invariant;
use crate::signature::{PublicKey, Signature};
use crate::violations::Violations;

#[derive(Default)]
pub(super) struct Verified<'h> {
    /// Caches the decoded public keys, by public key hash.
    public_keys: BTreeMap<&'h str, Option<PublicKey>>,
    /// Verification is slow, and most signatures appear on several lines.
    checked: BTreeSet<(MessageId, SignatureId)>,
}

impl<'h> Check<'h> for Verified<'h> {
    fn on_line(
        &mut self,
        line: &ParsedLine<'h>,
        history: &'h ParsedHistory<'h>,
        violations: &mut Violations,
    ) {
        let Some(released) = history.released_message(line) else {
            return;
        };
        let key = released.message.key;

        // Other checks report unknown or malformed keys, and missing or malformed signatures.
        let Some(signature_id) = released.signature else {
            return;
        };
        let Some(Signature::Bytes(signature)) = history.signature(signature_id) else {
            return;
        };
        let Some(encoded_key) = history.public_keys.get(key) else {
            return;
        };
        let decoded_key = self
            .public_keys
            .entry(key)
            .or_insert_with(|| PublicKey::decode(encoded_key));
        let Some(public_key) = decoded_key else {
            return;
        };

        let is_new = self.checked.insert((released.id, signature_id));
        if is_new && !public_key.verifies(&released.message.bytes, signature) {
            let text = format!("a released signature is not valid for the public key of {key}");
            violations.report(Invariant::I9, line, &[], text);
        }
    }
}
