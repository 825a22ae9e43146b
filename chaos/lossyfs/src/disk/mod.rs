//! The disk: the image that processes see, the durable image, and the changes between the two.
//!
//! **Invariant:** all answers come from the live image, not from the kernel's page cache. Without
//! power, all requests fail.

mod data;
mod directories;
mod sync;

use std::{
    collections::BTreeMap,
    ffi::OsString,
    time::{Instant, SystemTime},
};

use fuser::Errno;

pub(crate) use self::{data::Allocation, directories::RemoveKind, sync::PendingSync};
use crate::{
    content::PAGE_SIZE,
    convert::to_u64,
    fault::{Cut, Faults, Trigger},
    image::{Image, InitialInodes},
    inode::{Access, InitialInode, Ino, Inode, Kind},
    op::Op,
    options::Options,
    pending::Pending,
    stats::Stats,
    survival::{CrashState, Reboot, Survival},
};

/// The maximum number of inodes, for `statfs`.
pub(crate) const INODES_MAX: u64 = 1 << 20;

/// The maximum length of a name, in bytes.
pub(crate) const NAME_BYTES_MAX: usize = 255;

/// An open file or directory.
#[derive(Debug)]
struct Handle {
    ino: Ino,
    /// The names in a directory when it was opened.
    listing: Vec<DirEntry>,
}

/// An entry of an open directory.
#[derive(Clone, Debug)]
pub(crate) struct DirEntry {
    pub(crate) name: OsString,
    pub(crate) ino: Ino,
    pub(crate) kind: Kind,
}

/// A disk with its power supply.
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
    /// How often the power was restored. It lets the kernel distinguish old inodes from new ones.
    boot: u64,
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

    /// Returns the current power cut.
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

    /// Cuts the power, unless it is cut already.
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

    /// Restores the power, after a power cut if necessary.
    pub(crate) fn reboot(&mut self, survival: Survival, seed: u64) -> Reboot {
        self.power_off(Trigger::Command);
        let loss = CrashState {
            durable: &self.durable,
            pending: self.pending.ops().collect(),
            initial_inodes: &self.initial_inodes,
            order: self.options.order,
        };
        let (mut image, report) = loss.survivors(survival, seed);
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

    /// Removes all files after the mount has ended. Open files return errors.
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

    /// Returns the number of all pages, free pages and free inodes.
    pub(crate) fn capacity(&mut self) -> Result<(u64, u64, u64), Errno> {
        self.check_power()?;
        let inodes = INODES_MAX.saturating_sub(to_u64(self.live.inode_count()));
        Ok((self.pages_total(), self.pages_free(), inodes))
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

    /// Returns an error if there is no power.
    fn check_power(&mut self) -> Result<(), Errno> {
        if self.cut.is_some() {
            self.stats.dark += 1;
            return Err(Errno::EIO);
        }
        Ok(())
    }

    /// Counts an operation, or cuts the power instead if that was planned.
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

    /// Applies a change to the live image. A power cut may lose it.
    fn apply(&mut self, op: Op) -> Result<(), Errno> {
        self.count_op()?;
        self.live.apply(&op, &self.initial_inodes);
        self.pending.push(op);
        if self.pending.bytes() > self.options.pending_bytes_max {
            self.write_back();
        }
        Ok(())
    }

    /// Frees an inode without names, users and pending changes.
    fn release_inode(&mut self, ino: Ino) {
        if self.live.get(ino).is_some_and(|inode| inode.links == 0)
            && ino != Ino::ROOT
            && !self.handles.values().any(|handle| handle.ino == ino)
        {
            self.live.remove(ino);
        }
        if self.live.get(ino).is_none()
            && self.durable.get(ino).is_none_or(|inode| inode.links == 0)
            && !self.pending.has_link_changes(ino)
        {
            self.durable.remove(ino);
            self.initial_inodes.remove(&ino);
            let dropped = self.pending.take_unreachable(ino);
            for ino in dropped.iter().flat_map(Op::linked_inodes) {
                self.release_inode(ino);
            }
        }
    }

    /// Returns the inode of an open file. Files from before a power cut return errors.
    fn handle_inode(&mut self, handle: u64) -> Result<Ino, Errno> {
        self.check_power()?;
        if let Some(open) = self.handles.get(&handle) {
            return Ok(open.ino);
        }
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

/// Returns the time for `stat`.
#[expect(
    clippy::disallowed_methods,
    reason = "the times of files are for people only"
)]
pub(crate) fn now() -> SystemTime {
    SystemTime::now()
}
