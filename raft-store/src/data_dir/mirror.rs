//! Updates the rollback guard's mirror on its own thread.
//!
//! **Invariant:** once a node has started, a mirror that hangs or fails affects nothing else. All
//! nodes may keep their mirrors on one NAS, which would otherwise be a single point of failure. A
//! stale mirror only detects fewer rollbacks, and the node reports it.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::{Arc, mpsc};
use std::time::Duration;
use std::{io, thread};

use parking_lot::Mutex;

use super::guard_file::{GuardFile, Location};
use super::guard_lag::GuardLag;
use crate::rollback_guard::RollbackGuard;

/// How long a shutdown waits for the final write.
const CLOSE_TIMEOUT: Duration = Duration::from_secs(3);

#[derive(Debug)]
pub(super) struct Mirror {
    latest: Arc<Mutex<RollbackGuard>>,
    /// Wakes the thread. It holds only one signal, so nothing piles up while a write hangs.
    changed: mpsc::SyncSender<()>,
    final_write: mpsc::Receiver<io::Result<()>>,
}

impl Mirror {
    /// Writes `guard` to the mirror at `path`, and then starts the thread.
    pub(super) fn start(path: PathBuf, guard: &RollbackGuard, lag: GuardLag) -> io::Result<Self> {
        // The mirror shares the guard's file format, but its peer records are never used.
        let no_peers = BTreeMap::new();
        let mut file = GuardFile::new(Location::Mirror(path.clone()));
        file.write(guard, &no_peers)?;

        let latest = Arc::new(Mutex::new(guard.clone()));
        let (changed, changes) = mpsc::sync_channel(1);
        let (finished, final_write) = mpsc::channel();

        let shared = Arc::clone(&latest);
        let copy_latest = move || shared.lock().clone();
        let follow = move || {
            for () in changes {
                // `lag` keeps any error, and the next change brings another attempt.
                lag.track(&path, || file.write(&copy_latest(), &no_peers))
                    .ok();
            }
            finished.send(file.close(&copy_latest())).ok();
        };
        thread::Builder::new()
            .name("guard-mirror".to_owned())
            .spawn(follow)?;

        Ok(Self {
            latest,
            changed,
            final_write,
        })
    }

    pub(super) fn update(&self, guard: &RollbackGuard) {
        self.latest.lock().clone_from(guard);
        self.changed.try_send(()).ok();
    }

    /// Stores the final guard, unless that fails or takes too long.
    pub(super) fn close(self, guard: &RollbackGuard) {
        self.latest.lock().clone_from(guard);
        drop(self.changed);

        let written = self.final_write.recv_timeout(CLOSE_TIMEOUT);
        if let Err(error) = written.unwrap_or_else(|_| Err(io::ErrorKind::TimedOut.into())) {
            tracing::warn!(%error, "cannot update `rollback_guard_file` before stopping");
        }
    }
}
