//! I6: elections follow Raft's safety rules.
//!
//! - A node votes for at most one candidate per term, even across restarts.
//! - A vote is durable before it's sent. This can be checked only with simulated disks.
//! - Each term has at most one leader, which a quorum elected.
//! - A restarted leader doesn't resume its term, because it may have lost entries that it had
//!   already replicated.

use std::collections::{BTreeMap, BTreeSet};

use super::Check;
use crate::history::Event;
use crate::memberships::is_quorum;
use crate::parsed::{ParsedHistory, ParsedLine};
use crate::result::Invariant;
use crate::violations::Violations;

#[derive(Default)]
pub(super) struct Terms {
    /// Each node's first vote in each term, since its disk was last replaced.
    first_votes: BTreeMap<u64, BTreeMap<u64, FirstVote>>,
    /// The nodes that voted for a candidate, by term and candidate.
    supporters: BTreeMap<(u64, u64), BTreeSet<u64>>,
    durable_votes: BTreeSet<Vote>,
    /// The first leader of each term.
    leaders: BTreeMap<u64, Leader>,
    /// How many times each node has started.
    boots: BTreeMap<u64, u64>,
}

#[derive(Clone, Copy, Eq, Ord, PartialEq, PartialOrd)]
struct Vote {
    node: u64,
    term: u64,
    candidate: u64,
}

struct FirstVote {
    candidate: u64,
    line: usize,
}

struct Leader {
    node: u64,
    /// Identifies the node's process that won the election.
    boot: u64,
    line: usize,
}

impl<'h> Check<'h> for Terms {
    fn on_line(
        &mut self,
        line: &ParsedLine<'h>,
        history: &'h ParsedHistory<'h>,
        violations: &mut Violations,
    ) {
        match *line.event {
            Event::Boot { node, .. } => {
                let boots = self.boots.entry(node).or_default();
                *boots = boots.saturating_add(1);
            }
            Event::OtherDisk { node } => {
                self.first_votes.remove(&node);
            }
            Event::VoteDurable {
                node,
                term,
                candidate,
            } => {
                self.durable_votes.insert(Vote {
                    node,
                    term,
                    candidate,
                });
            }
            Event::Vote {
                node,
                term,
                candidate,
            } => {
                let vote = Vote {
                    node,
                    term,
                    candidate,
                };
                self.on_vote(vote, line, history, violations);
            }
            Event::BecameLeader { node, term } => {
                self.on_leader(node, term, line, history, violations)
            }
            _ => {}
        }
    }
}

impl Terms {
    fn on_vote(
        &mut self,
        vote: Vote,
        line: &ParsedLine<'_>,
        history: &ParsedHistory<'_>,
        violations: &mut Violations,
    ) {
        let Vote {
            node,
            term,
            candidate,
        } = vote;
        self.supporters
            .entry((term, candidate))
            .or_default()
            .insert(node);

        let votes_by_term = self.first_votes.entry(node).or_default();
        let first = votes_by_term.entry(term).or_insert(FirstVote {
            candidate,
            line: line.number,
        });

        if first.candidate != candidate {
            let text = format!(
                "node {node} votes for node {candidate} in term {term}, but voted for node {} \
                 before",
                first.candidate
            );
            violations.report(Invariant::I6, line, &[first.line], text);
        } else if history.disks_report_votes && !self.durable_votes.contains(&vote) {
            let text = format!(
                "node {node} votes for node {candidate} in term {term} before the vote is durable"
            );
            violations.report(Invariant::I6, line, &[], text);
        }
    }

    fn on_leader(
        &mut self,
        node: u64,
        term: u64,
        line: &ParsedLine<'_>,
        history: &ParsedHistory<'_>,
        violations: &mut Violations,
    ) {
        let boot = self.boots.get(&node).copied().unwrap_or(0);
        if let Some(first) = self.leaders.get(&term) {
            if first.node != node {
                let text = format!("nodes {} and {node} both lead term {term}", first.node);
                violations.report(Invariant::I6, line, &[first.line], text);
            } else if first.boot != boot {
                let text = format!(
                    "node {node} leads term {term} again after a restart, without an election"
                );
                violations.report(Invariant::I6, line, &[first.line], text);
            }
            return;
        }

        let leader = Leader {
            node,
            boot,
            line: line.number,
        };
        self.leaders.insert(term, leader);

        let Some(electors) = history.memberships.electors(term) else {
            return;
        };
        let votes = self
            .supporters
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
            violations.report(Invariant::I6, line, &[], text);
        }
    }
}
