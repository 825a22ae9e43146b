//! I9: every released signature is valid for the enrolled public key (R29).
//!
//! **Invariant:** only released signatures count, because a faulty signer may make invalid ones.

use std::collections::{BTreeMap, BTreeSet};

use super::Check;
use crate::parsed::{MessageId, ParsedHistory, ParsedLine, SignatureId, Stage};
use crate::result::Invariant;
use crate::signature::{PublicKey, Signature};
use crate::violations::Violations;

#[derive(Default)]
pub(super) struct Verified<'c> {
    keys: BTreeMap<&'c str, Option<PublicKey>>,
    /// Verified signatures. Most of them have several events.
    known: BTreeSet<(MessageId, SignatureId)>,
}

impl<'c> Check<'c> for Verified<'c> {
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
        let key = signed.message.key;
        let (Some(id), Some(public)) = (signed.signature, history.public_keys.get(key)) else {
            return;
        };
        if !self.known.insert((signed.id, id)) {
            return;
        }
        let public = self
            .keys
            .entry(key)
            .or_insert_with(|| PublicKey::decode(public));
        // `evidence.rs` reports invalid keys and texts that are not signatures.
        let (Some(public), Some(Signature::Bytes(signature))) = (public, history.signature(id))
        else {
            return;
        };
        if !public.verifies(&signed.message.bytes, signature) {
            let text = format!("a released signature is not valid for the public key of {key}");
            found.add(Invariant::I9, parsed, &[], text);
        }
    }
}
