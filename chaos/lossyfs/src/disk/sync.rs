//! Makes pending changes durable, through fsync or writeback.
//!
//! An fsync has two steps, so that a slow one can wait without holding the disk's lock.

use std::time::Duration;

use fuser::Errno;

use super::{Disk, now};
use crate::{
    fault::{AfterEio, CutTiming, SyncOutcome, Trigger},
    inode::Ino,
    op::Op,
    pending::{Sequence, SyncScope},
};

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
            SyncOutcome::Cut(CutTiming::Before) => {
                self.power_off(Trigger::Fsync {
                    number,
                    when: CutTiming::Before,
                });
                return Err(Errno::EIO);
            }
            SyncOutcome::Cut(CutTiming::After) | SyncOutcome::Sync => {}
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
            cut_after: outcome == SyncOutcome::Cut(CutTiming::After),
            lie: self.faults.ignores_fsync,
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
                when: CutTiming::After,
            });
            return Err(Errno::EIO);
        }
        Ok(())
    }

    /// Persists the oldest changes without an fsync, like a kernel with too many dirty pages.
    pub(super) fn write_back(&mut self) {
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
    pub(super) fn release_linked_inodes(&mut self, ops: &[Op]) {
        for ino in ops.iter().flat_map(Op::linked_inodes) {
            self.release_inode(ino);
        }
    }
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
