//! Checks that only running processes act, and that each process of a node has a higher number than
//! the one before (R11, reported as I6). With equal numbers, two processes could look like one.
//!
//! This does not apply to nodes whose disk was replaced, copied or swapped: two processes may have
//! their name.

use std::collections::{BTreeMap, BTreeSet};

use super::Check;
use crate::history::Event;
use crate::parsed::{ParsedHistory, ParsedLine};
use crate::result::Invariant;
use crate::violations::Violations;

#[derive(Default)]
pub(super) struct Processes {
    /// The nodes with a replaced or copied disk.
    duplicated_nodes: Option<BTreeSet<u64>>,
    nodes: BTreeMap<u64, ProcessState>,
}

#[derive(Default)]
struct ProcessState {
    /// The number of running processes.
    running: u64,
    /// The line in which the last one ended.
    ended: Option<usize>,
    /// The number of the last process, and its line.
    counted: Option<(u64, usize)>,
}

impl<'c> Check<'c> for Processes {
    fn on_line(
        &mut self,
        parsed: &ParsedLine<'c>,
        history: &'c ParsedHistory<'c>,
        found: &mut Violations,
    ) {
        let (node, what) = match parsed.event {
            Event::Boot { node, .. } | Event::Ended { node, .. } => (*node, ""),
            // A signer may finish after its node has ended, so `Signed` does not count.
            Event::Released { node, .. } => (*node, "releases"),
            Event::Vote { node, .. } => (*node, "votes"),
            Event::BecameLeader { node, .. } => (*node, "leads"),
            _ => return,
        };
        if self
            .duplicated_nodes
            .get_or_insert_with(|| duplicated_nodes(history))
            .contains(&node)
        {
            return;
        }
        let process = self.nodes.entry(node).or_default();
        match parsed.event {
            Event::Boot { counter, .. } => {
                process.running = process.running.saturating_add(1);
                process.ended = None;
                let before = process.counted.replace((*counter, parsed.line));
                if let Some((before, line)) = before.filter(|(before, _)| before >= counter) {
                    let text = format!(
                        "node {node} has boot {counter} after boot {before} on the same disk"
                    );
                    found.add(Invariant::I6, parsed, &[line], text);
                }
            }
            Event::Ended { .. } => {
                process.running = process.running.saturating_sub(1);
                if process.running == 0 {
                    process.ended = Some(parsed.line);
                }
            }
            _ => {
                if let Some(ended) = process.ended {
                    let text = format!("node {node} {what} after its process ended");
                    found.add(Invariant::Evidence, parsed, &[ended], text);
                }
            }
        }
    }
}

/// Returns the nodes whose disk a fault replaced, copied or swapped.
pub(super) fn duplicated_nodes(history: &ParsedHistory<'_>) -> BTreeSet<u64> {
    let of_event = |event: &Event| match event {
        Event::OtherDisk { node } => vec![*node],
        Event::Fault { name, nodes, .. }
            if ["clone", "swap", "copy"]
                .iter()
                .any(|word| name.contains(word)) =>
        {
            nodes.clone()
        }
        _ => Vec::new(),
    };
    history
        .lines
        .iter()
        .flat_map(|parsed| of_event(parsed.event))
        .collect()
}
