//! One version of the whole file system: either what processes see, or what is durable.
//!
//! A power cut can keep a change while losing the ones that it built on. Applying a change
//! therefore never fails. Missing inodes are created on demand, and removing a missing entry does
//! nothing.

use std::collections::{BTreeMap, btree_map::Entry};

use crate::{
    content::Content,
    inode::{InitialInode, Ino, Inode},
    op::{DirEntryKey, Op},
};

/// The state in which each inode was created, for images that don't contain it yet.
pub(crate) type InitialInodes = BTreeMap<Ino, InitialInode>;

/// A set of inodes. An inode without links is either still open or waiting for its directory entry
/// to become durable.
#[derive(Clone, Debug, Default)]
pub(crate) struct Image {
    inodes: BTreeMap<Ino, Inode>,
    /// The total number of allocated pages, kept up to date because every write needs it.
    pages: u64,
}

impl Image {
    /// Creates an empty file system.
    pub(crate) fn new(root: &InitialInode) -> Self {
        let mut image = Self::default();
        image.inodes.insert(Ino::ROOT, Inode::new(root));
        image.remove_unreachable();
        image
    }

    pub(crate) fn get(&self, ino: Ino) -> Option<&Inode> {
        self.inodes.get(&ino)
    }

    pub(crate) fn get_mut(&mut self, ino: Ino) -> Option<&mut Inode> {
        self.inodes.get_mut(&ino)
    }

    pub(crate) fn iter_mut(&mut self) -> impl Iterator<Item = (Ino, &mut Inode)> {
        self.inodes.iter_mut().map(|(ino, inode)| (*ino, inode))
    }

    pub(crate) fn inode_count(&self) -> usize {
        self.inodes.len()
    }

    pub(crate) fn pages(&self) -> u64 {
        self.pages
    }

    pub(crate) fn remove(&mut self, ino: Ino) {
        if let Some(inode) = self.inodes.remove(&ino) {
            self.pages -= inode.content.pages();
        }
    }

    pub(crate) fn apply(&mut self, op: &Op, initial_inodes: &InitialInodes) {
        match op {
            Op::Write { ino, offset, bytes } => {
                self.edit_content(*ino, initial_inodes, |content| {
                    content.write(*offset, bytes)
                });
            }
            Op::Truncate { ino, size } => {
                self.edit_content(*ino, initial_inodes, |content| content.truncate(*size));
            }
            Op::Reserve {
                ino,
                offset,
                length,
            } => self.edit_content(*ino, initial_inodes, |content| {
                content.reserve(*offset, *length)
            }),
            Op::Punch {
                ino,
                offset,
                length,
            } => self.edit_content(*ino, initial_inodes, |content| {
                content.punch(*offset, *length)
            }),
            Op::Access { ino, access } => {
                if let Some(inode) = self.get_or_create(*ino, initial_inodes) {
                    inode.access = *access;
                }
            }
            Op::Add { entry, ino } => self.link(entry, *ino, initial_inodes),
            Op::Remove { entry, ino } => self.unlink(entry, *ino, initial_inodes),
            Op::Move { from, to, ino, .. } => {
                self.unlink(from, *ino, initial_inodes);
                self.link(to, *ino, initial_inodes);
            }
        }
    }

    pub(crate) fn set_content(
        &mut self,
        ino: Ino,
        content: Content,
        initial_inodes: &InitialInodes,
    ) {
        self.edit_content(ino, initial_inodes, |old| *old = content);
    }

    /// Adds every inode that this image lacks, so that surviving changes can refer to it.
    pub(crate) fn create_missing_inodes(&mut self, initial_inodes: &InitialInodes) {
        for ino in initial_inodes.keys() {
            self.get_or_create(*ino, initial_inodes);
        }
    }

    /// Frees the inodes that can't be reached from the root and recounts links, like `fsck`.
    pub(crate) fn remove_unreachable(&mut self) {
        // No directory contains the root, so the mount counts as its link.
        let mut links: BTreeMap<Ino, u32> = BTreeMap::from([(Ino::ROOT, 1)]);
        let mut to_visit = vec![Ino::ROOT];
        while let Some(ino) = to_visit.pop() {
            let Some(inode) = self.get(ino) else {
                continue;
            };

            for child in inode.entries.values() {
                let count = links.entry(*child).or_default();
                *count += 1;
                if *count == 1 {
                    to_visit.push(*child);
                }
            }
        }

        self.inodes.retain(|ino, _| links.contains_key(ino));
        self.pages = 0;
        for (ino, inode) in &mut self.inodes {
            inode.links = links.get(ino).copied().unwrap_or(0);
            self.pages += inode.content.pages();
        }
    }

    fn get_or_create(&mut self, ino: Ino, initial_inodes: &InitialInodes) -> Option<&mut Inode> {
        match self.inodes.entry(ino) {
            Entry::Occupied(inode) => Some(inode.into_mut()),
            Entry::Vacant(entry) => Some(entry.insert(Inode::new(initial_inodes.get(&ino)?))),
        }
    }

    fn edit_content(
        &mut self,
        ino: Ino,
        initial_inodes: &InitialInodes,
        edit: impl FnOnce(&mut Content),
    ) {
        let Some(inode) = self.get_or_create(ino, initial_inodes) else {
            return;
        };

        let before = inode.content.pages();
        edit(&mut inode.content);
        let after = inode.content.pages();
        self.pages = self.pages - before + after;
    }

    fn link(&mut self, entry: &DirEntryKey, ino: Ino, initial_inodes: &InitialInodes) {
        if self.get_or_create(ino, initial_inodes).is_none() {
            return;
        }
        let Some(directory) = self.get_or_create(entry.directory, initial_inodes) else {
            return;
        };

        let replaced = directory.entries.insert(entry.name.clone(), ino);
        if let Some(replaced) = replaced {
            self.decrement_links(replaced);
        }
        if let Some(inode) = self.get_mut(ino) {
            inode.links += 1;
        }
    }

    fn unlink(&mut self, entry: &DirEntryKey, ino: Ino, initial_inodes: &InitialInodes) {
        let Some(directory) = self.get_or_create(entry.directory, initial_inodes) else {
            return;
        };

        // If an earlier change was lost, the name may belong to a different inode.
        if directory.entries.get(&entry.name) == Some(&ino) {
            directory.entries.remove(&entry.name);
            self.decrement_links(ino);
        }
    }

    fn decrement_links(&mut self, ino: Ino) {
        if let Some(inode) = self.get_mut(ino) {
            inode.links = inode.links.saturating_sub(1);
        }
    }
}
