//! I15: each node has one key, and each key one node, permanently. I16: there are 1, 3 or 5 voters,
//! and others replace them only through a membership with both sets.

use std::collections::BTreeMap;

use super::Check;
use crate::history::Event;
use crate::parsed::{ParsedHistory, ParsedLine};
use crate::result::Invariant;
use crate::violations::Violations;

#[derive(Default)]
pub(super) struct Members<'c> {
    keys: BTreeMap<u64, (&'c str, usize)>,
    nodes: BTreeMap<&'c str, (u64, usize)>,
    /// The line that first reported each membership, by the index of its entry.
    reported: BTreeMap<u64, usize>,
}

impl<'c> Check<'c> for Members<'c> {
    fn on_line(
        &mut self,
        parsed: &ParsedLine<'c>,
        history: &'c ParsedHistory<'c>,
        found: &mut Violations,
    ) {
        let Event::Membership {
            entry,
            voters,
            keys,
            ..
        } = parsed.event
        else {
            return;
        };
        if self.reported.contains_key(&entry.index) {
            return;
        }
        self.reported.insert(entry.index, parsed.line);
        for (node, key) in keys {
            let (before, line) = *self.keys.entry(*node).or_insert((key, parsed.line));
            if before != key {
                let text = format!("node {node} has the key {key}, but had {before} before");
                found.add(Invariant::I15, parsed, &[line], text);
            }
            let (before, line) = *self.nodes.entry(key).or_insert((*node, parsed.line));
            if before != *node {
                let text = format!("the key of node {before} now belongs to node {node}");
                found.add(Invariant::I15, parsed, &[line], text);
            }
        }
        if let Some(set) = voters.iter().find(|set| !matches!(set.len(), 1 | 3 | 5)) {
            let text = format!("the nodes {set:?} are the voters, but there must be 1, 3 or 5");
            found.add(Invariant::I16, parsed, &[], text);
        }
        let before = history
            .memberships
            .committed
            .range(..entry.index)
            .next_back();
        let Some((index, before)) = before else {
            return;
        };
        // Either a set stays, or a second one is added, or the second one replaces the first.
        if voters.first() != before.voters.first() && Some(&**voters) != before.voters.get(1..) {
            let text = format!(
                "the voters {voters:?} replace {:?} in one step",
                before.voters
            );
            let line = self.reported.get(index).copied();
            found.add(Invariant::I16, parsed, line.as_slice(), text);
        }
    }
}
