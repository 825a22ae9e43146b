//! Checks that the nodes reported their starts and high watermarks. Otherwise, a part of the
//! history is missing.

use std::collections::BTreeMap;

use super::Check;
use crate::history::Event;
use crate::parsed::{ParsedHistory, ParsedLine};
use crate::result::Invariant;
use crate::violations::Violations;

#[derive(Default)]
pub(super) struct Completeness {
    /// The first release of a consensus message.
    released: Option<usize>,
    has_applied: bool,
    /// Whether each active node reported a start.
    started: BTreeMap<u64, bool>,
}

impl<'c> Check<'c> for Completeness {
    fn on_line(
        &mut self,
        parsed: &ParsedLine<'c>,
        history: &'c ParsedHistory<'c>,
        _found: &mut Violations,
    ) {
        match parsed.event {
            Event::Boot { node, .. } => {
                self.started.insert(*node, true);
            }
            Event::Applied { .. } => self.has_applied = true,
            Event::Released { node, .. } => {
                self.started.entry(*node).or_insert(false);
                let message = history.message(parsed);
                if message.is_some_and(|(_, message)| message.consensus().is_some()) {
                    self.released.get_or_insert(parsed.line);
                }
            }
            Event::Vote { node, .. } | Event::BecameLeader { node, .. } => {
                self.started.entry(*node).or_insert(false);
            }
            _ => {}
        }
    }

    fn finish(&mut self, history: &'c ParsedHistory<'c>, found: &mut Violations) {
        let Some(last) = history.lines.last() else {
            return;
        };
        if let Some(released) = self.released.filter(|_| !self.has_applied) {
            let text = "a signature was released, but no node applied a watermark".to_owned();
            found.add(Invariant::Evidence, last, &[released], text);
        }
        for (node, _) in self
            .started
            .iter()
            .filter(|(node, started)| !**started && history.nodes.contains(node))
        {
            let text = format!("node {node} is active but never started");
            found.add(Invariant::Evidence, last, &[], text);
        }
    }
}
