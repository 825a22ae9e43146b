//! Checks that a node acts only while it's running, and that its boot counter increases with every
//! start (R11, reported as I6). Peers could mistake two processes with the same counter for one.
//!
//! Nodes whose disk was replaced, copied or swapped are exempt, because unrelated processes can
//! share their ID.

use std::collections::BTreeMap;

use super::Check;
use crate::history::Event;
use crate::parsed::{ParsedHistory, ParsedLine};
use crate::result::Invariant;
use crate::violations::Violations;

#[derive(Default)]
pub(super) struct Processes {
    nodes: BTreeMap<u64, Node>,
}

#[derive(Default)]
struct Node {
    running_processes: u64,
    /// While the node is down, the line at which its last process exited.
    exit_line: Option<usize>,
    last_boot: Option<Boot>,
}

struct Boot {
    counter: u64,
    line: usize,
}

impl<'h> Check<'h> for Processes {
    fn on_line(
        &mut self,
        line: &ParsedLine<'h>,
        history: &'h ParsedHistory<'h>,
        violations: &mut Violations,
    ) {
        // `Signed` isn't listed, because a keystore can finish signing after its node has exited.
        let (Event::Boot { node, .. }
        | Event::Ended { node, .. }
        | Event::Released { node, .. }
        | Event::Vote { node, .. }
        | Event::BecameLeader { node, .. }) = *line.event
        else {
            return;
        };
        if history.duplicated_nodes.contains(&node) {
            return;
        }

        match line.event {
            Event::Boot { counter, .. } => self.on_boot(node, *counter, line, violations),
            Event::Ended { .. } => self.on_exit(node, line),
            Event::Released { .. } => {
                self.check_running(node, "releases a signature", line, violations)
            }
            Event::Vote { .. } => self.check_running(node, "votes", line, violations),
            Event::BecameLeader { .. } => {
                self.check_running(node, "becomes leader", line, violations)
            }
            _ => {}
        }
    }
}

impl Processes {
    fn on_boot(
        &mut self,
        node: u64,
        counter: u64,
        line: &ParsedLine<'_>,
        violations: &mut Violations,
    ) {
        let state = self.nodes.entry(node).or_default();
        if let Some(previous) = &state.last_boot
            && previous.counter >= counter
        {
            let text = format!(
                "node {node} starts with boot counter {counter} after boot {} on the same disk",
                previous.counter
            );
            violations.report(Invariant::I6, line, &[previous.line], text);
        }

        state.running_processes = state.running_processes.saturating_add(1);
        state.exit_line = None;
        state.last_boot = Some(Boot {
            counter,
            line: line.number,
        });
    }

    fn on_exit(&mut self, node: u64, line: &ParsedLine<'_>) {
        let state = self.nodes.entry(node).or_default();

        // The count can already be zero, because a process can exit before it reports its boot.
        state.running_processes = state.running_processes.saturating_sub(1);
        if state.running_processes == 0 {
            state.exit_line = Some(line.number);
        }
    }

    fn check_running(
        &self,
        node: u64,
        action: &str,
        line: &ParsedLine<'_>,
        violations: &mut Violations,
    ) {
        if let Some(state) = self.nodes.get(&node)
            && let Some(exit_line) = state.exit_line
        {
            let text = format!("node {node} {action} after its process exited");
            violations.report(Invariant::Evidence, line, &[exit_line], text);
        }
    }
}
