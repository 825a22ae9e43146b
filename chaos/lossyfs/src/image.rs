//! The state of a whole file system.

use std::collections::{BTreeMap, BTreeSet, btree_map::Entry};

use crate::{
    content::Content,
    inode::{InitialInode, Ino, Inode},
    op::{DirEntryKey, Op},
};

/// All inodes, as they were created.
pub(crate) type InitialInodes = BTreeMap<Ino, InitialInode>;

/// Inodes by number. Some have no name: they are still open, or their name is not durable yet.
#[derive(Clone, Debug, Default)]
pub(crate) struct Image {
    inodes: BTreeMap<Ino, Inode>,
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

    /// Returns how many pages all files have.
    pub(crate) fn pages(&self) -> u64 {
        self.pages
    }

    pub(crate) fn remove(&mut self, ino: Ino) {
        if let Some(inode) = self.inodes.remove(&ino) {
            self.pages -= inode.content.pages();
        }
    }

    /// Applies a change. Creates the inode if this image does not have it yet.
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
            Op::Add { place, ino } => self.link(place, *ino, initial_inodes),
            Op::Remove { place, ino } => self.unlink(place, *ino, initial_inodes),
            Op::Move { from, to, ino, .. } => {
                self.unlink(from, *ino, initial_inodes);
                self.link(to, *ino, initial_inodes);
            }
        }
    }

    /// Copies the content of a file from another image.
    pub(crate) fn set_content(
        &mut self,
        ino: Ino,
        content: Content,
        initial_inodes: &InitialInodes,
    ) {
        self.edit_content(ino, initial_inodes, |old| *old = content);
    }

    /// Creates all inodes, so that surviving changes can refer to them.
    pub(crate) fn create_missing_inodes(&mut self, initial_inodes: &InitialInodes) {
        for ino in initial_inodes.keys() {
            self.get_or_create(*ino, initial_inodes);
        }
    }

    /// Frees inodes without names, like a file system check after a power cut.
    pub(crate) fn remove_unreachable(&mut self) {
        // The root has no name, but belongs to the mount.
        let mut links: BTreeMap<Ino, u32> = BTreeMap::from([(Ino::ROOT, 1)]);
        let mut seen = BTreeSet::from([Ino::ROOT]);
        let mut open = vec![Ino::ROOT];
        while let Some(directory) = open.pop() {
            for ino in self.get(directory).iter().flat_map(|d| d.entries.values()) {
                *links.entry(*ino).or_default() += 1;
                if seen.insert(*ino) {
                    open.push(*ino);
                }
            }
        }
        self.inodes.retain(|ino, _| seen.contains(ino));
        self.pages = 0;
        for (ino, inode) in &mut self.inodes {
            inode.links = links.get(ino).copied().unwrap_or(0);
            self.pages += inode.content.pages();
        }
    }

    fn get_or_create(&mut self, ino: Ino, initial_inodes: &InitialInodes) -> Option<&mut Inode> {
        match self.inodes.entry(ino) {
            Entry::Occupied(inode) => Some(inode.into_mut()),
            Entry::Vacant(place) => Some(place.insert(Inode::new(initial_inodes.get(&ino)?))),
        }
    }

    fn edit_content(
        &mut self,
        ino: Ino,
        initial_inodes: &InitialInodes,
        change: impl FnOnce(&mut Content),
    ) {
        let Some(inode) = self.get_or_create(ino, initial_inodes) else {
            return;
        };
        let before = inode.content.pages();
        change(&mut inode.content);
        let after = inode.content.pages();
        self.pages = self.pages - before + after;
    }

    fn link(&mut self, place: &DirEntryKey, ino: Ino, initial_inodes: &InitialInodes) {
        if self.get_or_create(ino, initial_inodes).is_none() {
            return;
        }
        let Some(directory) = self.get_or_create(place.directory, initial_inodes) else {
            return;
        };
        if let Some(replaced) = directory.entries.insert(place.name.clone(), ino) {
            self.decrement_links(replaced);
        }
        if let Some(inode) = self.get_mut(ino) {
            inode.links += 1;
        }
    }

    fn unlink(&mut self, place: &DirEntryKey, ino: Ino, initial_inodes: &InitialInodes) {
        let Some(directory) = self.get_or_create(place.directory, initial_inodes) else {
            return;
        };
        if directory.entries.get(&place.name) == Some(&ino) {
            directory.entries.remove(&place.name);
            self.decrement_links(ino);
        }
    }

    fn decrement_links(&mut self, ino: Ino) {
        if let Some(inode) = self.get_mut(ino) {
            inode.links = inode.links.saturating_sub(1);
        }
    }
}
