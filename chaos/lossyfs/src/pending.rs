//! The changes that are not durable yet, in order.

use std::{
    collections::{BTreeMap, BTreeSet},
    iter,
};

use crate::{
    inode::Ino,
    op::{Op, Owner},
    options::Order,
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

/// The position of a change among all changes.
pub(crate) type Sequence = u64;

#[derive(Clone, Copy, Debug, Eq, Ord, PartialEq, PartialOrd)]
enum Class {
    Content,
    Attributes,
    Entries,
}

/// The pending changes, with an index of the fsyncs that store them.
#[derive(Debug, Default)]
pub(crate) struct Pending {
    ops: BTreeMap<Sequence, Op>,
    index: BTreeMap<(Class, Ino), BTreeSet<Sequence>>,
    /// Changes of names and attributes. A journal stores them together.
    metadata: BTreeSet<Sequence>,
    /// The number of pending name changes for each inode.
    named: BTreeMap<Ino, usize>,
    bytes: u64,
    next: Sequence,
}

impl Pending {
    pub(crate) fn push(&mut self, op: Op) {
        let at = self.next;
        self.next += 1;
        self.bytes += op.bytes();
        for key in index_keys(&op) {
            self.index.entry(key).or_default().insert(at);
        }
        if !matches!(op.owner(), Owner::Content(_)) {
            self.metadata.insert(at);
        }
        for ino in op.linked_inodes() {
            *self.named.entry(ino).or_default() += 1;
        }
        self.ops.insert(at, op);
    }

    /// Returns the position of the next change. An fsync stores everything before its start.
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

    /// Returns whether a name change of this inode is pending.
    pub(crate) fn has_link_changes(&self, ino: Ino) -> bool {
        self.named.contains_key(&ino)
    }

    /// Removes and returns what an fsync of `ino` stores that started at `before`.
    pub(crate) fn take_synced(
        &mut self,
        ino: Ino,
        scope: SyncScope,
        before: Sequence,
        order: Order,
    ) -> Vec<Op> {
        let mut chosen: BTreeSet<Sequence> = BTreeSet::new();
        chosen.extend(self.indexed_before(Class::Content, ino, before));
        match (order, scope) {
            (Order::Journal, SyncScope::File | SyncScope::Data | SyncScope::Directory) => {
                chosen.extend(self.metadata.range(..before));
            }
            (Order::Strict, SyncScope::Data) => {}
            (Order::Strict, SyncScope::File | SyncScope::Directory) => {
                chosen.extend(self.indexed_before(Class::Attributes, ino, before));
                self.select_entry_changes(ino, before, &mut chosen);
            }
        }
        chosen.into_iter().filter_map(|at| self.take(at)).collect()
    }

    /// Removes and returns the oldest changes, until at most `bytes` are pending. In strict mode,
    /// names stay, because only an fsync of their directory may store them.
    pub(crate) fn take_oldest(&mut self, bytes: u64, order: Order) -> Vec<Op> {
        let mut spare = self.bytes.saturating_sub(bytes);
        let mut chosen = Vec::new();
        for (at, op) in &self.ops {
            if spare == 0 {
                break;
            }
            if order == Order::Journal || !self.metadata.contains(at) {
                spare = spare.saturating_sub(op.bytes());
                chosen.push(*at);
            }
        }
        chosen.into_iter().filter_map(|at| self.take(at)).collect()
    }

    /// Removes and returns what a failed fsync of `ino` loses: the data of the file, or the names
    /// in the directory.
    pub(crate) fn take_failed(&mut self, ino: Ino, scope: SyncScope) -> Vec<Op> {
        let class = match scope {
            SyncScope::File | SyncScope::Data => Class::Content,
            SyncScope::Directory => Class::Entries,
        };
        let chosen: Vec<_> = self.indexed_before(class, ino, Sequence::MAX).collect();
        chosen.into_iter().filter_map(|at| self.take(at)).collect()
    }

    /// Removes and returns the changes of an inode that cannot be reached any longer, except names
    /// that moved to another directory.
    pub(crate) fn take_unreachable(&mut self, ino: Ino) -> Vec<Op> {
        let mut chosen = Vec::new();
        for class in [Class::Content, Class::Attributes, Class::Entries] {
            chosen.extend(self.indexed_before(class, ino, Sequence::MAX).filter(|at| {
                let owner = self.ops.get(at).map(Op::owner);
                !matches!(owner, Some(Owner::Entries(..)))
            }));
        }
        chosen.into_iter().filter_map(|at| self.take(at)).collect()
    }

    /// Returns the name changes of a directory. If a name moved, earlier changes of the other
    /// directory belong to them too.
    fn select_entry_changes(&self, ino: Ino, before: Sequence, chosen: &mut BTreeSet<Sequence>) {
        let mut open = vec![(ino, before)];
        while let Some((directory, before)) = open.pop() {
            for at in self.indexed_before(Class::Entries, directory, before) {
                if !chosen.insert(at) {
                    continue;
                }
                if let Some(Owner::Entries(from, to)) = self.ops.get(&at).map(Op::owner) {
                    open.extend([(from, at), (to, at)]);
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
        let waiting = self.index.get(&(class, ino));
        waiting
            .into_iter()
            .flat_map(move |set| set.range(..before).copied())
    }

    fn take(&mut self, at: Sequence) -> Option<Op> {
        let op = self.ops.remove(&at)?;
        self.bytes -= op.bytes();
        self.metadata.remove(&at);
        for key in index_keys(&op) {
            if let Some(waiting) = self.index.get_mut(&key) {
                waiting.remove(&at);
                if waiting.is_empty() {
                    self.index.remove(&key);
                }
            }
        }
        for ino in op.linked_inodes() {
            if let Some(count) = self.named.get_mut(&ino) {
                *count -= 1;
                if *count == 0 {
                    self.named.remove(&ino);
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
