//! Operations on file contents and attributes.

use fuser::Errno;

use super::{Disk, now};
use crate::{
    content::{FILE_BYTES_MAX, PAGE_SIZE},
    convert::{to_u64, to_usize},
    inode::{Access, Ino, Kind, Times},
    op::Op,
};

impl Disk {
    pub(crate) fn open(&mut self, ino: Ino) -> Result<u64, Errno> {
        match self.inode(ino)?.kind {
            Kind::Directory => Err(Errno::EISDIR),
            Kind::File | Kind::Symlink(_) | Kind::Socket | Kind::Fifo => {
                Ok(self.open_handle(ino, Vec::new()))
            }
        }
    }

    /// Closes a file or directory.
    pub(crate) fn close(&mut self, handle: u64) {
        if let Some(open) = self.handles.remove(&handle) {
            self.release_inode(open.ino);
        }
    }

    /// Fails if the power is off, or has been cut since the file was opened.
    pub(crate) fn check_handle(&mut self, handle: u64) -> Result<(), Errno> {
        self.handle_inode(handle).map(|_| ())
    }

    pub(crate) fn read(&mut self, handle: u64, offset: u64, length: u64) -> Result<Vec<u8>, Errno> {
        let ino = self.handle_inode(handle)?;
        let inode = self.live.get(ino).ok_or(Errno::EIO)?;
        Ok(inode.content.read(offset, length))
    }

    pub(crate) fn read_link(&mut self, ino: Ino) -> Result<Vec<u8>, Errno> {
        match &self.inode(ino)?.kind {
            Kind::Symlink(target) => Ok(target.to_vec()),
            Kind::File | Kind::Directory | Kind::Socket | Kind::Fifo => Err(Errno::EINVAL),
        }
    }

    /// Writes as many bytes as fit on the disk, and returns that number.
    pub(crate) fn write(&mut self, handle: u64, offset: u64, bytes: &[u8]) -> Result<u64, Errno> {
        let ino = self.handle_inode(handle)?;
        let end = offset.saturating_add(to_u64(bytes.len()));
        if end > FILE_BYTES_MAX {
            return Err(Errno::EFBIG);
        }

        let length = self.writable_length(ino, offset, to_u64(bytes.len()));
        if length == 0 && !bytes.is_empty() {
            self.stats.enospcs += 1;
            return Err(Errno::ENOSPC);
        }

        let written = bytes.get(..to_usize(length)).unwrap_or(bytes);
        self.apply(Op::Write {
            ino,
            offset,
            bytes: written.to_vec(),
        })?;
        self.stats.written_bytes += length;
        self.mark_modified(ino);
        Ok(length)
    }

    pub(crate) fn truncate(&mut self, ino: Ino, size: u64) -> Result<(), Errno> {
        if self.inode(ino)?.is_directory() {
            return Err(Errno::EISDIR);
        }
        if size > FILE_BYTES_MAX {
            return Err(Errno::EFBIG);
        }

        self.apply(Op::Truncate { ino, size })?;
        self.mark_modified(ino);
        Ok(())
    }

    pub(crate) fn allocate(
        &mut self,
        handle: u64,
        offset: u64,
        length: u64,
        allocation: Allocation,
    ) -> Result<(), Errno> {
        let ino = self.handle_inode(handle)?;
        let end = offset.saturating_add(length);
        if length == 0 {
            return Err(Errno::EINVAL);
        }
        if end > FILE_BYTES_MAX {
            return Err(Errno::EFBIG);
        }

        if allocation == Allocation::Punch {
            self.apply(Op::Punch {
                ino,
                offset,
                length,
            })?;
            self.mark_modified(ino);
            return Ok(());
        }

        let inode = self.live.get(ino).ok_or(Errno::EIO)?;
        let size = inode.content.size();
        if inode.content.missing_pages(offset, length) > self.pages_free() {
            self.stats.enospcs += 1;
            return Err(Errno::ENOSPC);
        }
        self.apply(Op::Reserve {
            ino,
            offset,
            length,
        })?;

        if allocation == Allocation::Extend && end > size {
            // Only the length changes here, because the range was reserved above.
            self.apply(Op::Truncate { ino, size: end })?;
            self.mark_modified(ino);
        }
        Ok(())
    }

    pub(crate) fn set_access(&mut self, ino: Ino, access: Access) -> Result<(), Errno> {
        self.inode(ino)?;
        self.apply(Op::Access { ino, access })?;
        self.mark_changed(ino);
        Ok(())
    }

    pub(crate) fn set_times(&mut self, ino: Ino, times: Times) -> Result<(), Errno> {
        self.inode(ino)?;
        self.update_times(ino, |current| *current = times);
        Ok(())
    }

    /// Returns how many bytes of a write fit on the disk.
    fn writable_length(&self, ino: Ino, offset: u64, length: u64) -> u64 {
        let Some(inode) = self.live.get(ino) else {
            return 0;
        };

        let free = self.pages_free();
        let fits = |length| inode.content.missing_pages(offset, length) <= free;
        if fits(length) {
            return length;
        }

        // Extend a short write one page at a time, until the next page would no longer fit.
        let mut end = offset;
        loop {
            let next_boundary = (end / PAGE_SIZE + 1) * PAGE_SIZE;
            if next_boundary >= offset + length || !fits(next_boundary - offset) {
                return end - offset;
            }
            end = next_boundary;
        }
    }

    pub(super) fn mark_modified(&mut self, ino: Ino) {
        self.update_times(ino, |times| {
            times.modified = now();
            times.changed = times.modified;
        });
    }

    pub(super) fn mark_changed(&mut self, ino: Ino) {
        self.update_times(ino, |times| times.changed = now());
    }

    /// Timestamps bypass the pending changes, because power cuts don't affect them.
    pub(super) fn update_times(&mut self, ino: Ino, update: impl FnOnce(&mut Times)) {
        if let Some(inode) = self.live.get_mut(ino) {
            update(&mut inode.times);
        }
    }
}

/// The supported modes of `fallocate`.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(crate) enum Allocation {
    /// Allocate space and extend the file.
    Extend,
    /// Allocate space only (`FALLOC_FL_KEEP_SIZE`).
    KeepSize,
    /// Clear a range (`FALLOC_FL_PUNCH_HOLE` with `FALLOC_FL_KEEP_SIZE`).
    Punch,
}
