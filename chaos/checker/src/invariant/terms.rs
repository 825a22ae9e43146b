//! I6: a node votes for one candidate in each term, also after a restart. Each term has one leader,
//! which a majority has elected. A restarted leader does not resume its term, because its disk may
//! have lost entries that it had replicated. If the disks report votes, a vote is durable before it
//! is sent.

use std::collections::{BTreeMap, BTreeSet};

use super::Check;
use crate::history::Event;
use crate::memberships::is_quorum;
use crate::parsed::{ParsedHistory, ParsedLine};
use crate::result::Invariant;
use crate::violations::Violations;

#[derive(Default)]
pub(super) struct Terms {
    /// The candidate and the line of each node's vote in each term.
    votes: BTreeMap<u64, BTreeMap<u64, (u64, usize)>>,
    /// The nodes that voted for a candidate in a term.
    voters: BTreeMap<(u64, u64), BTreeSet<u64>>,
    /// The durable votes: node, term and candidate.
    durable: BTreeSet<(u64, u64, u64)>,
    leaders: BTreeMap<u64, Leader>,
    /// The number of starts of each node.
    starts: BTreeMap<u64, u64>,
}

struct Leader {
    node: u64,
    start: u64,
    line: usize,
}

impl<'c> Check<'c> for Terms {
    fn on_line(
        &mut self,
        parsed: &ParsedLine<'c>,
        history: &'c ParsedHistory<'c>,
        found: &mut Violations,
    ) {
        match parsed.event {
            Event::Boot { node, .. } => {
                let starts = self.starts.entry(*node).or_default();
                *starts = starts.saturating_add(1);
            }
            Event::OtherDisk { node } => {
                self.votes.remove(node);
            }
            Event::VoteDurable {
                node,
                term,
                candidate,
            } => {
                self.durable.insert((*node, *term, *candidate));
            }
            Event::Vote {
                node,
                term,
                candidate,
            } => self.votes((*node, *term, *candidate), parsed, history, found),
            Event::BecameLeader { node, term } => self.leads(*node, *term, parsed, history, found),
            _ => {}
        }
    }
}

impl Terms {
    fn votes(
        &mut self,
        vote: (u64, u64, u64),
        parsed: &ParsedLine<'_>,
        history: &ParsedHistory<'_>,
        found: &mut Violations,
    ) {
        let (node, term, candidate) = vote;
        let voters = self.voters.entry((term, candidate)).or_default();
        voters.insert(node);
        let votes = self.votes.entry(node).or_default();
        let (first, line) = *votes.entry(term).or_insert((candidate, parsed.line));
        if first != candidate {
            let text = format!(
                "node {node} votes for node {candidate} in term {term}, but voted for node {first} before"
            );
            found.add(Invariant::I6, parsed, &[line], text);
        } else if history.disks_report_votes && !self.durable.contains(&vote) {
            let text = format!(
                "node {node} votes for node {candidate} in term {term} before the vote is durable"
            );
            found.add(Invariant::I6, parsed, &[], text);
        }
    }

    fn leads(
        &mut self,
        node: u64,
        term: u64,
        parsed: &ParsedLine<'_>,
        history: &ParsedHistory<'_>,
        found: &mut Violations,
    ) {
        let start = self.starts.get(&node).copied().unwrap_or(0);
        match self.leaders.get(&term) {
            Some(first) if first.node != node => {
                let text = format!("nodes {} and {node} both lead term {term}", first.node);
                found.add(Invariant::I6, parsed, &[first.line], text);
                return;
            }
            Some(first) if first.start != start => {
                let text = format!(
                    "node {node} leads term {term} again after a restart, without an election"
                );
                found.add(Invariant::I6, parsed, &[first.line], text);
                return;
            }
            Some(_) => return,
            None => {}
        }
        let line = parsed.line;
        self.leaders.insert(term, Leader { node, start, line });
        let Some(electors) = history.memberships.electors(term) else {
            return;
        };
        let votes = self
            .voters
            .get(&(term, node))
            .into_iter()
            .flatten()
            .filter(|voter| electors.contains(voter))
            .count();
        if !is_quorum(votes, electors) {
            let text = format!(
                "node {node} leads term {term} with the votes of only {votes} of {} nodes",
                electors.len()
            );
            found.add(Invariant::I6, parsed, &[], text);
        }
    }
}
