//! I18: a removed node releases no signature for an entry after its removal.

use super::Check;
use crate::history::Event;
use crate::parsed::{ParsedHistory, ParsedLine};
use crate::result::Invariant;
use crate::violations::Violations;

#[derive(Default)]
pub(super) struct Removed;

impl<'c> Check<'c> for Removed {
    fn on_line(
        &mut self,
        parsed: &ParsedLine<'c>,
        history: &'c ParsedHistory<'c>,
        found: &mut Violations,
    ) {
        let Event::Released {
            node,
            entry: Some(entry),
            ..
        } = parsed.event
        else {
            return;
        };
        let membership = history
            .memberships
            .committed
            .range(..entry.index)
            .next_back();
        if let Some((index, _)) = membership.filter(|(_, membership)| !membership.has(*node)) {
            let text = format!(
                "node {node} releases a signature for entry {}, but entry {index} removed it",
                entry.index
            );
            found.add(Invariant::I18, parsed, &[], text);
        }
    }
}
