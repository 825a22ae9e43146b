//! Keeps a node's processes from loading a module, or polling an empty token, while a
//! [ceremony](crate::parent::Ceremony) is changing the token.
//!
//! A TPM is unresponsive while it generates a key, which makes the node restart its module process.
//! In `C_Initialize`, tpm2-pkcs11 1.9 then waits for the TPM while holding a read lock on its
//! SQLite database. That library never waits for a lock, so the ceremony fails to store its key,
//! and a retry would fail in the same way.
//!
//! With SoftHSM, reading a key that another process is still creating can reset its attributes. The
//! ceremony then finds the key unprotected, destroys it and fails.
//!
//! Safety doesn't depend on this lock, so a process that can't acquire it continues without it.
//!
//! A node that is reconnecting lists the keys without this lock, because waiting would delay its
//! signatures. With SoftHSM, that can make the ceremony fail, in which case the operator runs the
//! command again.

use std::fs::{File, TryLockError};
use std::sync::Arc;
use std::time::Duration;

use tokio::task::spawn_blocking;
use tokio::time::{Instant, sleep};

use super::config::CEREMONY_TIMEOUT;
use super::{SharedPinStore, TokenConfig};

const POLL_INTERVAL: Duration = Duration::from_millis(20);

/// A module's lock file. Dropping it releases the lock.
pub(super) struct ModuleLock {
    /// Without a lock file, every attempt to lock succeeds.
    file: Option<File>,
}

impl ModuleLock {
    /// Opens the lock file without locking it.
    pub(super) async fn open(config: &TokenConfig, pins: &SharedPinStore) -> Self {
        let pins = Arc::clone(pins);
        let module = config.module.clone();
        let file = spawn_blocking(move || pins.module_lock(&module)).await;
        Self {
            file: file.unwrap_or_default(),
        }
    }

    /// Returns whether a ceremony holds the lock, by briefly trying to acquire it.
    pub(super) fn probe_for_ceremony(self) -> bool {
        !self.try_lock(File::try_lock_shared)
    }

    /// Acquires the lock for loading or polling, which several processes can do at once.
    pub(super) async fn lock_shared(self) -> Self {
        self.wait(File::try_lock_shared).await
    }

    /// Acquires the lock for changing a token.
    pub(super) async fn lock_exclusive(self) -> Self {
        self.wait(File::try_lock).await
    }

    async fn wait(self, lock: fn(&File) -> Result<(), TryLockError>) -> Self {
        let started = Instant::now();
        loop {
            let can_proceed = self.try_lock(lock);

            // Don't wait longer than a ceremony step can take, since the holder may be suspended.
            if can_proceed || started.elapsed() >= CEREMONY_TIMEOUT {
                return self;
            }
            sleep(POLL_INTERVAL).await;
        }
    }

    /// Returns `false` only if another process holds the lock. All other failures are ignored.
    fn try_lock(&self, lock: fn(&File) -> Result<(), TryLockError>) -> bool {
        let result = self.file.as_ref().map(lock);
        !matches!(result, Some(Err(TryLockError::WouldBlock)))
    }
}

impl Drop for ModuleLock {
    fn drop(&mut self) {
        // Closing the file isn't enough, because a child process shares the descriptor between its
        // fork and its exec.
        if let Some(file) = &self.file {
            file.unlock().ok();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_stopped_ceremony_delays_a_node_for_a_limited_time() {
        let file = tempfile::NamedTempFile::new().unwrap();
        let lock = || ModuleLock {
            file: file.reopen().ok(),
        };

        let started = Instant::now();
        drop((lock().lock_shared().await, lock().lock_shared().await));
        let _stopped = lock().lock_exclusive().await;
        assert_eq!(started.elapsed(), Duration::ZERO);

        let loading = tokio::time::timeout(CEREMONY_TIMEOUT * 2, lock().lock_shared());
        assert!(loading.await.is_ok());
        assert!(started.elapsed() >= CEREMONY_TIMEOUT);
    }
}
