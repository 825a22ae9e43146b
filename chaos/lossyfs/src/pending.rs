//! Queues the changes that aren't durable yet, and decides which of them an fsync persists.

use std::{
    collections::{BTreeMap, BTreeSet},
    iter,
};

use crate::{
    inode::Ino,
    op::{Op, Owner},
    options::FsyncOrdering,
};

/// The type of an fsync.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(crate) enum SyncScope {
    /// `fsync` of a file.
    File,
    /// `fdatasync` of a file.
    Data,
    /// `fsync` of a directory.
    Directory,
}

/// Numbers the changes in the order in which they were made.
pub(crate) type Sequence = u64;

/// The part of an inode that a change affects.
#[derive(Clone, Copy, Debug, Eq, Ord, PartialEq, PartialOrd)]
enum Class {
    Content,
    Attributes,
    Entries,
}

/// The pending changes, indexed so that an fsync doesn't have to scan all of them.
#[derive(Debug, Default)]
pub(crate) struct Pending {
    ops: BTreeMap<Sequence, Op>,
    index: BTreeMap<(Class, Ino), BTreeSet<Sequence>>,
    /// The changes to directory entries and attributes, which a journal persists together.
    metadata: BTreeSet<Sequence>,
    /// How many pending changes link, unlink or rename each inode.
    link_changes: BTreeMap<Ino, usize>,
    bytes: u64,
    next: Sequence,
}

impl Pending {
    pub(crate) fn push(&mut self, op: Op) {
        let sequence = self.next;
        self.next += 1;
        self.bytes += op.bytes();

        for key in index_keys(&op) {
            self.index.entry(key).or_default().insert(sequence);
        }
        if op.is_metadata() {
            self.metadata.insert(sequence);
        }
        for ino in op.linked_inodes() {
            *self.link_changes.entry(ino).or_default() += 1;
        }

        self.ops.insert(sequence, op);
    }

    /// Returns the sequence number that the next change will have.
    pub(crate) fn next(&self) -> Sequence {
        self.next
    }

    pub(crate) fn len(&self) -> usize {
        self.ops.len()
    }

    /// Returns how many bytes of data are pending.
    pub(crate) fn bytes(&self) -> u64 {
        self.bytes
    }

    pub(crate) fn ops(&self) -> impl Iterator<Item = &Op> {
        self.ops.values()
    }

    /// Returns whether a pending change links, unlinks or renames `ino`.
    pub(crate) fn has_link_changes(&self, ino: Ino) -> bool {
        self.link_changes.contains_key(&ino)
    }

    /// Removes and returns, in order, the changes that an fsync of `ino` persists. `before` is the
    /// value that [`Pending::next`] had when the fsync began.
    pub(crate) fn take_synced(
        &mut self,
        ino: Ino,
        scope: SyncScope,
        before: Sequence,
        order: FsyncOrdering,
    ) -> Vec<Op> {
        let mut selected: BTreeSet<Sequence> = BTreeSet::new();
        selected.extend(self.indexed_before(Class::Content, ino, before));

        match (order, scope) {
            (FsyncOrdering::Journal, SyncScope::File | SyncScope::Data | SyncScope::Directory) => {
                selected.extend(self.metadata.range(..before));
            }
            (FsyncOrdering::Strict, SyncScope::Data) => {}
            (FsyncOrdering::Strict, SyncScope::File | SyncScope::Directory) => {
                selected.extend(self.indexed_before(Class::Attributes, ino, before));
                self.select_entry_changes(ino, before, &mut selected);
            }
        }

        self.take_all(selected)
    }

    /// Removes and returns the oldest changes, until at most `bytes` are pending. In strict mode,
    /// metadata stays pending because only an fsync can persist it.
    pub(crate) fn take_oldest(&mut self, bytes: u64, order: FsyncOrdering) -> Vec<Op> {
        let mut excess = self.bytes.saturating_sub(bytes);
        let mut selected = Vec::new();
        for (sequence, op) in &self.ops {
            if excess == 0 {
                break;
            }
            if order == FsyncOrdering::Journal || !self.metadata.contains(sequence) {
                excess = excess.saturating_sub(op.bytes());
                selected.push(*sequence);
            }
        }

        self.take_all(selected)
    }

    /// Removes and returns what a failed fsync of `ino` loses: the changes to a file's contents or
    /// to a directory's entries.
    pub(crate) fn take_failed(&mut self, ino: Ino, scope: SyncScope) -> Vec<Op> {
        let class = match scope {
            SyncScope::File | SyncScope::Data => Class::Content,
            SyncScope::Directory => Class::Entries,
        };
        let selected: Vec<_> = self.indexed_before(class, ino, Sequence::MAX).collect();
        self.take_all(selected)
    }

    /// Removes and returns the changes to an inode that is gone from both images.
    pub(crate) fn take_unreachable(&mut self, ino: Ino) -> Vec<Op> {
        let mut selected = Vec::new();
        for class in [Class::Content, Class::Attributes, Class::Entries] {
            for sequence in self.indexed_before(class, ino, Sequence::MAX) {
                // A rename across directories still matters to the other directory.
                let owner = self.ops.get(&sequence).map(Op::owner);
                if !matches!(owner, Some(Owner::Entries(..))) {
                    selected.push(sequence);
                }
            }
        }

        self.take_all(selected)
    }

    /// Adds the changes to a directory's entries to `selected`.
    ///
    /// A rename across directories also pulls in the earlier changes to the other directory, so
    /// that each directory's changes become durable in order.
    fn select_entry_changes(&self, ino: Ino, before: Sequence, selected: &mut BTreeSet<Sequence>) {
        let mut to_visit = vec![(ino, before)];
        while let Some((directory, before)) = to_visit.pop() {
            for sequence in self.indexed_before(Class::Entries, directory, before) {
                let is_new = selected.insert(sequence);
                if is_new
                    && let Some(Owner::Entries(from, to)) = self.ops.get(&sequence).map(Op::owner)
                {
                    to_visit.extend([(from, sequence), (to, sequence)]);
                }
            }
        }
    }

    fn indexed_before(
        &self,
        class: Class,
        ino: Ino,
        before: Sequence,
    ) -> impl Iterator<Item = Sequence> {
        self.index
            .get(&(class, ino))
            .into_iter()
            .flat_map(move |sequences| sequences.range(..before).copied())
    }

    fn take_all(&mut self, sequences: impl IntoIterator<Item = Sequence>) -> Vec<Op> {
        sequences
            .into_iter()
            .filter_map(|sequence| self.take(sequence))
            .collect()
    }

    fn take(&mut self, sequence: Sequence) -> Option<Op> {
        let op = self.ops.remove(&sequence)?;
        self.bytes -= op.bytes();
        self.metadata.remove(&sequence);

        for key in index_keys(&op) {
            if let Some(sequences) = self.index.get_mut(&key) {
                sequences.remove(&sequence);
                if sequences.is_empty() {
                    self.index.remove(&key);
                }
            }
        }

        for ino in op.linked_inodes() {
            if let Some(count) = self.link_changes.get_mut(&ino) {
                *count -= 1;
                if *count == 0 {
                    self.link_changes.remove(&ino);
                }
            }
        }

        Some(op)
    }
}

fn index_keys(op: &Op) -> impl Iterator<Item = (Class, Ino)> {
    let (first, second) = match op.owner() {
        Owner::Content(ino) => ((Class::Content, ino), None),
        Owner::Attributes(ino) => ((Class::Attributes, ino), None),
        Owner::Entry(ino) => ((Class::Entries, ino), None),
        Owner::Entries(from, to) => ((Class::Entries, from), Some((Class::Entries, to))),
    };
    iter::once(first).chain(second)
}
