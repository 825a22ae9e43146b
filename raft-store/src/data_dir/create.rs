//! Creates, resets and erases data directories, for `quorate init` and `quorate erase`.
//!
//! A node's *key* is the one that authenticates it to its peers, not a baking key. `mirror` is the
//! path of the rollback guard's optional copy on another volume.

use std::collections::BTreeMap;
use std::io;
use std::path::{Path, PathBuf};

use rules::NodeId;
use rules::member::Fingerprint;

use super::directory::{self, Directory};
use super::files::Files;
use super::layout::{
    self, ARCHIVE_PREFIX, BOOT, CREATING, DATABASE, GUARD, IDENTITY, Lifetime, PEERS,
};
use super::{DataDir, DataDirError};
use crate::audit::Auditor;
use crate::hello::{Boot, PeerRecord};
use crate::identity::{ClusterState, Identity, NodeKey};
use crate::rollback_guard::RollbackGuard;
use crate::{disk, rocks};

impl DataDir {
    /// Durably creates a node with a new key and an empty database, and returns its fingerprint.
    ///
    /// If this is interrupted, [`Self::open`] refuses the directory until it is created again.
    pub fn create(path: &Path) -> Result<Fingerprint, DataDirError> {
        Self::create_with(path, ClusterState::None)
    }

    /// Like [`Self::create`], but with a given cluster state, such as that of a joining node.
    pub fn create_with(path: &Path, cluster: ClusterState) -> Result<Fingerprint, DataDirError> {
        disk::create_dir(path)?;
        let directory = Directory::lock(path)?;
        ensure_empty(path)?;
        Self::create_in(&directory, cluster)
    }

    /// Creates a node in a directory that may already contain one.
    ///
    /// Nothing is deleted. The old node's files move to a subdirectory such as `old-node-1`, whose
    /// path is returned, and its guard mirror is renamed. Key files stay where they are.
    pub fn recreate(
        path: &Path,
        mirror: Option<&Path>,
        cluster: ClusterState,
    ) -> Result<(Fingerprint, Option<PathBuf>), DataDirError> {
        disk::create_dir(path)?;
        let directory = Directory::lock(path)?;

        let archive = archive_node(path)?;
        // The mirror names the old node's fingerprint, so the new node would refuse to start with
        // it.
        if let Some(mirror) = mirror
            && mirror.exists()
        {
            let mut prefix = mirror.as_os_str().to_owned();
            prefix.push(".old-");
            disk::rename(mirror, &disk::first_unused_path(Path::new(&prefix)))?;
        }

        let fingerprint = Self::create_in(&directory, cluster)?;
        Ok((fingerprint, archive))
    }

    /// Deletes the node in a directory, along with any archived nodes. Other files are kept.
    ///
    /// The node is archived first, which removes its identity before its data. An interrupted call
    /// therefore can't leave a partial node that still starts.
    pub fn erase(path: &Path) -> Result<(), DataDirError> {
        let _locked = Directory::lock(path)?;
        archive_node(path)?;

        for entry in disk::list(path)? {
            let name = entry.file_name();
            if name.to_string_lossy().starts_with(ARCHIVE_PREFIX) {
                disk::remove(&entry.path())?;
            }
        }
        Ok(disk::sync_dir(path)?)
    }

    /// Resets the cluster state of a node that has never voted or stored an entry, for example
    /// because it was given the wrong member list. Such a node can safely keep its key.
    ///
    /// Returns the node's fingerprint, or `None` if it must be replaced by a new node instead.
    ///
    /// A node that has voted or stored an entry could have counted toward a quorum, so it must not
    /// start over under the same key. Any error also yields `None`, because replacing is the safe
    /// choice when we can't show that the node is unused.
    pub fn leave_unused_cluster(
        path: &Path,
        mirror: Option<&Path>,
        cluster: &ClusterState,
    ) -> Option<Fingerprint> {
        let node = Self::open(path, mirror).ok()?;

        // A node without a cluster could have been cloned from another machine, key included.
        if node.cluster() == ClusterState::None {
            return None;
        }

        let log = node.open_store(&Auditor::default()).ok()?;
        let durable = log.durable();
        if durable.vote.is_some() || durable.last.is_some() {
            return None;
        }

        node.set_cluster(&mut node.identity.lock(), cluster.clone())
            .ok()?;
        Some(node.fingerprint())
    }

    fn create_in(
        directory: &Directory,
        cluster: ClusterState,
    ) -> Result<Fingerprint, DataDirError> {
        let files: &dyn Files = directory;
        let path = files.path();

        // The marker is written first and removed last, so it flags an incomplete directory.
        files.encode(CREATING, &CREATING)?;

        rocks::create(&path.join(DATABASE))?;
        let key = NodeKey::generate()?;
        let fingerprint = key.fingerprint();
        write_initial_files(files, key, cluster)?;
        disk::sync_ancestors(path)?;

        disk::remove(&path.join(CREATING))?;
        disk::sync_dir(path)?;
        Ok(fingerprint)
    }
}

/// Moves a node's files into a new subdirectory, and returns its path unless there were no files.
fn archive_node(path: &Path) -> io::Result<Option<PathBuf>> {
    let files: Vec<PathBuf> = layout::paths(path, Lifetime::Node)
        .filter(|file| file.symlink_metadata().is_ok())
        .collect();
    if files.is_empty() {
        return Ok(None);
    }

    let archive = disk::first_unused_path(&path.join(ARCHIVE_PREFIX));
    disk::create_dir(&archive)?;
    for file in &files {
        disk::rename(file, &archive.join(file.file_name().unwrap_or_default()))?;
    }
    Ok(Some(archive))
}

/// Writes everything that a new node needs apart from its database.
pub(crate) fn write_initial_files(
    files: &dyn Files,
    key: NodeKey,
    cluster: ClusterState,
) -> io::Result<()> {
    let boot = Boot {
        counter: 0,
        nonce: [0; 16],
    };
    files.encode(BOOT, &boot)?;
    files.encode(GUARD, &RollbackGuard::new(key.fingerprint()))?;
    files.encode(PEERS, &BTreeMap::<NodeId, PeerRecord>::new())?;
    files.write(IDENTITY, &Identity { key, cluster }.encode()?)
}

/// Checks that the directory is empty, or removes what an interrupted `create` left.
///
/// **Invariant:** this deletes files only if the `creating` marker is present. Such a directory has
/// never been opened, so it can't contain a vote or a high watermark.
fn ensure_empty(path: &Path) -> Result<(), DataDirError> {
    match directory::check_initialized(path) {
        Ok(()) => return Err(DataDirError::Exists(path.to_owned())),
        Err(DataDirError::Empty(_)) => return Ok(()),
        Err(DataDirError::InitIncomplete(_)) => {}
        Err(error) => return Err(error),
    }

    for file in layout::paths(path, Lifetime::Node).filter(|file| !file.ends_with(CREATING)) {
        disk::remove(&file)?;
    }
    disk::sync_dir(path)?;
    Ok(())
}
