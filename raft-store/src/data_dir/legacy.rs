//! Converts the data directory of 5d0fd31 and 27e3e53, the first two published builds.
//!
//! The new files are first written to `converting`. Then the old identity is deleted, so that no version
//! opens a mixture, and the new files replace the old ones. Until the old identity is deleted, the earlier
//! version can start again, so each try begins with the old files. After that, the next start continues.

use std::collections::BTreeMap;
use std::path::Path;
use std::{fs, io};

use rules::member::Fingerprint;
use zeroize::Zeroizing;

use super::directory::{Directory, read};
use super::files::Files;
use super::open::read_guards;
use super::{CONVERTING, DATABASE, DataDirError, GUARD, IDENTITY, PEERS, SNAPSHOT, check_guard};
use crate::codec::forms::Form;
use crate::codec::{self};
use crate::hello::Boot;
use crate::identity::{ClusterBinding, ClusterState, Identity, NodeKey};
use crate::types::{LogId, Vote};
use crate::{disk, state_machine};

/// The rollback guard of 5d0fd31.
pub(super) const OLD_GUARD: &str = "guard";

/// The directories with rejected PINs, in 5d0fd31 and now. An HSM must not get these again.
const REJECTED_PINS: (&str, &str) = ("refused-pins", "rejected-pins");

/// The key, the cluster, and whether the node was removed.
type OldIdentity = (Zeroizing<Vec<u8>>, Option<ClusterBinding>, bool);

/// A peer record without an address.
type OldPeer = (
    Option<Fingerprint>,
    Option<Boot>,
    Option<Form<Vote>>,
    Option<Form<LogId>>,
);

/// Converts the directory `path`, if one of these versions has written it.
pub(super) fn convert(path: &Path, mirror: Option<&Path>) -> Result<(), DataDirError> {
    let new = path.join(CONVERTING);
    if disk::exists(&path.join(IDENTITY))? {
        let Some(identity) = old_identity(path)? else {
            disk::remove(&new)?; // its last step
            return Ok(());
        };
        disk::remove(&new)?;
        disk::create_dir(&new)?;
        write(path, mirror, &identity, &Directory::lock(&new)?)?;
        disk::remove(&path.join(IDENTITY))?;
        disk::sync_dir(path)?;
    } else if !disk::exists(&new.join(IDENTITY))? {
        return Ok(());
    }
    replace(path, &new)?;
    tracing::info!(path = %path.display(), "converted the data directory of an earlier version");
    Ok(())
}

/// Reads the identity, if it has the old form.
fn old_identity(path: &Path) -> Result<Option<Identity>, DataDirError> {
    let file = path.join(IDENTITY);
    let frame = Zeroizing::new(read(&file)?);
    if Identity::decode(&frame).is_ok() {
        return Ok(None);
    }
    let Ok((key, cluster, is_removed)) = codec::decode::<OldIdentity>(&frame) else {
        return Ok(None); // it is damaged, or newer
    };
    let key = NodeKey::from_pkcs8(key).map_err(|error| DataDirError::damaged(&file, error))?;
    let cluster = match cluster {
        _ if is_removed => ClusterState::Removed,
        Some(cluster) => ClusterState::Bound(cluster),
        None => ClusterState::None,
    };
    Ok(Some(Identity { key, cluster }))
}

/// Writes the new files to the directory `new`, durably, and the identity last.
fn write(
    path: &Path,
    mirror: Option<&Path>,
    identity: &Identity,
    new: &dyn Files,
) -> Result<(), DataDirError> {
    let is_oldest = disk::exists(&path.join(OLD_GUARD))?;
    let guard = path.join(if is_oldest { OLD_GUARD } else { GUARD });
    let guard = read_guards(&guard, &read(&guard)?, mirror, identity.fingerprint())?.guard;
    let peers: BTreeMap<u64, OldPeer> = codec::decode(&read(&path.join(PEERS))?)
        .map_err(|error| DataDirError::damaged(&path.join(PEERS), error))?;
    let add_address = |(id, (key, boot, vote, committed))| {
        let no_address = None::<String>;
        (id, (key, boot, vote, committed, no_address))
    };
    let peers: BTreeMap<_, _> = peers.into_iter().map(add_address).collect();
    let database = new.path().join(DATABASE);
    disk::copy_files(&path.join(DATABASE), &database)?;
    if disk::exists(&path.join(SNAPSHOT))? {
        new.write(SNAPSHOT, &read(&path.join(SNAPSHOT))?)?;
    }
    if let ClusterState::Bound(_) = identity.cluster {
        let opened = new.open_database(&guard);
        let log = opened.map_err(|error| error.with_path(new.path(), path))?;
        check_guard(&log, &guard)?;
        state_machine::legacy::convert(&log, u16::from(!is_oldest))?;
    }
    for entry in fs::read_dir(&database).map_err(|error| disk::at(&database, error))? {
        disk::sync_file(&entry?.path())?;
    }
    new.encode(GUARD, &guard)?;
    new.encode(PEERS, &peers)?;
    new.write(IDENTITY, &identity.encode().map_err(io::Error::from)?)?;
    disk::sync_dir(path)?;
    Ok(())
}

/// Moves the new files to their places, and the identity last.
fn replace(path: &Path, new: &Path) -> Result<(), DataDirError> {
    let (old_pins, pins) = REJECTED_PINS;
    if disk::exists(&path.join(old_pins))? {
        disk::create_dir(&path.join(pins))?;
        for entry in fs::read_dir(path.join(old_pins))? {
            let entry = entry?;
            disk::rename(&entry.path(), &path.join(pins).join(entry.file_name()))?;
        }
    }
    for name in [old_pins, OLD_GUARD] {
        disk::remove(&path.join(name))?;
    }
    for name in [DATABASE, SNAPSHOT, GUARD, PEERS, IDENTITY] {
        if disk::exists(&new.join(name))? {
            disk::remove(&path.join(name))?;
            disk::rename(&new.join(name), &path.join(name))?;
        }
    }
    disk::remove(new)?;
    disk::sync_dir(path)?;
    Ok(())
}
