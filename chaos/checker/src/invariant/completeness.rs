//! Checks that the history contains the nodes' boots and applied watermarks.
//!
//! Other checks depend on these events, and would pass trivially if they were never recorded.

use std::collections::BTreeSet;

use super::Check;
use crate::history::Event;
use crate::parsed::{ParsedHistory, ParsedLine};
use crate::result::Invariant;
use crate::violations::Violations;

#[derive(Default)]
pub(super) struct Completeness {
    /// The first release of a consensus signature.
    first_release_line: Option<usize>,
    has_applied_watermark: bool,
    /// The nodes that voted, led or released a signature.
    active_nodes: BTreeSet<u64>,
}

impl<'h> Check<'h> for Completeness {
    fn on_line(
        &mut self,
        line: &ParsedLine<'h>,
        history: &'h ParsedHistory<'h>,
        _violations: &mut Violations,
    ) {
        match line.event {
            Event::Applied { .. } => self.has_applied_watermark = true,
            Event::Released { node, .. } => {
                self.active_nodes.insert(*node);
                if let Some((_, message)) = history.message(line)
                    && message.consensus().is_some()
                {
                    self.first_release_line.get_or_insert(line.number);
                }
            }
            Event::Vote { node, .. } | Event::BecameLeader { node, .. } => {
                self.active_nodes.insert(*node);
            }
            _ => {}
        }
    }

    fn finish(&mut self, history: &'h ParsedHistory<'h>, violations: &mut Violations) {
        if let Some(release_line) = self.first_release_line
            && !self.has_applied_watermark
        {
            let text = "a signature was released, but no node applied a watermark".to_owned();
            violations.report_at_end(Invariant::Evidence, history, &[release_line], text);
        }

        for node in self.active_nodes.difference(&history.booted_nodes) {
            // The `evidence` check has already reported any other node as unknown.
            if history.initial_nodes.contains(node) {
                let text = format!("node {node} is active but never started");
                violations.report_at_end(Invariant::Evidence, history, &[], text);
            }
        }
    }
}
