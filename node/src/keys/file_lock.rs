//! A file lock between the processes of one node.
//!
//! The kernel releases the lock when its owner ends. The file stays.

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

/// How often to try a lock that another process has.
const POLL_INTERVAL: Duration = Duration::from_millis(20);

/// A locked file. It is unlocked on drop.
#[derive(Debug)]
pub struct FileLock {
    file: File,
}

impl FileLock {
    /// Locks a file, and waits for it at most until the timeout.
    pub fn wait(path: &Path, timeout: Duration) -> Result<LoginLock, ExitError> {
        let started = Instant::now();
        loop {
            match Self::try_lock(path)? {
                LoginLock::HeldBy(_) if started.elapsed() < timeout => thread::sleep(POLL_INTERVAL),
                lock @ (LoginLock::Acquired(_) | LoginLock::HeldBy(_)) => return Ok(lock),
            }
        }
    }

    /// Locks a file if no other process has. Creates the file, but not its directory.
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
                // Only for messages, so an error does not matter.
                let owner = format!("process {}", std::process::id());
                let emptied = file.set_len(0);
                drop(emptied.and_then(|()| file.write_all(owner.as_bytes())));
                Ok(LoginLock::Acquired(Box::new(Self { file })))
            }
            Err(TryLockError::WouldBlock) => {
                let mut owner = String::new();
                drop(file.take(OWNER_BYTES_MAX).read_to_string(&mut owner));
                if owner.is_empty() {
                    "another process of this node".clone_into(&mut owner);
                }
                Ok(LoginLock::HeldBy(owner))
            }
            Err(TryLockError::Error(error)) => Err(failed(error)),
        }
    }
}

impl Drop for FileLock {
    fn drop(&mut self) {
        // Closing the file is not enough: a child process that is being started has it open for a
        // moment.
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
        assert!(matches!(again, LoginLock::Acquired(_)));
    }

    #[test]
    fn a_lock_that_cannot_be_created_is_an_error_with_its_path() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("missing/lock");
        let error = FileLock::try_lock(&path).unwrap_err().to_string();
        assert!(error.contains(&path.display().to_string()), "{error}");
    }
}
