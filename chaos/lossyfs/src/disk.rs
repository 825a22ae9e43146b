//! The file system's logic, independent of the FUSE protocol.
//!
//! A [`Disk`] applies each change to the [live image](crate), and queues it as
//! *pending*. An fsync moves pending changes to the durable image. A reboot rebuilds both images
//! from the durable one, plus whichever pending changes survive.
//!
//! **Invariant:** every response comes from the live image, never from the kernel's page cache
//! alone, so all requests fail while the power is off.

mod directories;
mod files;
mod sync;

use std::{
    collections::BTreeMap,
    time::{Instant, SystemTime},
};

use fuser::Errno;

use self::directories::DirEntry;
pub(crate) use self::{directories::RemoveKind, files::Allocation, sync::PendingSync};
use crate::{
    content::PAGE_SIZE,
    convert::to_u64,
    fault::{Faults, PowerCut, Trigger},
    image::{Image, InitialInodes},
    inode::{Access, InitialInode, Ino, Inode, Kind},
    op::Op,
    options::Options,
    pending::Pending,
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
    cut: Option<PowerCut>,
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

    pub(crate) fn cut(&self) -> Option<PowerCut> {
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
    pub(crate) fn power_off(&mut self, trigger: Trigger) -> PowerCut {
        if let Some(cut) = self.cut {
            return cut;
        }

        let cut = PowerCut {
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

/// An open file or directory.
#[derive(Debug)]
struct Handle {
    ino: Ino,
    /// A directory's entries at the time it was opened. Empty for a file.
    listing: Vec<DirEntry>,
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
