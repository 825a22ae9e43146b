//! Creates a data directory, for `quorate init`.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::{fs, io};

use rules::member::Fingerprint;

use super::directory::{self, Directory};
use super::files::Files;
use super::{
    BOOT, CONVERTING, CREATING, DATABASE, DataDir, DataDirError, GUARD, IDENTITY, LAST_SIGNED,
    PEERS, RESERVE, SNAPSHOT, legacy,
};
use crate::audit::Auditor;
use crate::hello::{Boot, PeerRecord};
use crate::identity::{ClusterState, Identity, NodeKey};
use crate::rollback_guard::RollbackGuard;
use crate::{disk, rocks};

/// What `prepare` deletes. The identity is the first, because nothing opens the others without it.
const NODE_FILES: [&str; 6] = [IDENTITY, DATABASE, BOOT, GUARD, PEERS, SNAPSHOT];
/// What else a node leaves in its directory, and another node must not find.
const AUXILIARY_FILES: [&str; 5] = [
    CREATING,
    CONVERTING,
    LAST_SIGNED,
    legacy::OLD_GUARD,
    "db.checked",
];

impl DataDir {
    /// Creates a node with a new key and an empty database, durably. Returns its fingerprint.
    ///
    /// After a crash, `open` refuses the directory and `create` completes it: the file `creating`
    /// is written first and deleted last.
    pub fn create(path: &Path) -> Result<Fingerprint, DataDirError> {
        Self::create_with(path, ClusterState::None)
    }

    /// Creates a node like [`create`](Self::create), for example one that will join a cluster.
    pub fn create_with(path: &Path, cluster: ClusterState) -> Result<Fingerprint, DataDirError> {
        disk::create_dir(path)?;
        let directory = Directory::lock(path)?;
        prepare(path)?;
        Self::create_in(&directory, cluster)
    }

    /// Creates a node where there may be one already. Deletes nothing: the files of the old node move
    /// into a new directory `old-node-1`, which is returned. Key files stay where they are.
    pub fn create_again(
        path: &Path,
        mirror: Option<&Path>,
        cluster: ClusterState,
    ) -> Result<(Fingerprint, Option<PathBuf>), DataDirError> {
        disk::create_dir(path)?;
        let directory = Directory::lock(path)?;
        let old = archive_node(path)?;
        if let Some(mirror) = mirror.filter(|mirror| mirror.exists()) {
            let mut start = mirror.as_os_str().to_owned();
            start.push(".old-");
            disk::rename(mirror, &disk::free_path(Path::new(&start)))?;
        }
        Ok((Self::create_in(&directory, cluster)?, old))
    }

    /// Deletes the node in a directory, and all earlier ones. Other files stay.
    pub fn erase(path: &Path) -> Result<(), DataDirError> {
        let _locked = Directory::lock(path)?;
        archive_node(path)?;
        for entry in fs::read_dir(path)?.flatten() {
            if entry.file_name() == RESERVE
                || entry.file_name().to_string_lossy().starts_with("old-node-")
            {
                disk::remove(&entry.path())?;
            }
        }
        Ok(disk::sync_dir(path)?)
    }

    /// Takes a node out of a cluster in which it has neither voted nor stored an entry, for example
    /// because it was created with a wrong list of members. The node keeps its key. Returns its
    /// fingerprint, or `None` if it must become a new node.
    pub fn leave_unused_cluster(
        path: &Path,
        mirror: Option<&Path>,
        cluster: &ClusterState,
    ) -> Option<Fingerprint> {
        let node = Self::open(path, mirror).ok()?;
        // One that is in no cluster may be a copy of another machine.
        if node.cluster() == ClusterState::None {
            return None;
        }
        let log = node.open_store(&Auditor::default()).ok()?;
        let durable = log.durable();
        if durable.vote.is_some() || durable.last.is_some() {
            return None;
        }
        let changed = node.set_cluster(&mut node.identity.lock(), cluster.clone());
        changed.ok().map(|()| node.fingerprint())
    }

    fn create_in(
        directory: &Directory,
        cluster: ClusterState,
    ) -> Result<Fingerprint, DataDirError> {
        let files: &dyn Files = directory;
        let path = files.path();
        files.encode(CREATING, &CREATING)?;
        rocks::create(&path.join(DATABASE))?;
        let key = NodeKey::generate()?;
        let fingerprint = key.fingerprint();
        write_initial_files(files, key, cluster)?;
        disk::sync_ancestors(path)?;
        fs::remove_file(path.join(CREATING))?;
        disk::sync_dir(path)?;
        Ok(fingerprint)
    }
}

/// Moves the files of a node into a new directory, and returns that. Returns `None` if there are none.
fn archive_node(path: &Path) -> io::Result<Option<PathBuf>> {
    let names = NODE_FILES
        .iter()
        .chain(&AUXILIARY_FILES)
        .map(|name| path.join(name));
    let mut files: Vec<PathBuf> = names.flat_map(|file| [disk::staged(&file), file]).collect();
    files.retain(|file| file.symlink_metadata().is_ok());
    if files.is_empty() {
        return Ok(None);
    }
    let old = disk::free_path(&path.join("old-node-"));
    disk::create_dir(&old)?;
    for file in &files {
        disk::rename(file, &old.join(file.file_name().unwrap_or_default()))?;
    }
    Ok(Some(old))
}

/// Writes the small files of a new node.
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
    files.encode(PEERS, &BTreeMap::<u64, PeerRecord>::new())?;
    files.write(IDENTITY, &Identity { key, cluster }.encode()?)
}

/// Checks that the directory is empty, or removes what an interrupted `create` left.
///
/// **Invariant:** this deletes only in a directory that has the file `creating`. Such a directory
/// was never opened, so nobody relies on its content.
fn prepare(path: &Path) -> Result<(), DataDirError> {
    match directory::check_initialized(path) {
        Ok(()) => return Err(DataDirError::Exists(path.to_owned())),
        Err(DataDirError::Empty(_)) => return Ok(()),
        Err(DataDirError::InitIncomplete(_)) => {}
        Err(error) => return Err(error),
    }
    for name in NODE_FILES {
        let file = path.join(name);
        disk::remove(&disk::staged(&file))?;
        disk::remove(&file)?;
    }
    disk::sync_dir(path)?;
    Ok(())
}
