//! Shares the disk between threads, and lets them wait for events.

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

/// The state that the server, the controls and the thread for slow fsyncs share.
pub(crate) struct Shared {
    state: Mutex<State>,
    changed: Condvar,
}

/// The state behind the lock.
pub(crate) struct State {
    pub(crate) disk: Disk,
    slow: BTreeMap<(Instant, u64), (PendingSync, ReplyEmpty)>,
    slow_next: u64,
    ended: bool,
    /// Until when no request is answered.
    pub(crate) hangs_until: Instant,
}

impl fmt::Debug for Shared {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Power").finish_non_exhaustive()
    }
}

impl State {
    /// A slow fsync that is complete, or was interrupted by a power cut.
    fn take_due(&mut self, now: Instant) -> Option<(PendingSync, ReplyEmpty)> {
        let disk = &self.disk;
        let is_due =
            |due: Instant, sync: &PendingSync| due <= now || !disk.has_had_power_since(sync);
        let key = self
            .slow
            .iter()
            .find(|((due, _), (sync, _))| is_due(*due, sync))
            .map(|(key, _)| *key)?;
        self.slow.remove(&key)
    }
}

impl Shared {
    pub(crate) fn new(disk: Disk) -> Arc<Self> {
        Arc::new(Self {
            state: Mutex::new(State {
                disk,
                slow: BTreeMap::new(),
                slow_next: 0,
                ended: false,
                hangs_until: Instant::now(),
            }),
            changed: Condvar::new(),
        })
    }

    /// Locks the disk, even if a thread panicked: otherwise, other processes would hang.
    pub(crate) fn lock(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Locks the disk once it does not hang.
    pub(crate) fn lock_after_hang(&self) -> MutexGuard<'_, State> {
        let mut state = self.lock();
        loop {
            let left = state.hangs_until.saturating_duration_since(Instant::now());
            if left.is_zero() || state.ended {
                return state;
            }
            state = self.wait(state, left);
        }
    }

    /// Wakes the threads that wait for an event.
    pub(crate) fn notify(&self) {
        self.changed.notify_all();
    }

    /// Delays the answer to an fsync.
    pub(crate) fn delay(
        &self,
        state: &mut State,
        due: Instant,
        sync: PendingSync,
        reply: ReplyEmpty,
    ) {
        state.slow_next += 1;
        state.slow.insert((due, state.slow_next), (sync, reply));
        self.notify();
    }

    /// Answers slow fsyncs, each at its time, or all of them when the power is cut.
    pub(crate) fn complete_delayed_syncs(&self) {
        let mut state = self.lock();
        loop {
            let now = Instant::now();
            if let Some((sync, reply)) = state.take_due(now) {
                match state.disk.finish_sync(&sync) {
                    Ok(()) => reply.ok(),
                    Err(error) => reply.error(error),
                }
                self.notify();
                continue;
            }
            match state.slow.first_key_value().map(|((due, _), _)| *due) {
                Some(due) => state = self.wait(state, due.saturating_duration_since(now)),
                None if state.ended => return,
                None => {
                    state = self
                        .changed
                        .wait(state)
                        .unwrap_or_else(PoisonError::into_inner);
                }
            }
        }
    }

    /// Waits until `happened` returns a value.
    pub(crate) fn wait_until<T>(
        &self,
        limit: Duration,
        mut happened: impl FnMut(&Disk) -> Option<T>,
    ) -> Result<T, Box<Stats>> {
        let end = deadline_after(limit);
        let mut state = self.lock();
        loop {
            if let Some(found) = happened(&state.disk) {
                return Ok(found);
            }
            let left = end.saturating_duration_since(Instant::now());
            if left.is_zero() {
                return Err(Box::new(state.disk.stats()));
            }
            state = self.wait(state, left);
        }
    }

    /// Ends the mount: all requests fail, and the memory is freed.
    pub(crate) fn shut_down(&self) {
        let mut state = self.lock();
        state.disk.discard();
        state.ended = true;
        self.notify();
    }

    fn wait<'a>(&self, state: MutexGuard<'a, State>, limit: Duration) -> MutexGuard<'a, State> {
        self.changed
            .wait_timeout(state, limit)
            .unwrap_or_else(PoisonError::into_inner)
            .0
    }
}

/// Returns a time from now on. If the clock cannot represent it, returns a time far away.
pub(crate) fn deadline_after(delay: Duration) -> Instant {
    const NEVER: Duration = Duration::from_secs(100 * 365 * 86_400);
    let now = Instant::now();
    now.checked_add(delay).unwrap_or_else(|| now + NEVER)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_time_beyond_the_clock_does_not_panic() {
        let year = Duration::from_secs(365 * 86_400);
        for delay in [Duration::from_secs(u64::MAX), Duration::MAX] {
            assert!(deadline_after(delay) > Instant::now() + year);
        }
        assert!(deadline_after(Duration::ZERO) <= Instant::now());
    }
}
