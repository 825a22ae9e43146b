//! The data directory of a node.
//!
//! ```text
//! <data_dir>/        locked while a process uses it
//!   creating         exists while `create` runs; such a directory was never opened
//!   identity         the node's key and its cluster
//!   boot             the number of starts and the nonce of the last one
//!   rollback-guard   what the database must still contain and, until a clean shutdown, the peer records
//!   peers            the peer records as of the last clean shutdown
//!   snapshot         the published snapshot, if there is one
//!   last-signed.json the last signatures, to show them to other clusters
//!   reserve          space for when the disk is full
//!   admin.sock       the socket for commands of this machine (`node/src/admin`)
//!   old-node-1/      data of an earlier node, after `quorate init --again`
//!   db/              RocksDB
//!   db.checked/      a copy, while a torn write-ahead log is checked
//!   converting/      new files, while the directory of an earlier version is converted
//! ```
//!
//! **Invariant:** [`DataDir::create`] and [`DataDir::open`] are separate. `open` refuses a
//! directory in which anything is missing, incomplete, foreign or damaged, and never assumes that
//! nothing was signed.

pub(crate) mod create;
mod directory;
mod error;
pub(crate) mod files;
mod guard_file;
mod legacy;
mod open;
mod peers;
mod periodic_writer;
mod reserve;
mod slots;

use std::fmt::Debug;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::{fs, io, thread};

use parking_lot::Mutex;
use rules::member::Fingerprint;

pub use self::error::{CREATE_AGAIN, DataDirError};
use self::files::Files;
pub use self::peers::PeerRecords;
pub(crate) use self::periodic_writer::PeriodicWriter;
use crate::audit::{AuditEvent, Auditor};
use crate::database::{Log, StoreError};
use crate::hello::Boot;
use crate::identity::{ClusterBinding, ClusterState, Identity};
use crate::rollback_guard::RollbackGuard;
use rules::member::DiskHealth;

const CREATING: &str = "creating";
pub(crate) const IDENTITY: &str = "identity";
const BOOT: &str = "boot";
const GUARD: &str = "rollback-guard";
const PEERS: &str = "peers";
const SNAPSHOT: &str = "snapshot";
const LAST_SIGNED: &str = "last-signed.json";
const RESERVE: &str = "reserve";
const DATABASE: &str = "db";
const CONVERTING: &str = "converting";

/// The device and the number of a file or directory.
pub type FileId = (u64, u64);

/// Returns the id of what is at a path now. It changes when a volume is mounted there.
#[must_use]
pub fn file_id(path: &Path) -> Option<FileId> {
    let metadata = fs::metadata(path).ok()?;
    Some((metadata.dev(), metadata.ino()))
}

/// The data directory of a node, opened for one start. No other process can use it until this is
/// dropped.
#[derive(Debug)]
pub struct DataDir {
    // Dropped first: it writes the guard a last time.
    periodic_writer: Mutex<Option<Box<dyn Debug + Send>>>,
    /// The result of [`DataDir::read_ahead`], until it is used.
    database: Mutex<Option<Result<Log, StoreError>>>,
    identity: Mutex<Arc<Identity>>,
    boot: Boot,
    /// The guard that was found.
    guard: RollbackGuard,
    mirror: Option<PathBuf>,
    peers: PeerRecords,
    files: Arc<dyn Files>,
}

impl DataDir {
    /// Returns the id of the user who owns the node in a directory, if there is a node.
    #[must_use]
    pub fn owner(path: &Path) -> Option<u32> {
        let identity = fs::metadata(path.join(IDENTITY)).ok()?;
        Some(identity.uid())
    }

    /// Returns the path.
    pub fn path(&self) -> &Path {
        self.files.path()
    }

    /// Returns the current identity of the node.
    pub fn identity(&self) -> Arc<Identity> {
        Arc::clone(&self.identity.lock())
    }

    /// Returns the fingerprint of the node.
    pub fn fingerprint(&self) -> Fingerprint {
        self.identity().fingerprint()
    }

    /// Returns whether the node is in a cluster.
    pub fn cluster(&self) -> ClusterState {
        self.identity().cluster.clone()
    }

    /// Returns this start of the node.
    pub fn boot(&self) -> Boot {
        self.boot
    }

    /// Returns what the node remembers of its peers.
    pub fn peer_records(&self) -> &PeerRecords {
        &self.peers
    }

    /// Returns the file with the last signatures, if it can be read. It never allows a signature.
    pub fn last_signed(&self) -> Option<Vec<u8>> {
        self.files.read(LAST_SIGNED).ok()
    }

    /// Replaces that file.
    pub fn store_last_signed(&self, content: &[u8]) -> io::Result<()> {
        self.files.write(LAST_SIGNED, content)
    }

    /// Returns the state of the disk.
    pub fn check_disk(&self) -> DiskHealth {
        self.files.check_disk()
    }

    /// Binds the node to a cluster, durably. It is safe to repeat.
    pub fn bind(&self, binding: ClusterBinding) -> Result<(), DataDirError> {
        let mut identity = self.identity.lock();
        if is_bound(self.path(), &identity, &binding)? {
            return Ok(());
        }
        self.set_cluster(&mut identity, ClusterState::Bound(binding))
    }

    /// Stores that the node can never return: it is [`ClusterState::Removed`] or
    /// [`ClusterState::Outdated`]. Its data cannot be opened again.
    pub fn retire(&self, state: ClusterState) -> Result<(), DataDirError> {
        self.set_cluster(&mut self.identity.lock(), state)
    }

    fn set_cluster(
        &self,
        identity: &mut Arc<Identity>,
        cluster: ClusterState,
    ) -> Result<(), DataDirError> {
        let mut changed = Identity::clone(identity);
        changed.cluster = cluster;
        self.files
            .write(IDENTITY, &changed.encode().map_err(io::Error::from)?)?;
        *identity = Arc::new(changed);
        Ok(())
    }

    /// Does the slow part of [`Self::open_store`] while `work` runs, if the node is in a cluster. That function
    /// returns any error.
    pub fn read_ahead<T>(&self, work: impl FnOnce() -> T) -> T {
        let open = || *self.database.lock() = Some(self.files.open_database(&self.guard));
        thread::scope(|scope| {
            if let ClusterState::Bound(_) = self.cluster() {
                // Without a thread, it is opened later.
                thread::Builder::new().spawn_scoped(scope, open).ok();
            }
            work()
        })
    }

    /// Opens the log, compares it with the rollback guard, and syncs what was read. From
    /// then on, the guard and the peer records are written regularly. Call it once.
    pub fn open_store(&self, auditor: &Auditor) -> Result<Log, DataDirError> {
        let opened = self.database.lock().take();
        let log = opened.unwrap_or_else(|| self.files.open_database(&self.guard))?;
        check_log(&log, &self.guard, self.boot, auditor)?;

        let writer = PeriodicWriter::start(self, log.clone())?;
        *self.periodic_writer.lock() = Some(self.files.run_periodically(writer)?);
        Ok(log)
    }

    /// Syncs everything and writes the guard a last time. Dropping does the same, but it is not
    /// known when the last task drops its handle.
    pub fn close(&self) {
        drop(self.periodic_writer.lock().take());
    }
}

/// Compares a log with the rollback guard, and reports this start and the log to `auditor`.
fn check_log(
    log: &Log,
    guard: &RollbackGuard,
    boot: Boot,
    auditor: &Auditor,
) -> Result<(), DataDirError> {
    check_guard(log, guard)?;
    let counter = boot.counter;
    auditor.emit(|| AuditEvent::Boot { counter });
    // An earlier process has reported everything up to the guard.
    log.set_auditor(auditor, guard.committed)?;
    Ok(())
}

/// Compares a log with the rollback guard.
fn check_guard(log: &Log, guard: &RollbackGuard) -> Result<(), DataDirError> {
    let committed = guard.committed.map(|id| log.id_at(id.index)).transpose()?;
    let checked = guard.check(&log.found(), committed.flatten());
    checked.map_err(|error| DataDirError::RolledBack {
        path: log.path().to_owned(),
        error,
    })
}

/// Returns whether a node already has the binding `requested`.
fn is_bound(
    path: &Path,
    identity: &Identity,
    requested: &ClusterBinding,
) -> Result<bool, DataDirError> {
    open::check_not_retired(path, &identity.cluster)?;
    if let ClusterState::Bound(bound) = &identity.cluster {
        if bound == requested {
            return Ok(true);
        }
        return Err(DataDirError::OtherCluster {
            path: path.to_owned(),
            cluster: hex::encode(bound.cluster_id),
            requested: hex::encode(requested.cluster_id),
        });
    }
    let own = identity.fingerprint();
    let member = requested.members.get(&requested.me);
    if member.is_none_or(|member| member.fingerprint != own) {
        return Err(DataDirError::NotAMember {
            path: path.to_owned(),
            id: requested.me,
            own,
        });
    }
    Ok(false)
}
