//! Fsyncs, and their faults.

use std::time::Duration;

use fuser::Errno;

use super::{Disk, now};
use crate::{
    fault::{AfterEio, Fate, Trigger, When},
    inode::Ino,
    op::Op,
    pending::{Scope, Sequence},
};

/// An fsync in progress. It stores the changes from before its start.
#[derive(Debug)]
pub(crate) struct Ticket {
    ino: Ino,
    scope: Scope,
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
        scope: Scope,
    ) -> Result<(Ticket, Duration), Errno> {
        let ino = self.opened(handle)?;
        self.step()?;
        self.stats.fsyncs += 1;
        let number = self.stats.fsyncs;
        let fate = self.faults.fate(number);
        match fate {
            Fate::Fail => {
                self.fail(ino, scope);
                return Err(Errno::EIO);
            }
            Fate::Cut(When::Before) => {
                self.power_off(Trigger::Fsync {
                    number,
                    when: When::Before,
                });
                return Err(Errno::EIO);
            }
            Fate::Cut(When::After) | Fate::Sync => {}
        }
        let delay = self.faults.delay();
        if !delay.is_zero() {
            self.stats.slowed += 1;
            self.stats.slowed_us = self
                .stats
                .slowed_us
                .saturating_add(u64::try_from(delay.as_micros()).unwrap_or(u64::MAX));
        }
        let ticket = Ticket {
            ino,
            scope,
            before: self.pending.next(),
            number,
            boot: self.boot,
            cut_after: fate == Fate::Cut(When::After),
            lie: self.faults.lying,
        };
        Ok((ticket, delay))
    }

    /// Returns whether there was power since the fsync started.
    pub(crate) fn is_lit_since(&self, ticket: &Ticket) -> bool {
        self.cut.is_none() && ticket.boot == self.boot
    }

    /// Finishes an fsync. Stores nothing if the power was cut in the meantime.
    pub(crate) fn finish_sync(&mut self, ticket: &Ticket) -> Result<(), Errno> {
        self.check_power()?;
        if ticket.boot != self.boot {
            self.stats.dark += 1;
            return Err(Errno::EIO);
        }
        if ticket.lie {
            self.stats.lies += 1;
        } else {
            let owed =
                self.pending
                    .owed(ticket.ino, ticket.scope, ticket.before, self.options.order);
            self.save(owed);
            self.stats.synced += 1;
        }
        if ticket.cut_after {
            self.power_off(Trigger::Fsync {
                number: ticket.number,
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
        let oldest = self.pending.oldest_above(target, self.options.order);
        self.stats.written_back_bytes += oldest.iter().map(Op::bytes).sum::<u64>();
        self.save(oldest);
    }

    /// Loses the data of a failed fsync. As on Linux, the next fsync succeeds without it.
    fn fail(&mut self, ino: Ino, scope: Scope) {
        self.stats.eios += 1;
        let dropped = self.pending.doomed(ino, scope);
        self.stats.eio_dropped_bytes += dropped.iter().map(Op::bytes).sum::<u64>();
        if self.faults.after_eio == AfterEio::Evicted && scope != Scope::Directory {
            let old = self.durable.get(ino).map(|inode| inode.content.clone());
            self.live
                .set_content(ino, old.unwrap_or_default(), &self.births);
            // A new modification time makes the kernel drop its own pages.
            self.update_times(ino, |inode| inode.times.modified = now());
        }
        self.reconsider(&dropped);
    }

    fn save(&mut self, ops: Vec<Op>) {
        for op in &ops {
            self.durable.apply(op, &self.births);
        }
        self.reconsider(&ops);
    }

    /// Frees inodes whose last pending name was stored or lost.
    fn reconsider(&mut self, ops: &[Op]) {
        for ino in ops.iter().flat_map(Op::named) {
            self.release_inode(ino);
        }
    }
}
