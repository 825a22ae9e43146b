//! Controls a mounted file system.

use std::{sync::Arc, time::Duration};

use crate::{
    fault::{AfterEio, Cut, Slow, Trigger, When},
    shared::Shared,
    stats::Stats,
    survival::{Reboot, Survival},
};

/// Controls a mount, from any thread. Fsyncs and operations are counted from the call, beginning
/// with 1.
///
/// An *fsync* is an fsync or fdatasync of a file, or an fsync of a directory. An *operation* is an
/// fsync or a change: a write, a truncation, an allocation, or a change of a name, mode or owner.
/// The kernel may split a write into several.
#[derive(Clone, Debug)]
pub struct Control {
    shared: Arc<Shared>,
}

/// An event did not happen in time.
#[derive(Debug, thiserror::Error)]
#[error("{what} did not happen within {limit:?}: {stats:?}")]
pub struct TimeoutError {
    what: String,
    limit: Duration,
    stats: Box<Stats>,
}

impl Control {
    pub(crate) fn new(shared: Arc<Shared>) -> Self {
        Self { shared }
    }

    /// Cuts the power. Afterwards, all requests fail with EIO, also fsyncs that had started.
    pub fn cut(&self) -> Cut {
        let cut = self.shared.lock().disk.power_off(Trigger::Command);
        self.shared.notify();
        cut
    }

    /// Cuts the power at the `n`-th fsync from now, which fails.
    pub fn cut_at_fsync(&self, n: u64, when: When) {
        let mut state = self.shared.lock();
        let number = state.disk.stats().fsyncs.saturating_add(n.max(1));
        state.disk.faults.cut_at_fsync = Some((number, when));
    }

    /// Cuts the power instead of the `n`-th operation from now.
    pub fn cut_at_op(&self, n: u64) {
        let mut state = self.shared.lock();
        let number = state.disk.stats().ops.saturating_add(n.max(1));
        state.disk.faults.cut_at_op = Some(number);
    }

    /// Returns the current power cut.
    pub fn is_cut(&self) -> Option<Cut> {
        self.shared.lock().disk.cut()
    }

    /// Waits for a power cut.
    pub fn wait_cut(&self, limit: Duration) -> Result<Cut, TimeoutError> {
        self.shared
            .wait_until(limit, |disk| disk.cut())
            .map_err(|stats| timeout_error("a power cut", limit, stats))
    }

    /// Waits until a condition holds, for example `|stats| stats.eios > 0`. The disk is locked
    /// during the check, so `happened` must not access the mount.
    pub fn wait(
        &self,
        what: &str,
        limit: Duration,
        happened: impl Fn(&Stats) -> bool,
    ) -> Result<Stats, TimeoutError> {
        self.shared
            .wait_until(limit, |disk| Some(disk.stats()).filter(&happened))
            .map_err(|stats| timeout_error(what, limit, stats))
    }

    /// Restores the power, after a power cut if necessary. The processes that used the mount must
    /// have ended: their open files return errors from now on.
    ///
    /// Planned power cuts and EIO errors are removed, but the disk remains slow, lying or small.
    pub fn reboot(&self, survival: Survival, seed: u64) -> Reboot {
        let mut state = self.shared.lock();
        let report = state.disk.reboot(survival, seed);
        drop(state);
        self.shared.notify();
        report
    }

    /// Makes the `n`-th fsync from now fail with EIO and lose its data. The next one succeeds.
    pub fn eio_at_fsync(&self, n: u64) {
        self.eio_at_fsyncs(n, 1);
    }

    /// Makes `count` fsyncs fail, beginning with the `n`-th from now. `u64::MAX` means all.
    pub fn eio_at_fsyncs(&self, n: u64, count: u64) {
        let mut state = self.shared.lock();
        let first = state.disk.stats().fsyncs.saturating_add(n.max(1));
        let last = first.saturating_add(count.saturating_sub(1));
        state.disk.faults.eio_at_fsync = Some((first, last)).filter(|_| count > 0);
    }

    /// Sets what processes read after a failed fsync.
    pub fn after_eio(&self, after: AfterEio) {
        self.shared.lock().disk.faults.after_eio = after;
    }

    /// Limits the remaining space, in pages of 4096 bytes. Then writes fail with ENOSPC until a
    /// file is deleted or [`Control::space`] is called.
    pub fn enospc_after(&self, bytes: u64) {
        self.shared.lock().disk.limit_space(Some(bytes));
    }

    /// Removes the limit of the space.
    pub fn space(&self) {
        self.shared.lock().disk.limit_space(None);
    }

    /// Delays all new fsyncs.
    pub fn slow(&self, slow: Slow) {
        self.shared.lock().disk.faults.slow = slow;
    }

    /// Answers no request for this time. Even `kill -9` waits for that. A shorter time ends an earlier one.
    pub fn hang(&self, time: Duration) {
        self.shared.lock().hangs_until = crate::shared::deadline_after(time);
        self.shared.notify();
    }

    /// Sets whether fsyncs succeed but store nothing. The first fsync after that stores everything.
    pub fn lie(&self, lying: bool) {
        self.shared.lock().disk.faults.lying = lying;
    }

    /// Ends all faults except a power cut.
    pub fn heal(&self) {
        self.shared.lock().disk.faults.heal();
    }

    /// Returns the current counts.
    pub fn stats(&self) -> Stats {
        self.shared.lock().disk.stats()
    }
}

fn timeout_error(what: &str, limit: Duration, stats: Box<Stats>) -> TimeoutError {
    TimeoutError {
        what: what.to_owned(),
        limit,
        stats,
    }
}
