//! The names in directories.

use std::ffi::OsStr;

use fuser::Errno;

use super::{DirEntry, Disk, INODES_MAX, NAME_BYTES_MAX, now};
use crate::{
    convert::to_u64,
    inode::{Access, InitialInode, Ino, Inode, Kind},
    op::{DirEntryKey, Op},
};

/// What a name must belong to, so that it can be removed.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(crate) enum RemoveKind {
    File,
    Directory,
}

impl Disk {
    pub(crate) fn lookup(&mut self, directory: Ino, name: &OsStr) -> Result<Ino, Errno> {
        self.check_power()?;
        self.entry(directory, name)?.ok_or(Errno::ENOENT)
    }

    /// Creates an inode with a name.
    pub(crate) fn create(
        &mut self,
        directory: Ino,
        name: &OsStr,
        kind: Kind,
        access: Access,
    ) -> Result<Ino, Errno> {
        self.check_vacant(directory, name)?;
        if to_u64(self.live.inode_count()) >= INODES_MAX {
            self.stats.enospcs += 1;
            return Err(Errno::ENOSPC);
        }
        let ino = Ino(self.next_ino);
        let initial = InitialInode {
            kind,
            access,
            at: now(),
        };
        self.initial_inodes.insert(ino, initial);
        self.rename_at(directory, |place| Op::Add { place, ino }, name)
            .inspect_err(|_| {
                self.initial_inodes.remove(&ino);
            })?;
        self.next_ino += 1;
        Ok(ino)
    }

    pub(crate) fn link(&mut self, ino: Ino, directory: Ino, name: &OsStr) -> Result<(), Errno> {
        self.check_vacant(directory, name)?;
        let inode = self.inode(ino)?;
        if inode.is_directory() {
            return Err(Errno::EPERM);
        }
        if inode.links == 0 {
            return Err(Errno::ENOENT);
        }
        self.rename_at(directory, |place| Op::Add { place, ino }, name)?;
        self.mark_changed(ino);
        Ok(())
    }

    pub(crate) fn remove(
        &mut self,
        directory: Ino,
        name: &OsStr,
        wanted: RemoveKind,
    ) -> Result<(), Errno> {
        let ino = self.lookup(directory, name)?;
        let inode = self.inode(ino)?;
        match (wanted, inode.is_directory()) {
            (RemoveKind::File, true) => return Err(Errno::EISDIR),
            (RemoveKind::Directory, false) => return Err(Errno::ENOTDIR),
            (RemoveKind::Directory, true) if !inode.entries.is_empty() => {
                return Err(Errno::ENOTEMPTY);
            }
            (RemoveKind::File, false) | (RemoveKind::Directory, true) => {}
        }
        self.rename_at(directory, |place| Op::Remove { place, ino }, name)?;
        self.mark_changed(ino);
        self.release_inode(ino);
        Ok(())
    }

    /// Renames a file. Replaces another one if that is allowed.
    pub(crate) fn rename(
        &mut self,
        from: (Ino, &OsStr),
        to: (Ino, &OsStr),
        may_replace: bool,
    ) -> Result<(), Errno> {
        let ino = self.lookup(from.0, from.1)?;
        let replaced = self.entry(to.0, to.1)?;
        if let Some(other) = replaced {
            if !may_replace {
                return Err(Errno::EEXIST);
            }
            // POSIX: renaming one name of a file to another name of the same file does nothing.
            if other == ino {
                return Ok(());
            }
            let moves_directory = self.inode(ino)?.is_directory();
            let other = self.inode(other)?;
            match (moves_directory, other.is_directory()) {
                (true, false) => return Err(Errno::ENOTDIR),
                (false, true) => return Err(Errno::EISDIR),
                (true, true) if !other.entries.is_empty() => return Err(Errno::ENOTEMPTY),
                (true, true) | (false, false) => {}
            }
        }
        let from = place(from.0, from.1);
        let source = from.directory;
        let moved = |to| Op::Move {
            from,
            to,
            ino,
            replaced,
        };
        self.rename_at(to.0, moved, to.1)?;
        self.touch_names(source);
        self.mark_changed(ino);
        if let Some(other) = replaced {
            self.release_inode(other);
        }
        Ok(())
    }

    /// Opens a directory. It lists the names that exist now.
    pub(crate) fn open_directory(&mut self, ino: Ino) -> Result<u64, Errno> {
        let inode = self.inode(ino)?;
        if !inode.is_directory() {
            return Err(Errno::ENOTDIR);
        }
        let names = inode.entries.clone();
        let here = |name: &str| DirEntry {
            name: name.into(),
            ino,
            kind: Kind::Directory,
        };
        let mut listing = vec![here("."), here("..")];
        for (name, ino) in names {
            let kind = self.inode(ino)?.kind.clone();
            listing.push(DirEntry { name, ino, kind });
        }
        Ok(self.open_handle(ino, listing))
    }

    /// Returns the names of an open directory from a position on.
    pub(crate) fn list(&mut self, handle: u64, from: usize) -> Result<&[DirEntry], Errno> {
        self.handle_inode(handle)?;
        let open = self.handles.get(&handle).ok_or(Errno::EIO)?;
        Ok(open.listing.get(from..).unwrap_or_default())
    }

    fn entry(&self, directory: Ino, name: &OsStr) -> Result<Option<Ino>, Errno> {
        if name.len() > NAME_BYTES_MAX {
            return Err(Errno::ENAMETOOLONG);
        }
        let inode = self.live.get(directory).ok_or(Errno::ENOENT)?;
        if !inode.is_directory() {
            return Err(Errno::ENOTDIR);
        }
        Ok(inode.entries.get(name).copied())
    }

    fn check_vacant(&mut self, directory: Ino, name: &OsStr) -> Result<(), Errno> {
        self.check_power()?;
        match self.entry(directory, name)? {
            Some(_) => Err(Errno::EEXIST),
            None => Ok(()),
        }
    }

    /// Changes a name in an existing directory.
    fn rename_at(
        &mut self,
        directory: Ino,
        op: impl FnOnce(DirEntryKey) -> Op,
        name: &OsStr,
    ) -> Result<(), Errno> {
        if self.inode(directory)?.links == 0 {
            return Err(Errno::ENOENT);
        }
        self.apply(op(place(directory, name)))?;
        self.touch_names(directory);
        Ok(())
    }

    fn touch_names(&mut self, directory: Ino) {
        self.update_times(directory, |inode| {
            inode.times.modified = now();
            inode.times.changed = inode.times.modified;
        });
    }

    fn mark_changed(&mut self, ino: Ino) {
        self.update_times(ino, |inode| inode.times.changed = now());
    }

    pub(super) fn update_times(&mut self, ino: Ino, set: impl FnOnce(&mut Inode)) {
        if let Some(inode) = self.live.get_mut(ino) {
            set(inode);
        }
    }
}

fn place(directory: Ino, name: &OsStr) -> DirEntryKey {
    DirEntryKey {
        directory,
        name: name.to_owned(),
    }
}
