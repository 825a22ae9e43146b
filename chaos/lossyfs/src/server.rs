//! Translates the kernel's FUSE requests into calls to the [`Disk`].
//!
//! The kernel's caches must not hide a power cut. Writes are passed through immediately, and the
//! kernel revalidates a file's attributes before using cached pages, so even cached reads fail
//! while the power is off. The exception is data in a shared mapping, which stays in the kernel
//! until `msync`, so a power cut always loses it.
//!
//! File locks aren't implemented here, which makes the kernel manage them itself.

use std::{
    ffi::OsStr,
    io,
    os::unix::ffi::OsStrExt as _,
    path::Path,
    sync::{Arc, MutexGuard},
    time::{Duration, SystemTime},
};

use fuser::{
    Errno, FallocateFlags, FileAttr, FileHandle, FileType, Filesystem, FopenFlags, Generation,
    INodeNo, InitFlags, KernelConfig, LockOwner, Mode, OpenFlags, Owner, RenameFlags, ReplyAttr,
    ReplyCreate, ReplyData, ReplyDirectory, ReplyEmpty, ReplyEntry, ReplyOpen, ReplyStatfs,
    ReplyWrite, Request, SecurityContext, SetAttr, TimeOrNow, WriteFlags,
};

use crate::{
    content::PAGE_SIZE,
    convert::to_usize,
    disk::{Allocation, Disk, INODES_MAX, NAME_BYTES_MAX, RemoveKind, now},
    inode::{Access, Ino, Inode, Kind, Times},
    op::DirEntryKey,
    pending::SyncScope,
    shared::{Shared, State, deadline_after},
};

/// The kernel must not cache names and attributes.
const TTL: Duration = Duration::ZERO;

/// The maximum size of a write in one request, in bytes.
const WRITE_BYTES_MAX: u32 = 1 << 20;

/// Punching a hole requires keeping the size.
const PUNCH_HOLE: FallocateFlags =
    FallocateFlags::FALLOC_FL_PUNCH_HOLE.union(FallocateFlags::FALLOC_FL_KEEP_SIZE);

pub(crate) struct Server {
    shared: Arc<Shared>,
}

impl Server {
    pub(crate) fn new(shared: Arc<Shared>) -> Self {
        Self { shared }
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.shared.lock_after_hang()
    }

    fn with_disk<T>(
        &self,
        operation: impl FnOnce(&mut Disk) -> Result<T, Errno>,
    ) -> Result<T, Errno> {
        let result = operation(&mut self.state().disk);

        // The error may come from a scheduled power cut or another fault that a test is waiting
        // for.
        if result.is_err() {
            self.shared.notify();
        }
        result
    }

    /// Runs an operation that returns an inode, and reads its attributes under the same lock.
    fn stat_after(
        &self,
        operation: impl FnOnce(&mut Disk) -> Result<Ino, Errno>,
    ) -> Result<(FileAttr, Generation), Errno> {
        self.with_disk(|disk| {
            let ino = operation(disk)?;
            let attributes = attributes(ino, disk.inode(ino)?);
            Ok((attributes, generation(ino, disk.boot())))
        })
    }

    fn reply_entry(
        &self,
        reply: ReplyEntry,
        operation: impl FnOnce(&mut Disk) -> Result<Ino, Errno>,
    ) {
        match self.stat_after(operation) {
            Ok((attributes, generation)) => reply.entry(&TTL, &attributes, generation),
            Err(error) => reply.error(error),
        }
    }

    fn reply_empty(
        &self,
        reply: ReplyEmpty,
        operation: impl FnOnce(&mut Disk) -> Result<(), Errno>,
    ) {
        match self.with_disk(operation) {
            Ok(()) => reply.ok(),
            Err(error) => reply.error(error),
        }
    }

    fn sync(&self, handle: FileHandle, scope: SyncScope, reply: ReplyEmpty) {
        // Reply while holding the lock, so that no fsync is acknowledged after a power cut.
        let mut state = self.state();
        match state.disk.begin_sync(handle.0, scope) {
            Ok((sync, delay)) if delay.is_zero() => match state.disk.finish_sync(&sync) {
                Ok(()) => reply.ok(),
                Err(error) => reply.error(error),
            },
            Ok((sync, delay)) => {
                self.shared
                    .delay(&mut state, deadline_after(delay), sync, reply);
            }
            Err(error) => reply.error(error),
        }

        drop(state);
        self.shared.notify();
    }
}

impl Filesystem for Server {
    fn init(&mut self, _: &Request, config: &mut KernelConfig) -> io::Result<()> {
        config
            .add_capabilities(InitFlags::FUSE_AUTO_INVAL_DATA)
            .map_err(|missing| io::Error::other(format!("this kernel's FUSE lacks {missing:?}")))?;
        config.set_max_write(WRITE_BYTES_MAX).map_err(|maximum| {
            io::Error::other(format!("FUSE limits writes to {maximum} bytes"))
        })?;
        Ok(())
    }

    fn lookup(&self, _: &Request, parent: INodeNo, name: &OsStr, reply: ReplyEntry) {
        self.reply_entry(reply, |disk| disk.lookup(Ino(parent.0), name));
    }

    fn getattr(&self, _: &Request, ino: INodeNo, handle: Option<FileHandle>, reply: ReplyAttr) {
        let result = self.stat_after(|disk| {
            if let Some(handle) = handle {
                disk.check_handle(handle.0)?;
            }
            Ok(Ino(ino.0))
        });
        reply_attr(reply, result);
    }

    fn setattr(
        &self,
        _: &Request,
        ino: INodeNo,
        changes: SetAttr,
        handle: Option<FileHandle>,
        _: bool,
        reply: ReplyAttr,
    ) {
        let ino = Ino(ino.0);
        let SetAttr {
            mode,
            uid,
            gid,
            size,
            atime: accessed,
            mtime: modified,
            ..
        } = changes;
        let result = self.stat_after(|disk| {
            if let Some(handle) = handle {
                disk.check_handle(handle.0)?;
            }

            if mode.is_some() || uid.is_some() || gid.is_some() {
                let current = disk.inode(ino)?.access;
                let access = Access {
                    mode: mode.map_or(current.mode, |mode| mode.bits()),
                    uid: uid.unwrap_or(current.uid),
                    gid: gid.unwrap_or(current.gid),
                };
                disk.set_access(ino, access)?;
            }

            if let Some(size) = size {
                disk.truncate(ino, size)?;
            }

            if accessed.is_some() || modified.is_some() {
                let current = disk.inode(ino)?.times;
                let times = Times {
                    accessed: accessed.map_or(current.accessed, resolve_time),
                    modified: modified.map_or(current.modified, resolve_time),
                    changed: now(),
                };
                disk.set_times(ino, times)?;
            }

            Ok(ino)
        });
        reply_attr(reply, result);
    }

    fn readlink(&self, _: &Request, ino: INodeNo, reply: ReplyData) {
        reply_data(reply, self.with_disk(|disk| disk.read_link(Ino(ino.0))));
    }

    fn mknod(
        &self,
        _: &Request,
        parent: INodeNo,
        name: &OsStr,
        file_type: FileType,
        mode: Mode,
        umask: Mode,
        _: u32,
        owner: Owner,
        _: &[SecurityContext<'_>],
        reply: ReplyEntry,
    ) {
        let kind = match file_type {
            FileType::RegularFile => Kind::File,
            FileType::Socket => Kind::Socket,
            FileType::NamedPipe => Kind::Fifo,
            // A device file would give access to the real machine. Directories and symlinks
            // have their own calls.
            FileType::CharDevice
            | FileType::BlockDevice
            | FileType::Directory
            | FileType::Symlink => return reply.error(Errno::EPERM),
        };

        let access = access(owner, mode.difference(umask));
        self.reply_entry(reply, |disk| disk.create(Ino(parent.0), name, kind, access));
    }

    fn mkdir(
        &self,
        _: &Request,
        parent: INodeNo,
        name: &OsStr,
        mode: Mode,
        umask: Mode,
        owner: Owner,
        _: &[SecurityContext<'_>],
        reply: ReplyEntry,
    ) {
        let access = access(owner, mode.difference(umask));
        self.reply_entry(reply, |disk| {
            disk.create(Ino(parent.0), name, Kind::Directory, access)
        });
    }

    fn unlink(&self, _: &Request, parent: INodeNo, name: &OsStr, reply: ReplyEmpty) {
        self.reply_empty(reply, |disk| {
            disk.remove(Ino(parent.0), name, RemoveKind::File)
        });
    }

    fn rmdir(&self, _: &Request, parent: INodeNo, name: &OsStr, reply: ReplyEmpty) {
        self.reply_empty(reply, |disk| {
            disk.remove(Ino(parent.0), name, RemoveKind::Directory)
        });
    }

    fn symlink(
        &self,
        _: &Request,
        parent: INodeNo,
        name: &OsStr,
        target: &Path,
        owner: Owner,
        _: &[SecurityContext<'_>],
        reply: ReplyEntry,
    ) {
        let kind = Kind::Symlink(target.as_os_str().as_bytes().into());
        let access = access(owner, Mode::S_IRWXU | Mode::S_IRWXG | Mode::S_IRWXO);
        self.reply_entry(reply, |disk| disk.create(Ino(parent.0), name, kind, access));
    }

    fn rename(
        &self,
        _: &Request,
        parent: INodeNo,
        name: &OsStr,
        new_parent: INodeNo,
        new_name: &OsStr,
        flags: RenameFlags,
        _: Option<Owner>,
        reply: ReplyEmpty,
    ) {
        let may_replace = match flags {
            RenameFlags::RENAME_NOREPLACE => false,
            none if none.is_empty() => true,
            _ => return reply.error(Errno::EINVAL),
        };

        let from = DirEntryKey::new(Ino(parent.0), name);
        let to = DirEntryKey::new(Ino(new_parent.0), new_name);
        self.reply_empty(reply, |disk| disk.rename(from, to, may_replace));
    }

    fn link(&self, _: &Request, ino: INodeNo, parent: INodeNo, name: &OsStr, reply: ReplyEntry) {
        let ino = Ino(ino.0);
        self.reply_entry(reply, |disk| {
            disk.link(ino, Ino(parent.0), name).map(|()| ino)
        });
    }

    fn open(&self, _: &Request, ino: INodeNo, _: OpenFlags, _: bool, reply: ReplyOpen) {
        reply_open(reply, self.with_disk(|disk| disk.open(Ino(ino.0))));
    }

    fn create(
        &self,
        _: &Request,
        parent: INodeNo,
        name: &OsStr,
        mode: Mode,
        umask: Mode,
        _: OpenFlags,
        _: bool,
        owner: Owner,
        _: &[SecurityContext<'_>],
        reply: ReplyCreate,
    ) {
        let access = access(owner, mode.difference(umask));
        let mut handle = FileHandle(0);
        let result = self.stat_after(|disk| {
            let ino = disk.create(Ino(parent.0), name, Kind::File, access)?;
            handle = FileHandle(disk.open(ino)?);
            Ok(ino)
        });

        match result {
            Ok((attributes, generation)) => {
                reply.created(&TTL, &attributes, generation, handle, FopenFlags::empty());
            }
            Err(error) => reply.error(error),
        }
    }

    fn read(
        &self,
        _: &Request,
        _: INodeNo,
        handle: FileHandle,
        offset: u64,
        size: u32,
        _: OpenFlags,
        _: Option<LockOwner>,
        reply: ReplyData,
    ) {
        let result = self.with_disk(|disk| disk.read(handle.0, offset, u64::from(size)));
        reply_data(reply, result);
    }

    fn write(
        &self,
        _: &Request,
        _: INodeNo,
        handle: FileHandle,
        offset: u64,
        bytes: &[u8],
        _: WriteFlags,
        _: OpenFlags,
        _: Option<LockOwner>,
        reply: ReplyWrite,
    ) {
        match self.with_disk(|disk| disk.write(handle.0, offset, bytes)) {
            Ok(length) => reply.written(u32::try_from(length).unwrap_or(u32::MAX)),
            Err(error) => reply.error(error),
        }
    }

    fn flush(&self, _: &Request, _: INodeNo, handle: FileHandle, _: LockOwner, reply: ReplyEmpty) {
        self.reply_empty(reply, |disk| disk.check_handle(handle.0));
    }

    fn release(
        &self,
        _: &Request,
        _: INodeNo,
        handle: FileHandle,
        _: OpenFlags,
        _: Option<LockOwner>,
        _: bool,
        reply: ReplyEmpty,
    ) {
        self.state().disk.close(handle.0);
        reply.ok();
    }

    fn fsync(
        &self,
        _: &Request,
        _: INodeNo,
        handle: FileHandle,
        datasync: bool,
        reply: ReplyEmpty,
    ) {
        let scope = if datasync {
            SyncScope::Data
        } else {
            SyncScope::File
        };
        self.sync(handle, scope, reply);
    }

    fn opendir(&self, _: &Request, ino: INodeNo, _: OpenFlags, reply: ReplyOpen) {
        reply_open(
            reply,
            self.with_disk(|disk| disk.open_directory(Ino(ino.0))),
        );
    }

    fn readdir(
        &self,
        _: &Request,
        _: INodeNo,
        handle: FileHandle,
        offset: u64,
        mut reply: ReplyDirectory,
    ) {
        let result = self.with_disk(|disk| {
            let entries = disk.list(handle.0, to_usize(offset))?;
            for (entry, next_offset) in entries.iter().zip(offset + 1..) {
                let ino = INodeNo(entry.ino.0);
                let is_full = reply.add(ino, next_offset, file_type(&entry.kind), &entry.name);
                if is_full {
                    break;
                }
            }
            Ok(())
        });

        match result {
            Ok(()) => reply.ok(),
            Err(error) => reply.error(error),
        }
    }

    fn releasedir(
        &self,
        _: &Request,
        _: INodeNo,
        handle: FileHandle,
        _: OpenFlags,
        reply: ReplyEmpty,
    ) {
        self.state().disk.close(handle.0);
        reply.ok();
    }

    fn fsyncdir(&self, _: &Request, _: INodeNo, handle: FileHandle, _: bool, reply: ReplyEmpty) {
        self.sync(handle, SyncScope::Directory, reply);
    }

    fn statfs(&self, _: &Request, _: INodeNo, reply: ReplyStatfs) {
        let block_size = u32::try_from(PAGE_SIZE).unwrap_or(u32::MAX);
        let max_name_length = u32::try_from(NAME_BYTES_MAX).unwrap_or(u32::MAX);

        match self.with_disk(Disk::capacity) {
            Ok(capacity) => reply.statfs(
                capacity.total_pages,
                capacity.free_pages,
                capacity.free_pages,
                INODES_MAX,
                capacity.free_inodes,
                block_size,
                max_name_length,
                block_size,
            ),
            Err(error) => reply.error(error),
        }
    }

    fn fallocate(
        &self,
        _: &Request,
        _: INodeNo,
        handle: FileHandle,
        offset: u64,
        length: u64,
        mode: FallocateFlags,
        reply: ReplyEmpty,
    ) {
        let allocation = match mode {
            none if none.is_empty() => Allocation::Extend,
            FallocateFlags::FALLOC_FL_KEEP_SIZE => Allocation::KeepSize,
            PUNCH_HOLE => Allocation::Punch,
            _ => return reply.error(Errno::EOPNOTSUPP),
        };

        self.reply_empty(reply, |disk| {
            disk.allocate(handle.0, offset, length, allocation)
        });
    }
}

fn reply_attr(reply: ReplyAttr, result: Result<(FileAttr, Generation), Errno>) {
    match result {
        Ok((attributes, _)) => reply.attr(&TTL, &attributes),
        Err(error) => reply.error(error),
    }
}

fn reply_data(reply: ReplyData, result: Result<Vec<u8>, Errno>) {
    match result {
        Ok(bytes) => reply.data(&bytes),
        Err(error) => reply.error(error),
    }
}

fn reply_open(reply: ReplyOpen, result: Result<u64, Errno>) {
    match result {
        // Omitting KEEP_CACHE makes the kernel drop the file's cached pages on every open.
        Ok(handle) => reply.opened(FileHandle(handle), FopenFlags::empty()),
        Err(error) => reply.error(error),
    }
}

fn access(owner: Owner, mode: Mode) -> Access {
    Access {
        mode: mode.bits(),
        uid: owner.uid,
        gid: owner.gid,
    }
}

fn resolve_time(time: TimeOrNow) -> SystemTime {
    match time {
        TimeOrNow::SpecificTime(time) => time,
        TimeOrNow::Now => now(),
    }
}

/// Changes an inode's generation with each reboot, so that the kernel treats it as a new file and
/// doesn't reuse cached state. The root must keep its identity while it's mounted.
fn generation(ino: Ino, boot: u64) -> Generation {
    Generation(if ino == Ino::ROOT { 0 } else { boot })
}

fn attributes(ino: Ino, inode: &Inode) -> FileAttr {
    FileAttr {
        ino: INodeNo(ino.0),
        size: inode.size(),
        blocks: inode.content.pages() * (PAGE_SIZE / 512),
        atime: inode.times.accessed,
        mtime: inode.times.modified,
        ctime: inode.times.changed,
        crtime: inode.times.changed,
        kind: file_type(&inode.kind),
        perm: inode.access.mode,
        // A directory also links to itself, as `.`.
        nlink: if inode.is_directory() {
            inode.links + 1
        } else {
            inode.links
        },
        uid: inode.access.uid,
        gid: inode.access.gid,
        rdev: 0,
        blksize: u32::try_from(PAGE_SIZE).unwrap_or(u32::MAX),
        flags: 0,
    }
}

fn file_type(kind: &Kind) -> FileType {
    match kind {
        Kind::File => FileType::RegularFile,
        Kind::Directory => FileType::Directory,
        Kind::Symlink(_) => FileType::Symlink,
        Kind::Socket => FileType::Socket,
        Kind::Fifo => FileType::NamedPipe,
    }
}
