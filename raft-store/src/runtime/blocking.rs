//! Runs blocking work without stalling the node's only async worker.

use parking_lot::{Mutex, MutexGuard};
use tokio::runtime::{Handle, RuntimeFlavor};

/// Runs `work` on the current thread, after handing the runtime's other tasks to another thread.
///
/// The simulator's single-threaded runtime simply calls `work`, which keeps runs reproducible.
pub fn run_blocking<T>(work: impl FnOnce() -> T) -> T {
    match Handle::try_current().map(|handle| handle.runtime_flavor()) {
        Ok(RuntimeFlavor::MultiThread) => tokio::task::block_in_place(work),
        Ok(_) | Err(_) => work(),
    }
}

/// Locks a mutex whose holder could be waiting for a hung disk, without blocking other tasks.
pub fn lock_blocking<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex
        .try_lock()
        .unwrap_or_else(|| run_blocking(|| mutex.lock()))
}
