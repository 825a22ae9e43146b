//! Converts the data directories of the pre-release builds 5d0fd31 and 27e3e53.
//!
//! The conversion can be interrupted at any point:
//!
//! 1. The new files are staged in `converting/`. The old build can still run and modify its files,
//!    so an interrupted attempt starts over.
//! 2. The old identity is deleted. This is the commit point, and it keeps any version from opening
//!    a mixture of old and new files.
//! 3. The staged files are moved into place. An interrupted attempt resumes from here.

use std::collections::BTreeMap;
use std::io;
use std::path::Path;

use rules::NodeId;
use rules::member::Fingerprint;
use zeroize::Zeroizing;

use super::DataDirError;
use super::directory::{Directory, read, read_unsynced};
use super::files::Files;
use super::guard_check::{check_guard, read_guards};
use super::layout::{CONVERTING, DATABASE, GUARD, IDENTITY, LEGACY_GUARD, PEERS, SNAPSHOT};
use crate::codec::{self, forms::Form};
use crate::disk::{self};
use crate::hello::Boot;
use crate::identity::{ClusterBinding, ClusterState, Identity, NodeKey};
use crate::state_machine;
use crate::types::{LogId, Vote};

// Rejected PINs must be carried over, because retrying one could lock the HSM.
const LEGACY_REJECTED_PINS: &str = "refused-pins";
const REJECTED_PINS: &str = "rejected-pins";

/// The key, the cluster, and whether the node was removed.
type OldIdentity = (Zeroizing<Vec<u8>>, Option<ClusterBinding>, bool);

/// A peer record without an address.
type OldPeer = (
    Option<Fingerprint>,
    Option<Boot>,
    Option<Form<Vote>>,
    Option<Form<LogId>>,
);

/// Returns whether [`convert`] has work to do.
pub(super) fn needs_conversion(path: &Path) -> bool {
    path.join(CONVERTING).exists() || read_old_identity(path).is_ok_and(|old| old.is_some())
}

/// Converts the locked directory at `path` if a pre-release build wrote it.
pub(super) fn convert(path: &Path, mirror: Option<&Path>) -> Result<(), DataDirError> {
    let staging = path.join(CONVERTING);

    if disk::exists(&path.join(IDENTITY))? {
        let identity = read_old_identity(path)?;
        // Anything here is left over from either an uncommitted or a completed conversion.
        disk::remove(&staging)?;
        let Some(identity) = identity else {
            return Ok(());
        };

        disk::create_dir(&staging)?;
        stage_files(path, mirror, &identity, &Directory::lock(&staging)?)?;

        disk::remove(&path.join(IDENTITY))?;
        disk::sync_dir(path)?;
    } else if !disk::exists(&staging.join(IDENTITY))? {
        return Ok(());
    }

    install_staged_files(path, &staging)?;
    tracing::info!(path = %path.display(), "converted the data directory of an earlier version");
    Ok(())
}

/// Reads the identity, or returns `None` if it isn't in the old format.
fn read_old_identity(path: &Path) -> Result<Option<Identity>, DataDirError> {
    let file = path.join(IDENTITY);
    let frame = Zeroizing::new(read_unsynced(&file)?);
    if Identity::decode(&frame).is_ok() {
        return Ok(None);
    }
    let Ok((key, cluster, is_removed)) = codec::decode::<OldIdentity>(&frame) else {
        // The file is corrupt or from a newer version. Opening the directory will report that.
        return Ok(None);
    };

    let key = NodeKey::from_pkcs8(key).map_err(|error| DataDirError::damaged(&file, error))?;
    let cluster = match cluster {
        _ if is_removed => ClusterState::Removed,
        Some(cluster) => ClusterState::Bound(cluster),
        None => ClusterState::None,
    };
    Ok(Some(Identity { key, cluster }))
}

/// Durably writes the converted files to `staging`, ending with the identity.
fn stage_files(
    path: &Path,
    mirror: Option<&Path>,
    identity: &Identity,
    staging: &dyn Files,
) -> Result<(), DataDirError> {
    let is_5d0fd31 = disk::exists(&path.join(LEGACY_GUARD))?;
    let guard_path = path.join(if is_5d0fd31 { LEGACY_GUARD } else { GUARD });
    let guard_bytes = read(&guard_path)?;
    let guard = read_guards(&guard_path, &guard_bytes, mirror, identity.fingerprint())?.guard;

    let old_peers: BTreeMap<NodeId, OldPeer> = codec::decode(&read(&path.join(PEERS))?)
        .map_err(|error| DataDirError::damaged(&path.join(PEERS), error))?;
    let mut peers = BTreeMap::new();
    for (id, (key, boot, vote, committed)) in old_peers {
        let address = None::<String>;
        peers.insert(id, (key, boot, vote, committed, address));
    }

    let database = staging.path().join(DATABASE);
    disk::copy_files(&path.join(DATABASE), &database)?;
    if disk::exists(&path.join(SNAPSHOT))? {
        staging.write(SNAPSHOT, &read(&path.join(SNAPSHOT))?)?;
    }

    // Only a cluster member has replicated state to convert.
    if let ClusterState::Bound(_) = identity.cluster {
        let log = staging
            .open_database(&guard)
            .map_err(|error| error.with_path(staging.path(), path))?;
        check_guard(&log, &guard)?;
        // Format 0 accepts the same entries as format 1, but keeps that build's rate limit.
        let log_format = if is_5d0fd31 { 0 } else { 1 };
        state_machine::legacy::convert(&log, log_format)?;
    }
    sync_files_in(&database)?;

    staging.encode(GUARD, &guard)?;
    staging.encode(PEERS, &peers)?;
    staging.write(IDENTITY, &identity.encode().map_err(io::Error::from)?)?;
    disk::sync_dir(path)?;
    Ok(())
}

/// Moves the staged files into place. Every step is safe to repeat.
fn install_staged_files(path: &Path, staging: &Path) -> Result<(), DataDirError> {
    move_rejected_pins(path)?;
    disk::remove(&path.join(LEGACY_GUARD))?;

    // The identity goes last, because its presence marks the directory as usable.
    for name in [DATABASE, SNAPSHOT, GUARD, PEERS, IDENTITY] {
        if disk::exists(&staging.join(name))? {
            disk::remove(&path.join(name))?;
            disk::rename(&staging.join(name), &path.join(name))?;
        }
    }

    disk::remove(staging)?;
    disk::sync_dir(path)?;
    Ok(())
}

fn move_rejected_pins(path: &Path) -> io::Result<()> {
    let old_pins = path.join(LEGACY_REJECTED_PINS);
    if disk::exists(&old_pins)? {
        let new_pins = path.join(REJECTED_PINS);
        disk::create_dir(&new_pins)?;
        for entry in disk::list(&old_pins)? {
            disk::rename(&entry.path(), &new_pins.join(entry.file_name()))?;
        }
    }
    Ok(disk::remove(&old_pins)?)
}

fn sync_files_in(dir: &Path) -> io::Result<()> {
    for entry in disk::list(dir)? {
        disk::sync_file(&entry.path())?;
    }
    Ok(())
}
