//! An advisory file lock that coordinates a node with the commands that run alongside it.
//!
//! The kernel releases the lock when its owner exits, so a leftover lock file is harmless.
//!
//! Locking returns the `hsm` crate's `LoginLock`, because one use is to serialize logins to an HSM.

use std::fs::{File, OpenOptions, TryLockError};
use std::io::{self, Read as _, Write as _};
use std::os::unix::fs::OpenOptionsExt as _;
use std::path::Path;
use std::thread;
use std::time::{Duration, Instant};

use hsm::parent::LoginLock;

use crate::exit::ExitError;

/// The maximum length of the owner's name in the file.
const OWNER_BYTES_MAX: u64 = 64;

const POLL_INTERVAL: Duration = Duration::from_millis(20);

/// An exclusive lock, which is released on drop.
#[derive(Debug)]
pub struct FileLock {
    file: File,
}

impl FileLock {
    /// Like [`Self::try_lock`], but blocks for up to `timeout` while another process holds the
    /// lock.
    pub fn wait(path: &Path, timeout: Duration) -> Result<LoginLock, ExitError> {
        let started = Instant::now();
        loop {
            match Self::try_lock(path)? {
                LoginLock::HeldBy(_) if started.elapsed() < timeout => thread::sleep(POLL_INTERVAL),
                lock @ (LoginLock::Acquired(_) | LoginLock::HeldBy(_)) => return Ok(lock),
            }
        }
    }

    /// Locks `path` or reports who holds the lock. Creates the file, but not its directory.
    pub fn try_lock(path: &Path) -> Result<LoginLock, ExitError> {
        let failed = |error: io::Error| {
            ExitError::io(format!(
                "cannot lock {}: {error}; run the command as the node's user, and check the disk",
                path.display()
            ))
        };

        let mut file = OpenOptions::new()
            .read(true)
            .write(true)
            .create(true)
            .truncate(false)
            .mode(0o600)
            .open(path)
            .map_err(failed)?;

        match file.try_lock() {
            Ok(()) => {
                // The owner's name only appears in messages, so failing to write it is harmless.
                let owner = format!("process {}", std::process::id());
                file.set_len(0)
                    .and_then(|()| file.write_all(owner.as_bytes()))
                    .ok();
                Ok(LoginLock::Acquired(Box::new(Self { file })))
            }
            Err(TryLockError::WouldBlock) => {
                let mut owner = String::new();
                file.take(OWNER_BYTES_MAX).read_to_string(&mut owner).ok();
                if owner.is_empty() {
                    "another process on this node".clone_into(&mut owner);
                }
                Ok(LoginLock::HeldBy(owner))
            }
            Err(TryLockError::Error(error)) => Err(failed(error)),
        }
    }
}

impl Drop for FileLock {
    fn drop(&mut self) {
        // Closing the file isn't enough, because a child process shares the descriptor between its
        // fork and its exec.
        self.file.unlock().ok();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_lock_is_exclusive_and_names_its_owner() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("lock");
        let held = FileLock::try_lock(&path).unwrap();
        let LoginLock::HeldBy(owner) = FileLock::try_lock(&path).unwrap() else {
            panic!("two have one lock");
        };

        assert_eq!(owner, format!("process {}", std::process::id()));

        drop(held);
        let again = FileLock::try_lock(&path).unwrap();
        std::assert_matches!(again, LoginLock::Acquired(_));
    }

    #[test]
    fn a_lock_that_cannot_be_created_is_an_error_with_its_path() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("missing/lock");
        let error = FileLock::try_lock(&path).unwrap_err().to_string();
        assert!(error.contains(&path.display().to_string()), "{error}");
    }
}
