//! I20: all nodes have the same state after applying the same entry.

use std::collections::BTreeMap;

use super::Check;
use crate::history::Event;
use crate::parsed::{ParsedHistory, ParsedLine};
use crate::result::Invariant;
use crate::violations::Violations;

#[derive(Default)]
pub(super) struct StateHashes<'h> {
    /// The first report for each log index, which all later ones must match.
    first_reports: BTreeMap<u64, Report<'h>>,
}

struct Report<'h> {
    hash: &'h str,
    node: u64,
    line: usize,
}

impl<'h> Check<'h> for StateHashes<'h> {
    fn on_line(
        &mut self,
        line: &ParsedLine<'h>,
        _history: &'h ParsedHistory<'h>,
        violations: &mut Violations,
    ) {
        let Event::StateHash { node, index, hash } = line.event else {
            return;
        };

        let first = self.first_reports.entry(*index).or_insert(Report {
            hash,
            node: *node,
            line: line.number,
        });
        if first.hash != hash {
            let text = format!(
                "nodes {} and {node} have different states after entry {index}",
                first.node
            );
            violations.report(Invariant::I20, line, &[first.line], text);
        }
    }
}
