//! I17: a node that becomes a voter has all previously committed entries on disk.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use super::Check;
use crate::history::Event;
use crate::parsed::{ParsedHistory, ParsedLine};
use crate::result::Invariant;
use crate::violations::Violations;

/// The leader checks a learner's progress before proposing the membership, but the history shows
/// only when that entry reaches a disk. Entries committed within this time before then are exempt.
const GRACE_PERIOD_US: u64 = 1_000_000;

#[derive(Default)]
pub(super) struct NewVoters {
    /// The index of each node's last durable entry.
    last_durable: BTreeMap<u64, u64>,
    /// The commits that are still within the grace period, oldest first.
    recent_commits: VecDeque<Commit>,
    /// The highest index that was committed before the grace period.
    required_index: u64,
    /// The log indexes of the memberships that have been checked.
    checked: BTreeSet<u64>,
}

struct Commit {
    at_us: u64,
    index: u64,
}

impl<'h> Check<'h> for NewVoters {
    fn on_line(
        &mut self,
        line: &ParsedLine<'h>,
        history: &'h ParsedHistory<'h>,
        violations: &mut Violations,
    ) {
        let cutoff_us = line.at_us.saturating_sub(GRACE_PERIOD_US);
        while let Some(commit) = self
            .recent_commits
            .pop_front_if(|commit| commit.at_us <= cutoff_us)
        {
            self.required_index = self.required_index.max(commit.index);
        }

        match line.event {
            Event::Applied { entry, .. } | Event::Membership { entry, .. } => {
                self.recent_commits.push_back(Commit {
                    at_us: line.at_us,
                    index: entry.index,
                });
            }
            Event::SnapshotDurable { node, upto } => {
                let last = self.last_durable.entry(*node).or_default();
                *last = upto.index.max(*last);
            }
            Event::Truncated { node, from } => {
                let last = self.last_durable.entry(*node).or_default();
                *last = from.saturating_sub(1).min(*last);
            }
            Event::Durable { node, entry, .. } => {
                // Raft uses a membership as soon as it's in the log, so check it when it reaches
                // the first disk instead of waiting for the commit.
                if history.memberships.contains(*entry) && !self.checked.contains(&entry.index) {
                    self.checked.insert(entry.index);
                    self.check_membership(entry.index, line, history, violations);
                }
                self.last_durable.insert(*node, entry.index);
            }
            _ => {}
        }
    }
}

impl NewVoters {
    fn check_membership(
        &self,
        index: u64,
        line: &ParsedLine<'_>,
        history: &ParsedHistory<'_>,
        violations: &mut Violations,
    ) {
        let old_voters = history.memberships.voters_at(index.saturating_sub(1));
        let voters = history.memberships.voters_at(index);

        for node in voters.iter().filter(|node| !old_voters.contains(node)) {
            let last = self.last_durable.get(node).copied().unwrap_or_default();
            if last < self.required_index {
                let text = format!(
                    "node {node} becomes a voter while its log ends at entry {last}, but entry {} \
                     was already committed",
                    self.required_index
                );
                violations.report(Invariant::I17, line, &[], text);
            }
        }
    }
}
