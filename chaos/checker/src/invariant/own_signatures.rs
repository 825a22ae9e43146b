//! I21: the cluster never mistakes its own signature for another signer's.
//!
//! The chain monitor disables a key when it detects another signer, so a false alarm stops the
//! baker.

use std::collections::BTreeMap;

use super::Check;
use crate::history::Event;
use crate::parsed::{ParsedHistory, ParsedLine};
use crate::result::Invariant;
use crate::violations::Violations;

#[derive(Default)]
pub(super) struct OwnSignatures<'h> {
    /// The line of each message's first release, by key and message bytes.
    released: BTreeMap<(&'h str, &'h str), usize>,
}

impl<'h> Check<'h> for OwnSignatures<'h> {
    fn on_line(
        &mut self,
        line: &ParsedLine<'h>,
        _history: &'h ParsedHistory<'h>,
        violations: &mut Violations,
    ) {
        match line.event {
            Event::Released { key, bytes, .. } => {
                self.released.entry((key, bytes)).or_insert(line.number);
            }
            Event::OtherSigner { node, key, bytes } => {
                if let Some(release_line) = self.released.get(&(key, bytes)) {
                    let text = format!(
                        "node {node} attributes a signature of {key} to another signer, but the \
                         cluster released it"
                    );
                    violations.report(Invariant::I21, line, &[*release_line], text);
                }
            }
            _ => {}
        }
    }
}
