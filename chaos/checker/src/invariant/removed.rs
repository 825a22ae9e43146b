//! I18: a removed node releases no signature for an entry that follows its removal.
//!
//! The comparison uses log order, because the node can still complete grants from before its
//! removal.

use super::Check;
use crate::history::Event;
use crate::parsed::{ParsedHistory, ParsedLine};
use crate::result::Invariant;
use crate::violations::Violations;

#[derive(Default)]
pub(super) struct Removed;

impl<'h> Check<'h> for Removed {
    fn on_line(
        &mut self,
        line: &ParsedLine<'h>,
        history: &'h ParsedHistory<'h>,
        violations: &mut Violations,
    ) {
        let Event::Released {
            node,
            entry: Some(entry),
            ..
        } = line.event
        else {
            return;
        };

        if let Some(membership) = history.memberships.before(entry.index)
            && !membership.includes(*node)
        {
            let text = format!(
                "node {node} releases a signature for entry {}, but entry {} removed it",
                entry.index, membership.entry.index
            );
            violations.report(Invariant::I18, line, &[], text);
        }
    }
}
