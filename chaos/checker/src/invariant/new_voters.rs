//! I17: when a node becomes a voter, it has everything on disk that was committed a second before.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use super::Check;
use crate::history::Event;
use crate::parsed::{ParsedHistory, ParsedLine};
use crate::result::Invariant;
use crate::violations::Violations;

/// The leader checks this before it proposes the membership, which takes a moment to be stored.
const BEFORE_US: u64 = 1_000_000;

#[derive(Default)]
pub(super) struct NewVoters {
    /// The last durable entry of each node.
    last: BTreeMap<u64, u64>,
    /// When which entry was applied.
    applied: VecDeque<(u64, u64)>,
    /// The last entry that was committed a second ago.
    committed: u64,
    /// The memberships that are on some disk.
    stored: BTreeSet<u64>,
}

impl<'c> Check<'c> for NewVoters {
    fn on_line(
        &mut self,
        parsed: &ParsedLine<'c>,
        history: &'c ParsedHistory<'c>,
        found: &mut Violations,
    ) {
        let until_us = parsed.at_us.saturating_sub(BEFORE_US);
        while let Some((_, index)) = self.applied.pop_front_if(|(at_us, _)| *at_us <= until_us) {
            self.committed = self.committed.max(index);
        }
        match parsed.event {
            Event::Applied { entry, .. } | Event::Membership { entry, .. } => {
                self.applied.push_back((parsed.at_us, entry.index));
            }
            Event::SnapshotDurable { node, upto } => {
                let last = self.last.entry(*node).or_default();
                *last = upto.index.max(*last);
            }
            Event::Truncated { node, from } => {
                let last = self.last.entry(*node).or_default();
                *last = from.saturating_sub(1).min(*last);
            }
            Event::Durable { node, entry, .. } => {
                if history.memberships.contains(*entry) && self.stored.insert(entry.index) {
                    self.check(entry.index, parsed, history, found);
                }
                self.last.insert(*node, entry.index);
            }
            _ => {}
        }
    }
}

impl NewVoters {
    fn check(
        &self,
        index: u64,
        parsed: &ParsedLine<'_>,
        history: &ParsedHistory<'_>,
        found: &mut Violations,
    ) {
        let before = history.memberships.voters_at(index.saturating_sub(1));
        let voters = history.memberships.voters_at(index).iter();
        for node in voters.filter(|node| !before.contains(node)) {
            let last = self.last.get(node).copied().unwrap_or_default();
            if last < self.committed {
                let text = format!(
                    "node {node} becomes a voter with the entries up to {last}, but {} was committed",
                    self.committed
                );
                found.add(Invariant::I17, parsed, &[], text);
            }
        }
    }
}
