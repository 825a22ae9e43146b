//! Operations that look up, list and change directory entries.

use std::ffi::{OsStr, OsString};

use fuser::Errno;

use super::{Disk, INODES_MAX, NAME_BYTES_MAX, now};
use crate::{
    convert::to_u64,
    inode::{Access, InitialInode, Ino, Kind},
    op::{DirEntryKey, Op},
};

impl Disk {
    pub(crate) fn lookup(&mut self, directory: Ino, name: &OsStr) -> Result<Ino, Errno> {
        self.check_power()?;
        self.entry(directory, name)?.ok_or(Errno::ENOENT)
    }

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

        let entry = DirEntryKey::new(directory, name);
        let result = self.apply_in_directory(directory, Op::Add { entry, ino });
        if let Err(error) = result {
            self.initial_inodes.remove(&ino);
            return Err(error);
        }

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

        let entry = DirEntryKey::new(directory, name);
        self.apply_in_directory(directory, Op::Add { entry, ino })?;
        self.mark_changed(ino);
        Ok(())
    }

    pub(crate) fn remove(
        &mut self,
        directory: Ino,
        name: &OsStr,
        kind: RemoveKind,
    ) -> Result<(), Errno> {
        let ino = self.lookup(directory, name)?;
        let inode = self.inode(ino)?;
        match (kind, inode.is_directory()) {
            (RemoveKind::File, true) => return Err(Errno::EISDIR),
            (RemoveKind::Directory, false) => return Err(Errno::ENOTDIR),
            (RemoveKind::Directory, true) if !inode.entries.is_empty() => {
                return Err(Errno::ENOTEMPTY);
            }
            (RemoveKind::File, false) | (RemoveKind::Directory, true) => {}
        }

        let entry = DirEntryKey::new(directory, name);
        self.apply_in_directory(directory, Op::Remove { entry, ino })?;
        self.mark_changed(ino);
        self.release_inode(ino);
        Ok(())
    }

    pub(crate) fn rename(
        &mut self,
        from: DirEntryKey,
        to: DirEntryKey,
        may_replace: bool,
    ) -> Result<(), Errno> {
        let source_directory = from.directory;
        let target_directory = to.directory;
        let ino = self.lookup(source_directory, &from.name)?;
        let replaced = self.entry(target_directory, &to.name)?;

        if let Some(replaced) = replaced {
            if !may_replace {
                return Err(Errno::EEXIST);
            }
            // POSIX specifies that renaming one hard link over another of the same file is a no-op.
            if replaced == ino {
                return Ok(());
            }

            let moves_directory = self.inode(ino)?.is_directory();
            let target = self.inode(replaced)?;
            match (moves_directory, target.is_directory()) {
                (true, false) => return Err(Errno::ENOTDIR),
                (false, true) => return Err(Errno::EISDIR),
                (true, true) if !target.entries.is_empty() => return Err(Errno::ENOTEMPTY),
                (true, true) | (false, false) => {}
            }
        }

        let op = Op::Move {
            from,
            to,
            ino,
            replaced,
        };
        self.apply_in_directory(target_directory, op)?;
        self.mark_modified(source_directory);
        self.mark_changed(ino);

        if let Some(replaced) = replaced {
            self.release_inode(replaced);
        }
        Ok(())
    }

    /// Opens a directory and captures its listing, so that `readdir` offsets stay valid while
    /// entries are added or removed.
    pub(crate) fn open_directory(&mut self, ino: Ino) -> Result<u64, Errno> {
        let inode = self.inode(ino)?;
        if !inode.is_directory() {
            return Err(Errno::ENOTDIR);
        }
        let entries = inode.entries.clone();

        let mut listing = Vec::new();
        for name in [".", ".."] {
            listing.push(DirEntry {
                name: name.into(),
                ino,
                kind: Kind::Directory,
            });
        }
        for (name, ino) in entries {
            let kind = self.inode(ino)?.kind.clone();
            listing.push(DirEntry { name, ino, kind });
        }

        Ok(self.open_handle(ino, listing))
    }

    /// Returns an open directory's entries, starting at position `from`.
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

    /// Applies a change to a directory's entries, unless the directory has been removed.
    fn apply_in_directory(&mut self, directory: Ino, op: Op) -> Result<(), Errno> {
        if self.inode(directory)?.links == 0 {
            return Err(Errno::ENOENT);
        }

        self.apply(op)?;
        self.mark_modified(directory);
        Ok(())
    }
}

/// An entry of an open directory.
#[derive(Clone, Debug)]
pub(crate) struct DirEntry {
    pub(crate) name: OsString,
    pub(crate) ino: Ino,
    pub(crate) kind: Kind,
}

/// Distinguishes `unlink` from `rmdir`.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(crate) enum RemoveKind {
    File,
    Directory,
}
