//! Shares the disk between the FUSE thread, the thread that completes slow fsyncs, and the test.
//!
//! One mutex protects everything, so a power cut always falls between two operations. All waiting
//! threads use the same condition variable, and recheck their own condition when they wake up.

use std::{
    collections::BTreeMap,
    fmt,
    sync::{Arc, Condvar, Mutex, MutexGuard, PoisonError},
    time::{Duration, Instant},
};

use fuser::ReplyEmpty;

use crate::{
    disk::{Disk, PendingSync},
    stats::Stats,
};

pub(crate) struct Shared {
    state: Mutex<State>,
    changed: Condvar,
}

pub(crate) struct State {
    pub(crate) disk: Disk,
    /// New requests block until this time.
    pub(crate) hangs_until: Instant,
    /// The slow fsyncs in progress, by due time. An ID breaks ties in order of arrival.
    delayed: BTreeMap<(Instant, u64), DelayedSync>,
    last_delayed_id: u64,
    is_shut_down: bool,
}

struct DelayedSync {
    sync: PendingSync,
    reply: ReplyEmpty,
}

impl fmt::Debug for Shared {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Shared").finish_non_exhaustive()
    }
}

impl State {
    /// Removes the first fsync whose delay has elapsed or that a power cut has interrupted.
    fn take_due(&mut self, now: Instant) -> Option<DelayedSync> {
        let (&key, _) = self.delayed.iter().find(|((due, _), delayed)| {
            *due <= now || !self.disk.has_had_power_since(&delayed.sync)
        })?;
        self.delayed.remove(&key)
    }
}

impl Shared {
    pub(crate) fn new(disk: Disk) -> Arc<Self> {
        Arc::new(Self {
            state: Mutex::new(State {
                disk,
                delayed: BTreeMap::new(),
                last_delayed_id: 0,
                is_shut_down: false,
                hangs_until: Instant::now(),
            }),
            changed: Condvar::new(),
        })
    }

    /// Locks the state. Poisoning is ignored, because processes that use the mount would hang if a
    /// panicking test stopped it from responding.
    pub(crate) fn lock(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Locks the state once any injected hang is over. The lock is released while waiting, so the
    /// test can still control the disk.
    pub(crate) fn lock_after_hang(&self) -> MutexGuard<'_, State> {
        let mut state = self.lock();
        loop {
            let remaining = state.hangs_until.saturating_duration_since(Instant::now());
            if remaining.is_zero() || state.is_shut_down {
                return state;
            }
            state = self.wait(state, remaining);
        }
    }

    /// Wakes all waiting threads.
    pub(crate) fn notify(&self) {
        self.changed.notify_all();
    }

    /// Hands an fsync to [`Shared::complete_delayed_syncs`], so that the single FUSE thread can
    /// serve other requests in the meantime.
    pub(crate) fn delay(
        &self,
        state: &mut State,
        due: Instant,
        sync: PendingSync,
        reply: ReplyEmpty,
    ) {
        state.last_delayed_id += 1;
        state
            .delayed
            .insert((due, state.last_delayed_id), DelayedSync { sync, reply });
        self.notify();
    }

    /// Completes each slow fsync when it's due, or fails it as soon as the power is cut. Runs on
    /// its own thread until the file system is shut down.
    pub(crate) fn complete_delayed_syncs(&self) {
        let mut state = self.lock();
        loop {
            let now = Instant::now();
            if let Some(DelayedSync { sync, reply }) = state.take_due(now) {
                match state.disk.finish_sync(&sync) {
                    Ok(()) => reply.ok(),
                    Err(error) => reply.error(error),
                }
                self.notify();
                continue;
            }

            match state.delayed.first_key_value().map(|((due, _), _)| *due) {
                Some(due) => state = self.wait(state, due.saturating_duration_since(now)),
                None if state.is_shut_down => return,
                None => {
                    state = self
                        .changed
                        .wait(state)
                        .unwrap_or_else(PoisonError::into_inner);
                }
            }
        }
    }

    /// Waits until `condition` returns a value. On a timeout, returns the latest statistics.
    pub(crate) fn wait_until<T>(
        &self,
        timeout: Duration,
        mut condition: impl FnMut(&Disk) -> Option<T>,
    ) -> Result<T, Box<Stats>> {
        let deadline = deadline_after(timeout);
        let mut state = self.lock();

        loop {
            if let Some(value) = condition(&state.disk) {
                return Ok(value);
            }

            let remaining = deadline.saturating_duration_since(Instant::now());
            if remaining.is_zero() {
                return Err(Box::new(state.disk.stats()));
            }
            state = self.wait(state, remaining);
        }
    }

    /// Frees the disk's memory and makes all current and future requests fail.
    pub(crate) fn shut_down(&self) {
        let mut state = self.lock();
        state.disk.discard();
        state.is_shut_down = true;
        self.notify();
    }

    fn wait<'a>(&self, state: MutexGuard<'a, State>, timeout: Duration) -> MutexGuard<'a, State> {
        self.changed
            .wait_timeout(state, timeout)
            .unwrap_or_else(PoisonError::into_inner)
            .0
    }
}

/// Returns the instant `delay` from now, or one in the distant future if that would overflow.
pub(crate) fn deadline_after(delay: Duration) -> Instant {
    const CENTURY: Duration = Duration::from_hours(876000);
    let now = Instant::now();
    now.checked_add(delay).unwrap_or_else(|| now + CENTURY)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_overflowing_delay_yields_a_distant_deadline() {
        let year = Duration::from_hours(8760);
        for delay in [Duration::from_secs(u64::MAX), Duration::MAX] {
            assert!(deadline_after(delay) > Instant::now() + year);
        }
        assert!(deadline_after(Duration::ZERO) <= Instant::now());
    }
}
