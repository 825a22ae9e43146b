//! Checks each committed membership.
//!
//! - I15: node IDs and node keys map one to one, permanently.
//! - I16: there are one, three or five voters, and they change only through joint consensus.

use std::collections::BTreeMap;

use super::Check;
use crate::history::Event;
use crate::parsed::{ParsedHistory, ParsedLine};
use crate::result::Invariant;
use crate::violations::Violations;

#[derive(Default)]
pub(super) struct Members<'h> {
    by_node: BTreeMap<u64, Identity<'h>>,
    by_key: BTreeMap<&'h str, Identity<'h>>,
    /// The line that first reported each membership, by log index.
    first_lines: BTreeMap<u64, usize>,
}

/// A node ID and node key that appeared together at `line`.
#[derive(Clone, Copy)]
struct Identity<'h> {
    node: u64,
    key: &'h str,
    line: usize,
}

impl<'h> Check<'h> for Members<'h> {
    fn on_line(
        &mut self,
        line: &ParsedLine<'h>,
        history: &'h ParsedHistory<'h>,
        violations: &mut Violations,
    ) {
        let Event::Membership {
            entry,
            voters,
            keys,
            ..
        } = line.event
        else {
            return;
        };

        // Every node reports the memberships that it applies, so check only the first report.
        if self.first_lines.contains_key(&entry.index) {
            return;
        }
        self.first_lines.insert(entry.index, line.number);

        for (node, key) in keys {
            self.check_identity(*node, key, line, violations);
        }

        if let Some(set) = voters.iter().find(|set| !matches!(set.len(), 1 | 3 | 5)) {
            let text = format!("the voter set {set:?} must contain 1, 3 or 5 nodes");
            violations.report(Invariant::I16, line, &[], text);
        }

        if let Some(previous) = history.memberships.before(entry.index)
            && !is_valid_transition(previous.voters, voters)
        {
            let text = format!(
                "the voters {voters:?} replace {:?} without joint consensus",
                previous.voters
            );
            let previous_line = self.first_lines.get(&previous.entry.index).copied();
            violations.report(Invariant::I16, line, previous_line.as_slice(), text);
        }
    }
}

impl<'h> Members<'h> {
    fn check_identity(
        &mut self,
        node: u64,
        key: &'h str,
        line: &ParsedLine<'_>,
        violations: &mut Violations,
    ) {
        let identity = Identity {
            node,
            key,
            line: line.number,
        };

        let first = self.by_node.entry(node).or_insert(identity);
        if first.key != key {
            let text = format!(
                "node {node} has the key {key}, but had {} before",
                first.key
            );
            violations.report(Invariant::I15, line, &[first.line], text);
        }

        let first = self.by_key.entry(key).or_insert(identity);
        if first.node != node {
            let text = format!("the key of node {} now belongs to node {node}", first.node);
            violations.report(Invariant::I15, line, &[first.line], text);
        }
    }
}

/// Joint consensus takes the voter sets from `[old]` to `[old, new]`, and only then to `[new]`.
fn is_valid_transition(previous: &[Vec<u64>], next: &[Vec<u64>]) -> bool {
    let keeps_old_voters = next.first() == previous.first();
    let completes_joint_consensus = Some(next) == previous.get(1..);
    keeps_old_voters || completes_joint_consensus
}
