//! The memberships of a run: which nodes vote, and since which entry.

use std::collections::BTreeMap;

use crate::history::{Entry, Event, Line};

/// The committed memberships.
#[derive(Debug)]
pub(crate) struct Memberships<'h> {
    /// The voters before the first one.
    first: &'h [u64],
    /// By index.
    pub(crate) committed: BTreeMap<u64, Membership<'h>>,
    /// The index of the first entry of each term.
    first_entries: BTreeMap<u64, u64>,
}

/// The voters, and the keys of all nodes.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Membership<'h> {
    /// The term of its entry.
    term: u64,
    pub(crate) voters: &'h [Vec<u64>],
    pub(crate) keys: &'h [(u64, String)],
}

impl Membership<'_> {
    pub(crate) fn has(&self, node: u64) -> bool {
        self.keys.iter().any(|(id, _)| *id == node)
    }
}

/// Returns whether `count` of `voters` are a majority.
pub(crate) const fn is_quorum(count: usize, voters: &[u64]) -> bool {
    count > voters.len() / 2
}

impl<'h> Memberships<'h> {
    /// Reads the memberships that the nodes report. A history may have none.
    pub(crate) fn from_history(first: &'h [u64], lines: &'h [Line]) -> Self {
        Self {
            first,
            committed: lines.iter().filter_map(membership).collect(),
            first_entries: first_entries(lines),
        }
    }

    /// Returns whether this entry is a membership. Another entry may have had its index before.
    pub(crate) fn contains(&self, entry: Entry) -> bool {
        let membership = self.committed.get(&entry.index);
        membership.is_some_and(|membership| membership.term == entry.term)
    }

    /// Returns the voters that must have stored the entry at `index`. While one set replaces
    /// another, these are the new ones: the old ones may no longer be needed when it is committed.
    pub(crate) fn voters_at(&self, index: u64) -> &'h [u64] {
        let before = self.committed.range(..=index).next_back();
        let voters = before.and_then(|(_, membership)| membership.voters.last());
        voters.map_or(self.first, Vec::as_slice)
    }

    /// Returns the last voters.
    pub(crate) fn final_voters(&self) -> &'h [u64] {
        self.voters_at(u64::MAX)
    }

    /// Returns the voters that could elect the leader of a term. If it never stored an entry, these
    /// are unknown after a change.
    pub(crate) fn electors(&self, term: u64) -> Option<&'h [u64]> {
        match self.first_entries.get(&term) {
            Some(index) => Some(self.voters_at(index.saturating_sub(1))),
            None => (self.final_voters() == self.first).then_some(self.first),
        }
    }
}

fn membership(line: &Line) -> Option<(u64, Membership<'_>)> {
    match &line.event {
        Event::Membership {
            entry,
            voters,
            keys,
            ..
        } => {
            let term = entry.term;
            Some((entry.index, Membership { term, voters, keys }))
        }
        _ => None,
    }
}

fn first_entries(lines: &[Line]) -> BTreeMap<u64, u64> {
    let mut first = BTreeMap::new();
    for line in lines {
        if let Event::Durable { entry, .. } = &line.event {
            let index = first.entry(entry.term).or_insert(entry.index);
            *index = entry.index.min(*index);
        }
    }
    first
}
