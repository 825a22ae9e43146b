//! Notices when the rollback guard or its mirror is no longer being updated.

use std::collections::BTreeMap;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, Instant};

use parking_lot::Mutex;

/// How long an update can take before the file counts as stale.
const LAG_MAX: Duration = Duration::from_secs(5);

/// The guard files that are waiting for an update. Clones share the same state.
#[derive(Clone, Debug, Default)]
pub(super) struct GuardLag(Arc<Mutex<BTreeMap<PathBuf, PendingUpdate>>>);

#[derive(Debug)]
struct PendingUpdate {
    since: Instant,
    last_error: Option<String>,
}

impl GuardLag {
    /// Runs `write`. The file at `path` is behind from now until a write has succeeded.
    pub(super) fn track(
        &self,
        path: &Path,
        write: impl FnOnce() -> io::Result<()>,
    ) -> io::Result<()> {
        let update = PendingUpdate {
            since: Instant::now(),
            last_error: None,
        };
        let since = self.0.lock().entry(path.to_owned()).or_insert(update).since;

        if let Err(error) = write() {
            let last_error = Some(error.to_string());
            self.0
                .lock()
                .insert(path.to_owned(), PendingUpdate { since, last_error });
            return Err(error);
        }

        self.0.lock().remove(path);
        Ok(())
    }

    /// Says why a file is stale, if one is.
    pub(super) fn describe_stale_file(&self) -> Option<String> {
        let pending = self.0.lock();
        let (path, update) = pending
            .iter()
            .find(|(_, update)| update.since.elapsed() > LAG_MAX)?;
        let hanging = || format!("writes to {} are hanging", path.display());
        Some(update.last_error.clone().unwrap_or_else(hanging))
    }
}
