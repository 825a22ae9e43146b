//! Fsyncs, and their faults.

use std::time::Duration;

use fuser::Errno;

use super::{Disk, now};
use crate::{
    fault::{AfterEio, SyncOutcome, Trigger, When},
    inode::Ino,
    op::Op,
    pending::{Sequence, SyncScope},
};

/// An fsync in progress. It stores the changes from before its start.
#[derive(Debug)]
pub(crate) struct PendingSync {
    ino: Ino,
    scope: SyncScope,
    before: Sequence,
    number: u64,
    boot: u64,
    cut_after: bool,
    lie: bool,
}

impl Disk {
    /// Starts an fsync. Returns how long it takes, or a planned error.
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

    /// Returns whether there was power since the fsync started.
    pub(crate) fn has_had_power_since(&self, sync: &PendingSync) -> bool {
        self.cut.is_none() && sync.boot == self.boot
    }

    /// Finishes an fsync. Stores nothing if the power was cut in the meantime.
    pub(crate) fn finish_sync(&mut self, sync: &PendingSync) -> Result<(), Errno> {
        self.check_power()?;
        if sync.boot != self.boot {
            self.stats.dark += 1;
            return Err(Errno::EIO);
        }
        if sync.lie {
            self.stats.lies += 1;
        } else {
            let owed =
                self.pending
                    .take_synced(sync.ino, sync.scope, sync.before, self.options.order);
            self.persist(owed);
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

    /// Stores the oldest changes if too many are pending.
    pub(super) fn write_back(&mut self) {
        // A quarter of the limit, so that this does not happen at each write.
        let target = self.options.pending_bytes_max / 4 * 3;
        let oldest = self.pending.take_oldest(target, self.options.order);
        self.stats.written_back_bytes += oldest.iter().map(Op::bytes).sum::<u64>();
        self.persist(oldest);
    }

    /// Loses the data of a failed fsync. As on Linux, the next fsync succeeds without it.
    fn fail_sync(&mut self, ino: Ino, scope: SyncScope) {
        self.stats.eios += 1;
        let dropped = self.pending.take_failed(ino, scope);
        self.stats.eio_dropped_bytes += dropped.iter().map(Op::bytes).sum::<u64>();
        if self.faults.after_eio == AfterEio::Evicted && scope != SyncScope::Directory {
            let old = self.durable.get(ino).map(|inode| inode.content.clone());
            self.live
                .set_content(ino, old.unwrap_or_default(), &self.initial_inodes);
            // A new modification time makes the kernel drop its own pages.
            self.update_times(ino, |inode| inode.times.modified = now());
        }
        self.release_linked_inodes(&dropped);
    }

    fn persist(&mut self, ops: Vec<Op>) {
        for op in &ops {
            self.durable.apply(op, &self.initial_inodes);
        }
        self.release_linked_inodes(&ops);
    }

    /// Frees inodes whose last pending name was stored or lost.
    fn release_linked_inodes(&mut self, ops: &[Op]) {
        for ino in ops.iter().flat_map(Op::linked_inodes) {
            self.release_inode(ino);
        }
    }
}
