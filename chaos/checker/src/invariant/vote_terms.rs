//! I6: a node does not vote in a term below its last one. It could have lost its vote there.
//!
//! Disks report votes in order, and so do nodes that vote for themselves. A vote for another node
//! is reported when it is sent, so it may come a little after a newer vote.

use std::collections::{BTreeMap, BTreeSet};

use super::Check;
use super::processes::duplicated_nodes;
use crate::history::Event;
use crate::parsed::{ParsedHistory, ParsedLine};
use crate::result::Invariant;
use crate::violations::Violations;

/// The maximum time between a vote and its report.
const LEAVES_WITHIN_US: u64 = 5_000_000;

#[derive(Default)]
pub(super) struct VoteTerms {
    /// The nodes with a replaced or copied disk.
    duplicated_nodes: Option<BTreeSet<u64>>,
    durable: BTreeMap<u64, Highest>,
    given: BTreeMap<u64, Highest>,
}

/// The highest term in which a node voted, and the first vote in it.
#[derive(Clone, Copy)]
struct Highest {
    term: u64,
    at_us: u64,
    line: usize,
}

impl<'c> Check<'c> for VoteTerms {
    fn on_line(
        &mut self,
        parsed: &ParsedLine<'c>,
        history: &'c ParsedHistory<'c>,
        found: &mut Violations,
    ) {
        let (Event::Vote {
            node,
            term,
            candidate,
        }
        | Event::VoteDurable {
            node,
            term,
            candidate,
        }) = parsed.event
        else {
            return;
        };
        let duplicated_nodes = self
            .duplicated_nodes
            .get_or_insert_with(|| duplicated_nodes(history));
        if duplicated_nodes.contains(node) {
            return;
        }
        let this = Highest {
            term: *term,
            at_us: parsed.at_us,
            line: parsed.line,
        };
        let is_told_late = matches!(parsed.event, Event::Vote { .. }) && candidate != node;
        let votes = match parsed.event {
            Event::VoteDurable { .. } => &mut self.durable,
            _ => &mut self.given,
        };
        let highest = votes.entry(*node).or_insert(this);
        if this.term > highest.term {
            *highest = this;
            return;
        }
        let patience = if is_told_late { LEAVES_WITHIN_US } else { 0 };
        if this.term < highest.term && this.at_us.saturating_sub(highest.at_us) >= patience {
            let text = format!(
                "node {node} votes in term {term} after it voted in term {}",
                highest.term
            );
            found.add(Invariant::I6, parsed, &[highest.line], text);
        }
    }
}
