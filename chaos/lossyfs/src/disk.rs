//! The file system's logic, independent of the FUSE protocol.
//!
//! A [`Disk`] applies each change to the *live* image, which processes see, and queues it as
//! *pending*. An fsync moves pending changes to the *durable* image. A reboot rebuilds both images
//! from the durable one, plus whichever pending changes survive.
//!
//! **Invariant:** every response comes from the live image, never from the kernel's page cache
//! alone, so all requests fail while the power is off.

use std::{
    collections::BTreeMap,
    ffi::{OsStr, OsString},
    time::{Duration, Instant, SystemTime},
};

use fuser::Errno;

use crate::{
    content::{FILE_BYTES_MAX, PAGE_SIZE},
    convert::{to_u64, to_usize},
    fault::{AfterEio, Cut, Faults, SyncOutcome, Trigger, When},
    image::{Image, InitialInodes},
    inode::{Access, InitialInode, Ino, Inode, Kind, Times},
    op::{DirEntryKey, Op},
    options::Options,
    pending::{Pending, Sequence, SyncScope},
    stats::Stats,
    survival::{CrashState, Reboot, Survival},
};

pub(crate) const INODES_MAX: u64 = 1 << 20;

pub(crate) const NAME_BYTES_MAX: usize = 255;

#[derive(Debug)]
pub(crate) struct Disk {
    options: Options,
    live: Image,
    durable: Image,
    pending: Pending,
    initial_inodes: InitialInodes,
    pub(crate) faults: Faults,
    handles: BTreeMap<u64, Handle>,
    next_handle: u64,
    next_ino: u64,
    /// The number of reboots, which distinguishes inodes and fsyncs from before a power cut.
    boot: u64,
    /// Set while the power is off.
    cut: Option<Cut>,
    stats: Stats,
}

impl Disk {
    pub(crate) fn new(options: Options, access: Access) -> Self {
        let root = InitialInode {
            kind: Kind::Directory,
            access,
            at: now(),
        };
        let image = Image::new(&root);

        Self {
            options,
            durable: image.clone(),
            live: image,
            pending: Pending::default(),
            initial_inodes: BTreeMap::from([(Ino::ROOT, root)]),
            faults: Faults::new(options.seed),
            handles: BTreeMap::new(),
            next_handle: 1,
            next_ino: 2,
            boot: 0,
            cut: None,
            stats: Stats::default(),
        }
    }

    pub(crate) fn cut(&self) -> Option<Cut> {
        self.cut
    }

    pub(crate) fn boot(&self) -> u64 {
        self.boot
    }

    pub(crate) fn stats(&self) -> Stats {
        Stats {
            pending_ops: to_u64(self.pending.len()),
            pending_bytes: self.pending.bytes(),
            used_bytes: self.live.pages() * PAGE_SIZE,
            free_bytes: self.pages_free() * PAGE_SIZE,
            is_cut: self.cut.is_some(),
            ..self.stats
        }
    }

    /// Cuts the power, or returns the earlier cut if it's already off.
    pub(crate) fn power_off(&mut self, trigger: Trigger) -> Cut {
        if let Some(cut) = self.cut {
            return cut;
        }

        let cut = Cut {
            trigger,
            at: Instant::now(),
            ops: self.stats.ops,
            fsyncs: self.stats.fsyncs,
        };
        self.stats.cuts += 1;
        self.faults.disarm();
        *self.cut.insert(cut)
    }

    /// Restores the power, cutting it first if it's still on.
    pub(crate) fn reboot(&mut self, survival: Survival, seed: u64) -> Reboot {
        self.power_off(Trigger::Command);

        let crash = CrashState {
            durable: &self.durable,
            pending: self.pending.ops().collect(),
            initial_inodes: &self.initial_inodes,
            order: self.options.order,
        };
        let (mut image, report) = crash.survivors(survival, seed);

        // Only the live image tracks timestamps, so carry them over.
        for (ino, inode) in image.iter_mut() {
            if let Some(before) = self.live.get(ino) {
                inode.times = before.times;
            }
        }

        self.pending = Pending::default();
        self.initial_inodes
            .retain(|ino, _| image.get(*ino).is_some());
        self.durable = image.clone();
        self.live = image;
        self.handles.clear();
        self.boot += 1;
        self.cut = None;

        self.stats.reboots += 1;
        self.stats.dropped_bytes += report.dropped_bytes;
        self.stats.dropped_ops += report.dropped_ops + report.torn_ops;
        report
    }

    /// Frees all files after an unmount. Any that are still open return errors.
    pub(crate) fn discard(&mut self) {
        self.power_off(Trigger::Command);
        self.live = Image::default();
        self.durable = Image::default();
        self.pending = Pending::default();
        self.initial_inodes.clear();
        self.handles.clear();
    }

    /// Returns an inode as processes see it.
    pub(crate) fn inode(&mut self, ino: Ino) -> Result<&Inode, Errno> {
        self.check_power()?;
        self.live.get(ino).ok_or(Errno::ENOENT)
    }

    pub(crate) fn capacity(&mut self) -> Result<Capacity, Errno> {
        self.check_power()?;
        Ok(Capacity {
            total_pages: self.pages_total(),
            free_pages: self.pages_free(),
            free_inodes: INODES_MAX.saturating_sub(to_u64(self.live.inode_count())),
        })
    }

    /// Limits the remaining space, or removes the limit.
    pub(crate) fn limit_space(&mut self, bytes: Option<u64>) {
        self.faults.pages_max =
            bytes.map(|bytes| self.live.pages().saturating_add(bytes / PAGE_SIZE));
    }

    fn pages_total(&self) -> u64 {
        self.options.capacity_bytes / PAGE_SIZE
    }

    fn pages_free(&self) -> u64 {
        let limit = self.faults.pages_max.unwrap_or(u64::MAX);
        self.pages_total()
            .min(limit)
            .saturating_sub(self.live.pages())
    }

    /// Fails the current request, and counts the failure, if the power is off.
    fn check_power(&mut self) -> Result<(), Errno> {
        if self.cut.is_some() {
            self.stats.dark += 1;
            return Err(Errno::EIO);
        }
        Ok(())
    }

    /// Counts an operation, and fails it if a power cut was scheduled at this point.
    fn count_op(&mut self) -> Result<(), Errno> {
        self.check_power()?;
        self.stats.ops += 1;

        if self.faults.cut_at_op == Some(self.stats.ops) {
            self.power_off(Trigger::Op {
                number: self.stats.ops,
            });
            return Err(Errno::EIO);
        }
        Ok(())
    }

    /// Applies a change to the live image and queues it for the durable one.
    fn apply(&mut self, op: Op) -> Result<(), Errno> {
        self.count_op()?;
        self.live.apply(&op, &self.initial_inodes);
        self.pending.push(op);

        if self.pending.bytes() > self.options.pending_bytes_max {
            self.write_back();
        }
        Ok(())
    }

    /// Frees an inode in each image that no longer needs it.
    fn release_inode(&mut self, ino: Ino) {
        if let Some(inode) = self.live.get(ino) {
            let is_in_use = inode.links > 0
                || ino == Ino::ROOT
                || self.handles.values().any(|handle| handle.ino == ino);
            if is_in_use {
                return;
            }
            self.live.remove(ino);
        }

        // A power cut can bring a deleted file back until its deletion is durable.
        let has_durable_link = self.durable.get(ino).is_some_and(|inode| inode.links > 0);
        if has_durable_link || self.pending.has_link_changes(ino) {
            return;
        }

        self.durable.remove(ino);
        self.initial_inodes.remove(&ino);
        let dropped = self.pending.take_unreachable(ino);
        self.release_linked_inodes(&dropped);
    }

    /// Returns the inode of an open file.
    fn handle_inode(&mut self, handle: u64) -> Result<Ino, Errno> {
        self.check_power()?;
        if let Some(open) = self.handles.get(&handle) {
            return Ok(open.ino);
        }

        // The file was opened before the last reboot.
        self.stats.dark += 1;
        Err(Errno::EIO)
    }

    fn open_handle(&mut self, ino: Ino, listing: Vec<DirEntry>) -> u64 {
        let number = self.next_handle;
        self.next_handle += 1;
        self.handles.insert(number, Handle { ino, listing });
        number
    }
}

/// Fsyncs and writeback. An fsync has two steps, so that a slow one can wait without the lock.
impl Disk {
    /// Starts an fsync, and returns how long the caller must wait before [`Disk::finish_sync`].
    pub(crate) fn begin_sync(
        &mut self,
        handle: u64,
        scope: SyncScope,
    ) -> Result<(PendingSync, Duration), Errno> {
        let ino = self.handle_inode(handle)?;
        self.count_op()?;
        self.stats.fsyncs += 1;

        let number = self.stats.fsyncs;
        let outcome = self.faults.sync_outcome(number);
        match outcome {
            SyncOutcome::Fail => {
                self.fail_sync(ino, scope);
                return Err(Errno::EIO);
            }
            SyncOutcome::Cut(When::Before) => {
                self.power_off(Trigger::Fsync {
                    number,
                    when: When::Before,
                });
                return Err(Errno::EIO);
            }
            SyncOutcome::Cut(When::After) | SyncOutcome::Sync => {}
        }

        let delay = self.faults.delay();
        if !delay.is_zero() {
            self.stats.slowed += 1;
            self.stats.slowed_us = self
                .stats
                .slowed_us
                .saturating_add(u64::try_from(delay.as_micros()).unwrap_or(u64::MAX));
        }

        let sync = PendingSync {
            ino,
            scope,
            before: self.pending.next(),
            number,
            boot: self.boot,
            cut_after: outcome == SyncOutcome::Cut(When::After),
            lie: self.faults.lying,
        };
        Ok((sync, delay))
    }

    pub(crate) fn has_had_power_since(&self, sync: &PendingSync) -> bool {
        self.cut.is_none() && sync.boot == self.boot
    }

    /// Completes an fsync, unless a power cut has interrupted it.
    pub(crate) fn finish_sync(&mut self, sync: &PendingSync) -> Result<(), Errno> {
        self.check_power()?;
        if sync.boot != self.boot {
            self.stats.dark += 1;
            return Err(Errno::EIO);
        }

        if sync.lie {
            self.stats.lies += 1;
        } else {
            let synced =
                self.pending
                    .take_synced(sync.ino, sync.scope, sync.before, self.options.order);
            self.persist(synced);
            self.stats.synced += 1;
        }

        if sync.cut_after {
            self.power_off(Trigger::Fsync {
                number: sync.number,
                when: When::After,
            });
            return Err(Errno::EIO);
        }
        Ok(())
    }

    /// Persists the oldest changes without an fsync, like a kernel with too many dirty pages.
    fn write_back(&mut self) {
        // Go a quarter below the limit, so that the next write doesn't trigger writeback again.
        let target = self.options.pending_bytes_max / 4 * 3;
        let oldest = self.pending.take_oldest(target, self.options.order);
        self.stats.written_back_bytes += oldest.iter().map(Op::bytes).sum::<u64>();
        self.persist(oldest);
    }

    /// Discards the data of a failed fsync. Linux marks such pages as clean, so the next fsync
    /// succeeds without writing them.
    fn fail_sync(&mut self, ino: Ino, scope: SyncScope) {
        self.stats.eios += 1;
        let dropped = self.pending.take_failed(ino, scope);
        self.stats.eio_dropped_bytes += dropped.iter().map(Op::bytes).sum::<u64>();

        if self.faults.after_eio == AfterEio::Evicted && scope != SyncScope::Directory {
            let durable_content = self.durable.get(ino).map(|inode| inode.content.clone());
            self.live.set_content(
                ino,
                durable_content.unwrap_or_default(),
                &self.initial_inodes,
            );
            // A new modification time makes the kernel drop its own pages.
            self.update_times(ino, |times| times.modified = now());
        }

        self.release_linked_inodes(&dropped);
    }

    fn persist(&mut self, ops: Vec<Op>) {
        for op in &ops {
            self.durable.apply(op, &self.initial_inodes);
        }
        self.release_linked_inodes(&ops);
    }

    /// Frees the inodes that only `ops`, which are no longer pending, were keeping alive.
    fn release_linked_inodes(&mut self, ops: &[Op]) {
        for ino in ops.iter().flat_map(Op::linked_inodes) {
            self.release_inode(ino);
        }
    }
}

/// File contents and attributes.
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

    fn mark_modified(&mut self, ino: Ino) {
        self.update_times(ino, |times| {
            times.modified = now();
            times.changed = times.modified;
        });
    }

    fn mark_changed(&mut self, ino: Ino) {
        self.update_times(ino, |times| times.changed = now());
    }

    /// Timestamps bypass the pending changes, because power cuts don't affect them.
    fn update_times(&mut self, ino: Ino, update: impl FnOnce(&mut Times)) {
        if let Some(inode) = self.live.get_mut(ino) {
            update(&mut inode.times);
        }
    }
}

/// Directory entries.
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

/// An open file or directory.
#[derive(Debug)]
struct Handle {
    ino: Ino,
    /// A directory's entries at the time it was opened. Empty for a file.
    listing: Vec<DirEntry>,
}

/// An entry of an open directory.
#[derive(Clone, Debug)]
pub(crate) struct DirEntry {
    pub(crate) name: OsString,
    pub(crate) ino: Ino,
    pub(crate) kind: Kind,
}

/// An fsync in progress.
#[derive(Debug)]
pub(crate) struct PendingSync {
    ino: Ino,
    scope: SyncScope,
    /// Only changes below this sequence number are persisted. Later ones came after the fsync
    /// began.
    before: Sequence,
    /// Counts the fsyncs since the file system was mounted.
    number: u64,
    boot: u64,
    cut_after: bool,
    lie: bool,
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

/// Distinguishes `unlink` from `rmdir`.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(crate) enum RemoveKind {
    File,
    Directory,
}

/// The totals that `statfs` reports.
pub(crate) struct Capacity {
    pub(crate) total_pages: u64,
    pub(crate) free_pages: u64,
    pub(crate) free_inodes: u64,
}

#[expect(
    clippy::disallowed_methods,
    reason = "file timestamps don't influence what survives"
)]
pub(crate) fn now() -> SystemTime {
    SystemTime::now()
}
