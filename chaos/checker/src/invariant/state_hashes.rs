//! I20: all nodes have the same state after the same entry.

use std::collections::BTreeMap;

use super::Check;
use crate::history::Event;
use crate::parsed::{ParsedHistory, ParsedLine};
use crate::result::Invariant;
use crate::violations::Violations;

#[derive(Default)]
pub(super) struct StateHashes<'c> {
    /// The first hash after each entry, with its node and line.
    first: BTreeMap<u64, (&'c str, u64, usize)>,
}

impl<'c> Check<'c> for StateHashes<'c> {
    fn on_line(
        &mut self,
        parsed: &ParsedLine<'c>,
        _history: &'c ParsedHistory<'c>,
        found: &mut Violations,
    ) {
        let Event::StateHash { node, index, hash } = parsed.event else {
            return;
        };
        let this = (&**hash, *node, parsed.line);
        let (first, other, line) = *self.first.entry(*index).or_insert(this);
        if first != hash {
            let text =
                format!("nodes {other} and {node} have different states after entry {index}");
            found.add(Invariant::I20, parsed, &[line], text);
        }
    }
}
