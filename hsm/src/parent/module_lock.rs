//! Keeps the processes of a node from loading a module while a ceremony changes a token.
//!
//! A TPM answers nobody while it creates a key, so the node starts a new module process just then. In
//! `C_Initialize`, tpm2-pkcs11 1.9 waits for the TPM with a read lock on its SQLite file. The ceremony then
//! cannot store the key, because that library never waits for a lock. A second try would end in the same way.
//!
//! The lock only avoids errors. So a process that does not get it continues without it.

use std::fs::{File, TryLockError};
use std::sync::Arc;
use std::time::Duration;

use tokio::task::spawn_blocking;
use tokio::time::{Instant, sleep};

use super::ceremony::TIMEOUT;
use super::{SharedPinStore, TokenConfig};

/// How often to try the lock while another process has it.
const POLL_INTERVAL: Duration = Duration::from_millis(20);

/// The lock of one module. It is released on drop.
pub(super) struct ModuleLock(Option<File>);

impl ModuleLock {
    /// Opens the file of the lock, without locking it.
    pub(super) async fn open(config: &TokenConfig, pins: &SharedPinStore) -> Self {
        let (pins, module) = (Arc::clone(pins), config.module.clone());
        let file = spawn_blocking(move || pins.module_lock(&module)).await;
        Self(file.unwrap_or_default())
    }

    /// Returns whether [`Self::lock_shared`] would have to wait.
    pub(super) fn is_changing(&self) -> bool {
        self.is_taken(File::try_lock_shared)
    }

    /// Waits until no ceremony changes a token. Several processes may load the module at the same time.
    pub(super) async fn lock_shared(self) -> Self {
        self.wait(File::try_lock_shared).await
    }

    /// Waits until no other process loads the module or changes a token.
    pub(super) async fn lock_exclusive(self) -> Self {
        self.wait(File::try_lock).await
    }

    /// Waits no longer than a step of a ceremony may take: the other process may have been stopped.
    async fn wait(self, lock: fn(&File) -> Result<(), TryLockError>) -> Self {
        let started = Instant::now();
        while self.is_taken(lock) && started.elapsed() < TIMEOUT {
            sleep(POLL_INTERVAL).await;
        }
        self
    }

    fn is_taken(&self, lock: fn(&File) -> Result<(), TryLockError>) -> bool {
        let locked = self.0.as_ref().map(lock);
        matches!(locked, Some(Err(TryLockError::WouldBlock)))
    }
}

impl Drop for ModuleLock {
    fn drop(&mut self) {
        // Closing the file is not enough: a process that is being started has it open for a moment.
        if let Some(file) = &self.0 {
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
        let lock = || ModuleLock(file.reopen().ok());
        let started = Instant::now();
        drop((lock().lock_shared().await, lock().lock_shared().await));
        let _stopped = lock().lock_exclusive().await;
        assert_eq!(started.elapsed(), Duration::ZERO);
        let loading = tokio::time::timeout(TIMEOUT * 2, lock().lock_shared());
        assert!(loading.await.is_ok());
        assert!(started.elapsed() >= TIMEOUT);
    }
}
