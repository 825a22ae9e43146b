//! I6: a node never goes back to vote in an earlier term. It stores only its latest vote, so it
//! can't know whether it has already voted in that term.

use std::collections::BTreeMap;

use super::Check;
use crate::history::Event;
use crate::parsed::{ParsedHistory, ParsedLine};
use crate::result::Invariant;
use crate::violations::Violations;

/// The longest plausible time between casting a vote and sending it.
const MAX_SEND_DELAY_US: u64 = 5_000_000;

/// Tracks the first vote in each node's highest term. Disks and nodes report the same vote at
/// different times, so their reports are ordered separately.
#[derive(Default)]
pub(super) struct VoteTerms {
    highest_durable: BTreeMap<u64, Vote>,
    highest_sent: BTreeMap<u64, Vote>,
}

#[derive(Clone, Copy)]
struct Vote {
    term: u64,
    at_us: u64,
    line: usize,
}

impl<'h> Check<'h> for VoteTerms {
    fn on_line(
        &mut self,
        line: &ParsedLine<'h>,
        history: &'h ParsedHistory<'h>,
        violations: &mut Violations,
    ) {
        let (Event::Vote { node, term, .. } | Event::VoteDurable { node, term, .. }) = *line.event
        else {
            return;
        };
        if history.duplicated_nodes.contains(&node) {
            return;
        }

        let vote = Vote {
            term,
            at_us: line.at_us,
            line: line.number,
        };
        let highest_votes = match line.event {
            Event::VoteDurable { .. } => &mut self.highest_durable,
            _ => &mut self.highest_sent,
        };
        let highest = highest_votes.entry(node).or_insert(vote);
        if term > highest.term {
            *highest = vote;
            return;
        }

        // Durable votes and a node's votes for itself are reported in order. A vote for another
        // node is reported only when it's sent, so a newer vote can overtake it.
        let tolerance_us = match *line.event {
            Event::Vote { candidate, .. } if candidate != node => MAX_SEND_DELAY_US,
            _ => 0,
        };
        if term < highest.term && vote.at_us.saturating_sub(highest.at_us) >= tolerance_us {
            let text = format!(
                "node {node} votes in term {term} after it voted in term {}",
                highest.term
            );
            violations.report(Invariant::I6, line, &[highest.line], text);
        }
    }
}
