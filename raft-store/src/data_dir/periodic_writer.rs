//! Keeps the rollback guard, its [mirror](crate::data_dir::guard_check) and the
//! [peer records](PeerRecord) up to date on disk.

use std::collections::BTreeMap;
use std::io;
use std::sync::Arc;

use rules::NodeId;

use super::files::{Files, PeriodicTask};
use super::guard_file::{GuardFile, Location};
use super::guard_lag::GuardLag;
use super::layout::{GUARD, PEERS};
use super::mirror::Mirror;
use super::{DataDir, PeerRecords};
use crate::database::Log;
use crate::hello::PeerRecord;
use crate::rollback_guard::RollbackGuard;

#[derive(Debug)]
pub(super) struct PeriodicWriter {
    files: Arc<dyn Files>,
    primary: GuardFile,
    mirror: Option<Mirror>,
    lag: GuardLag,
    guard: RollbackGuard,
    peers: PeerRecords,
    written_peers: BTreeMap<NodeId, PeerRecord>,
    log: Log,
}

impl PeriodicWriter {
    /// Writes the first guard of this boot. `log` must already have passed the previous guard's
    /// check.
    pub(super) fn start(dir: &DataDir, log: Log) -> io::Result<Self> {
        let mut guard = RollbackGuard {
            boot: dir.boot.counter,
            mirrored: dir.mirror.is_some(),
            ..dir.guard.clone()
        };
        guard.update(&log.durable());

        // A new mirror must exist before the guard says so, or a crash here would look like its
        // loss.
        let mirror = match &dir.mirror {
            Some(path) => Some(Mirror::start(path.clone(), &guard, dir.guard_lag.clone())?),
            None => None,
        };

        let mut writer = Self {
            files: Arc::clone(&dir.files),
            primary: GuardFile::new(Location::DataDir(Arc::clone(&dir.files))),
            mirror,
            lag: dir.guard_lag.clone(),
            guard,
            peers: dir.peers.clone(),
            written_peers: dir.peers.all(),
            log,
        };

        writer.primary.write(&writer.guard, &writer.written_peers)?;
        Ok(writer)
    }

    /// Raises the guard to what is durable now, and returns whether it has changed.
    fn update_guard(&mut self) -> bool {
        self.guard.update(&self.log.durable())
    }
}

impl PeriodicTask for PeriodicWriter {
    fn log(&self) -> &Log {
        &self.log
    }

    fn write(&mut self) -> io::Result<()> {
        let guard_changed = self.update_guard();
        let peers = self.peers.all();
        if guard_changed || peers != self.written_peers {
            let path = self.files.path().join(GUARD);
            self.lag
                .track(&path, || self.primary.write(&self.guard, &peers))?;
            self.written_peers = peers;
        }
        if guard_changed && let Some(mirror) = &self.mirror {
            mirror.update(&self.guard);
        }
        Ok(())
    }

    /// Writes everything one last time, in the format that tolerates no damage.
    ///
    /// **Invariant:** the `peers` file is stale while a node runs, so it is brought up to date
    /// before the guard returns to the format that relies on it.
    fn close(mut self: Box<Self>) -> io::Result<()> {
        self.update_guard();
        self.files.encode(PEERS, &self.peers.all())?;

        self.primary.close(&self.guard)?;
        if let Some(mirror) = self.mirror {
            mirror.close(&self.guard);
        }
        Ok(())
    }
}
