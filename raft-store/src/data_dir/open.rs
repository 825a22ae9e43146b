//! Opens a data directory. Every small file is checked and synced before it is used.

use std::path::Path;
use std::sync::Arc;
use std::{fs, io};

use parking_lot::Mutex;
use rules::member::Fingerprint;
use zeroize::Zeroizing;

use super::directory::{self, Directory};
use super::files::Files;
use super::guard_file::StoredGuard;
use super::{BOOT, DataDir, DataDirError, GUARD, IDENTITY, PEERS, PeerRecords, file_id};
use crate::disk;
use crate::hello::Boot;
use crate::identity::{ClusterState, Identity};
use crate::rollback_guard::RollbackGuard;
use crate::types::vote_is_at_least;

impl DataDir {
    /// Returns whether the node in a directory is in a cluster, only to give advice. It changes and locks nothing.
    pub fn cluster_at(path: &Path) -> Option<ClusterState> {
        Some(Self::identity_at(path)?.cluster)
    }

    /// Returns the identity of the node in a directory, which may be running.
    pub fn identity_at(path: &Path) -> Option<Identity> {
        Identity::decode(&Zeroizing::new(fs::read(path.join(IDENTITY)).ok()?)).ok()
    }

    /// Opens the data directory of a node: locks it, checks and syncs every small file, and counts
    /// this start. `mirror` is a copy of the rollback guard on another volume
    /// (`rollback_guard_file` in the configuration).
    ///
    /// # Errors
    /// Returns an error if the directory cannot be used. The process exits with its
    /// [`exit_code`](DataDirError::exit_code).
    pub fn open(path: &Path, mirror: Option<&Path>) -> Result<Self, DataDirError> {
        let before = file_id(path);
        let directory = Directory::open(path, mirror)?;
        // Otherwise, the lock could be on the directory that a new mount hides.
        if file_id(path) != before {
            let path = path.display();
            let what = format!("{path}: a volume was just mounted here; try again");
            return Err(io::Error::other(what).into());
        }
        let mut nonce = [0; 16];
        getrandom::fill(&mut nonce).map_err(io::Error::other)?;
        let opened = Self::load(Arc::new(directory), mirror, nonce)?;
        disk::sync_ancestors(path)?;
        if opened.guard.mirrored && mirror.is_none() {
            tracing::warn!(
                path = %path.display(),
                "the rollback guard had a second copy; without `rollback_guard_file` in the \
                 configuration, a restored disk may not be noticed"
            );
        }
        Ok(opened)
    }

    /// Loads a node from its locked files. `nonce` must be different for each start.
    pub(crate) fn load(
        files: Arc<dyn Files>,
        mirror: Option<&Path>,
        nonce: [u8; 16],
    ) -> Result<Self, DataDirError> {
        let identity = Identity::decode(&Zeroizing::new(files.read(IDENTITY)?))
            .map_err(|error| DataDirError::damaged(&files.path().join(IDENTITY), error))?;
        check_not_retired(files.path(), &identity.cluster)?;
        let path = files.path().join(GUARD);
        let StoredGuard { guard, peers } =
            read_guards(&path, &files.read(GUARD)?, mirror, identity.fingerprint())?;
        // Read even if the guard supersedes it, because a missing or damaged file is evidence of lost data.
        let peers_at_last_shutdown = files.decode(PEERS)?;
        let peers = PeerRecords::new(peers.unwrap_or(peers_at_last_shutdown));
        let boot = record_boot(&*files, &guard, nonce)?;
        Ok(Self {
            periodic_writer: Mutex::new(None),
            database: Mutex::new(None),
            identity: Mutex::new(Arc::new(identity)),
            boot,
            guard,
            mirror: mirror.map(Path::to_owned),
            peers,
            files,
        })
    }
}

/// Refuses the data of a node that can never return.
pub(super) fn check_not_retired(dir: &Path, cluster: &ClusterState) -> Result<(), DataDirError> {
    match cluster {
        ClusterState::Removed => Err(DataDirError::RemovedFromCluster(dir.to_owned())),
        ClusterState::Outdated => Err(DataDirError::Outdated(dir.to_owned())),
        ClusterState::None | ClusterState::Joining(_) | ClusterState::Bound(_) => Ok(()),
    }
}

/// Decodes the rollback guard, reads its mirror, and returns the higher of each value. A mirror that
/// existed once must exist.
pub(super) fn read_guards(
    path: &Path,
    bytes: &[u8],
    mirror: Option<&Path>,
    own: Fingerprint,
) -> Result<StoredGuard, DataDirError> {
    let mut stored = decode_guard(path, bytes, own)?;
    if let Some(mirror) = mirror {
        stored.guard = merge_mirror(stored.guard, mirror)?;
    }
    Ok(stored)
}

fn merge_mirror(guard: RollbackGuard, mirror: &Path) -> Result<RollbackGuard, DataDirError> {
    if !mirror.exists() {
        if guard.mirrored && may_be_unmounted(mirror) {
            return Err(DataDirError::MirrorMissing(mirror.to_owned()));
        }
        if !guard.mirrored {
            // It is new in the configuration, and written when the store opens.
            let dir = mirror.parent().unwrap_or(mirror);
            fs::metadata(dir).map_err(|error| disk::at(dir, error))?;
            return Ok(guard);
        }
    }
    let other = decode_guard(mirror, &directory::read(mirror)?, guard.fingerprint)?.guard;
    Ok(RollbackGuard {
        boot: guard.boot.max(other.boot),
        vote: match other.vote {
            Some(vote) if !vote_is_at_least(guard.vote, vote) => Some(vote),
            Some(_) | None => guard.vote,
        },
        committed: guard.committed.max(other.committed),
        synced: guard.synced.max(other.synced),
        ..guard
    })
}

/// Returns whether the volume of a missing file may not be mounted: its directory is missing, empty, or
/// on the same file system as the root directory.
fn may_be_unmounted(file: &Path) -> bool {
    let dir = file.parent().unwrap_or(file);
    let device = |path| file_id(path).map(|(device, _)| device);
    let is_empty = fs::read_dir(dir).is_ok_and(|mut names| names.next().is_none());
    device(dir).is_none() || is_empty || device(dir) == device(Path::new("/"))
}

/// Decodes a rollback guard, and checks that it is that of this node.
fn decode_guard(path: &Path, bytes: &[u8], own: Fingerprint) -> Result<StoredGuard, DataDirError> {
    let stored = StoredGuard::decode(path, bytes)?;
    if stored.guard.fingerprint != own {
        let reason = format!(
            "it is the guard of another node, {}",
            stored.guard.fingerprint
        );
        return Err(DataDirError::damaged(path, reason));
    }
    Ok(stored)
}

/// Counts this start, and syncs that before anything else happens. If the last start is lower than
/// in the guard, a part of the directory was restored.
fn record_boot(
    files: &dyn Files,
    guard: &RollbackGuard,
    nonce: [u8; 16],
) -> Result<Boot, DataDirError> {
    let last: Boot = files.decode(BOOT)?;
    let damaged = |reason: String| DataDirError::damaged(&files.path().join(BOOT), reason);
    if last.counter < guard.boot {
        let (last, guard) = (last.counter, guard.boot);
        let reason = format!("the boot counter is {last}, but the rollback guard has {guard}");
        return Err(damaged(reason));
    }
    let counter = last.counter.checked_add(1);
    let counter = counter.ok_or_else(|| damaged("the boot counter is too high".to_owned()))?;
    let boot = Boot { counter, nonce };
    files.encode(BOOT, &boot)?;
    Ok(boot)
}
