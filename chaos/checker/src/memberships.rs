//! Reconstructs the membership changes of a run, so that the checks know which nodes formed a
//! quorum at any point in the log.

use std::collections::BTreeMap;

use crate::history::{Entry, Event, Line};

#[derive(Debug)]
pub(crate) struct Memberships<'h> {
    /// The voters until the first membership entry. A history doesn't have to contain one.
    initial_voters: &'h [u64],
    /// The committed memberships, by log index.
    committed: BTreeMap<u64, Membership<'h>>,
    /// The lowest log index of each term.
    term_starts: BTreeMap<u64, u64>,
}

impl<'h> Memberships<'h> {
    pub(crate) fn from_history(initial_voters: &'h [u64], lines: &'h [Line]) -> Self {
        let mut committed = BTreeMap::new();
        let mut term_starts = BTreeMap::new();

        for line in lines {
            match &line.event {
                Event::Membership {
                    entry,
                    voters,
                    keys,
                    ..
                } => {
                    let membership = Membership {
                        entry: *entry,
                        voters,
                        node_keys: keys,
                    };
                    committed.insert(entry.index, membership);
                }
                Event::Durable { entry, .. } => {
                    let start = term_starts.entry(entry.term).or_insert(entry.index);
                    *start = entry.index.min(*start);
                }
                _ => {}
            }
        }

        Self {
            initial_voters,
            committed,
            term_starts,
        }
    }

    /// Returns whether `entry` is a committed membership. The index alone doesn't tell, because an
    /// uncommitted entry from another term may have occupied it first.
    pub(crate) fn contains(&self, entry: Entry) -> bool {
        self.committed
            .get(&entry.index)
            .is_some_and(|membership| membership.entry == entry)
    }

    /// Returns the last committed membership below `index`.
    pub(crate) fn before(&self, index: u64) -> Option<&Membership<'h>> {
        let (_, membership) = self.committed.range(..index).next_back()?;
        Some(membership)
    }

    /// Returns the voters of which a quorum must store the entry at `index`.
    ///
    /// During joint consensus, these are the new voters, because the old ones may no longer be
    /// needed by the time the entry is committed.
    pub(crate) fn voters_at(&self, index: u64) -> &'h [u64] {
        if let Some((_, membership)) = self.committed.range(..=index).next_back()
            && let Some(voters) = membership.voters.last()
        {
            return voters;
        }
        self.initial_voters
    }

    pub(crate) fn final_voters(&self) -> &'h [u64] {
        self.voters_at(u64::MAX)
    }

    /// Returns the voters in the election for `term`.
    ///
    /// A term without entries can't be placed in the log, so its voters are unknown if they changed
    /// during the run.
    pub(crate) fn electors(&self, term: u64) -> Option<&'h [u64]> {
        match self.term_starts.get(&term) {
            Some(index) => Some(self.voters_at(index.saturating_sub(1))),
            None if self.final_voters() == self.initial_voters => Some(self.initial_voters),
            None => None,
        }
    }
}

#[derive(Clone, Copy, Debug)]
pub(crate) struct Membership<'h> {
    pub(crate) entry: Entry,
    /// One set of voters, or the old and the new set during joint consensus.
    pub(crate) voters: &'h [Vec<u64>],
    node_keys: &'h [(u64, String)],
}

impl Membership<'_> {
    /// Returns whether `node` is a voter or a learner.
    pub(crate) fn includes(&self, node: u64) -> bool {
        self.node_keys.iter().any(|(id, _)| *id == node)
    }
}

pub(crate) const fn is_quorum(count: usize, voters: &[u64]) -> bool {
    count > voters.len() / 2
}
