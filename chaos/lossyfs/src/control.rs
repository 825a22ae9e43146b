//! The interface through which a test injects faults into a mounted file system.

use std::{sync::Arc, time::Duration};

use crate::{
    fault::{AfterEio, CutTiming, FsyncDelay, PowerCut, Trigger},
    shared::{Shared, deadline_after},
    stats::Stats,
    survival::{Reboot, Survival},
};

/// A handle for injecting faults, usable from any thread.
///
/// Faults are scheduled by counting fsyncs or operations, where 1 means the next one. An *fsync* is
/// an fsync or fdatasync of a file, or an fsync of a directory. An *operation* is an fsync or any
/// modification. The kernel can split one write into several operations.
#[derive(Clone, Debug)]
pub struct Control {
    shared: Arc<Shared>,
}

/// Waiting for a power cut or another condition timed out.
#[derive(Debug, thiserror::Error)]
#[error("{description} did not happen within {timeout:?}: {stats:?}")]
pub struct TimeoutError {
    description: String,
    timeout: Duration,
    stats: Box<Stats>,
}

impl Control {
    pub(crate) fn new(shared: Arc<Shared>) -> Self {
        Self { shared }
    }

    /// Cuts the power. Until the reboot, all requests fail with EIO, including fsyncs in progress.
    pub fn cut_power(&self) -> PowerCut {
        let cut = self.shared.lock().disk.power_off(Trigger::Command);
        self.shared.notify();
        cut
    }

    /// Cuts the power at the `n`-th fsync from now, which fails.
    pub fn cut_at_fsync(&self, n: u64, when: CutTiming) {
        let mut state = self.shared.lock();
        let number = state.disk.stats().fsyncs.saturating_add(n.max(1));
        state.disk.faults.cut_at_fsync = Some((number, when));
    }

    /// Cuts the power just before the `n`-th operation from now.
    pub fn cut_at_op(&self, n: u64) {
        let mut state = self.shared.lock();
        let number = state.disk.stats().ops.saturating_add(n.max(1));
        state.disk.faults.cut_at_op = Some(number);
    }

    /// Returns the details of the power cut if the power is off.
    pub fn power_cut(&self) -> Option<PowerCut> {
        self.shared.lock().disk.cut()
    }

    /// Waits for a power cut.
    pub fn wait_for_power_cut(&self, timeout: Duration) -> Result<PowerCut, TimeoutError> {
        self.shared
            .wait_until(timeout, |disk| disk.cut())
            .map_err(|stats| timeout_error("a power cut", timeout, stats))
    }

    /// Waits until a condition such as `|stats| stats.eios > 0` holds.
    ///
    /// The condition is reevaluated after every fsync, failed request or power cut. It runs with
    /// the disk locked, so accessing the mount from it would deadlock.
    pub fn wait(
        &self,
        description: &str,
        timeout: Duration,
        condition: impl Fn(&Stats) -> bool,
    ) -> Result<Stats, TimeoutError> {
        self.shared
            .wait_until(timeout, |disk| Some(disk.stats()).filter(&condition))
            .map_err(|stats| timeout_error(description, timeout, stats))
    }

    /// Restores the power, cutting it first if it's still on. Files that were open keep returning
    /// errors, so stop the program under test first.
    ///
    /// Scheduled faults are canceled, but delays, space limits and lying stay in effect.
    pub fn reboot(&self, survival: Survival, seed: u64) -> Reboot {
        let report = self.shared.lock().disk.reboot(survival, seed);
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
        state.disk.faults.eio_at_fsync = if count > 0 { Some(first..=last) } else { None };
    }

    /// Sets what processes read after a failed fsync.
    pub fn after_eio(&self, after: AfterEio) {
        self.shared.lock().disk.faults.after_eio = after;
    }

    /// Limits the free space to `bytes`, rounded down to whole pages. Once that is used up, writes
    /// fail with ENOSPC until a file is deleted or [`Control::clear_space_limit`] is called.
    pub fn enospc_after(&self, bytes: u64) {
        self.shared.lock().disk.limit_space(Some(bytes));
    }

    /// Removes the limit that [`Control::enospc_after`] set.
    pub fn clear_space_limit(&self) {
        self.shared.lock().disk.limit_space(None);
    }

    /// Delays all new fsyncs.
    pub fn set_fsync_delay(&self, delay: FsyncDelay) {
        self.shared.lock().disk.faults.fsync_delay = delay;
    }

    /// Blocks all new requests for `duration`. Even `kill -9` can't interrupt a blocked process.
    ///
    /// Each call replaces the previous one, so a zero duration ends a hang.
    pub fn hang(&self, duration: Duration) {
        self.shared.lock().hangs_until = deadline_after(duration);
        self.shared.notify();
    }

    /// Sets whether fsyncs succeed without persisting anything. The changes stay pending, so a
    /// later honest fsync still persists them.
    pub fn set_fsync_ignored(&self, ignored: bool) {
        self.shared.lock().disk.faults.ignores_fsync = ignored;
    }

    /// Clears all faults except a power cut or a hang.
    pub fn heal(&self) {
        self.shared.lock().disk.faults.heal();
    }

    pub fn stats(&self) -> Stats {
        self.shared.lock().disk.stats()
    }
}

fn timeout_error(description: &str, timeout: Duration, stats: Box<Stats>) -> TimeoutError {
    TimeoutError {
        description: description.to_owned(),
        timeout,
        stats,
    }
}
