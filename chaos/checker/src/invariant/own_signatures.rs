//! I21: the cluster never takes its own signature for that of another signer.

use std::collections::BTreeMap;

use super::Check;
use crate::history::Event;
use crate::parsed::{ParsedHistory, ParsedLine};
use crate::result::Invariant;
use crate::violations::Violations;

#[derive(Default)]
pub(super) struct OwnSignatures<'c> {
    /// The line of the first release of each key and message.
    released: BTreeMap<(&'c str, &'c str), usize>,
}

impl<'c> Check<'c> for OwnSignatures<'c> {
    fn on_line(
        &mut self,
        parsed: &ParsedLine<'c>,
        _history: &'c ParsedHistory<'c>,
        found: &mut Violations,
    ) {
        match parsed.event {
            Event::Released { key, bytes, .. } => {
                self.released.entry((key, bytes)).or_insert(parsed.line);
            }
            Event::OtherSigner { node, key, bytes } => {
                if let Some(line) = self.released.get(&(key, bytes)) {
                    let text = format!(
                        "node {node} takes a signature of {key} for that of another signer, but the cluster released it"
                    );
                    found.add(Invariant::I21, parsed, &[*line], text);
                }
            }
            _ => {}
        }
    }
}
