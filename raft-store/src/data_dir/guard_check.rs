//! Loads the rollback guard at startup, and checks the database against it.
//!
//! The guard in the data directory can't reveal that the entire directory was restored. An operator
//! can therefore configure a *mirror* of the guard on another volume (`rollback_guard_file`).

use std::fs;
use std::path::Path;

use rules::member::Fingerprint;

use super::guard_file::StoredGuard;
use super::layout::file_id;
use super::{DataDirError, directory};
use crate::database::Log;
use crate::disk::FileError;
use crate::rollback_guard::RollbackGuard;
use crate::types::vote_is_at_least;

/// Fails if the newly opened `log` lacks anything that `guard` records. Otherwise, tells the log
/// how many of its entries the guard knows to be committed.
pub(super) fn check_guard(log: &Log, guard: &RollbackGuard) -> Result<(), DataDirError> {
    let stored_committed = match guard.committed {
        Some(committed) => log.id_at(committed.index)?,
        None => None,
    };

    guard
        .check(&log.initial_extent(), stored_committed)
        .map_err(|error| DataDirError::RolledBack {
            path: log.path().to_owned(),
            error,
        })?;

    if let Some(committed) = stored_committed {
        log.restore_committed(committed);
    }
    Ok(())
}

/// Decodes the guard in `bytes`, which were read from `path`, and merges it with its mirror.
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

/// Takes the higher of each value from the guard and its mirror. Once a mirror has been written,
/// its absence is an error.
///
/// The two files can differ even without a restore, because they are written one after the other.
/// Each records only what was already durable, so the database must satisfy both.
fn merge_mirror(guard: RollbackGuard, path: &Path) -> Result<RollbackGuard, DataDirError> {
    if !path.exists() {
        if !guard.mirrored {
            // The mirror has just been configured. It will be written when the store is opened, so
            // only its directory has to exist.
            let dir = path.parent().unwrap_or(path);
            fs::metadata(dir).map_err(FileError::at(dir))?;
            return Ok(guard);
        }
        if may_be_unmounted(path) {
            return Err(DataDirError::MirrorMissing(path.to_owned()));
        }
        // The volume is mounted, so the read below reports the mirror as permanently lost.
    }

    let mirror = decode_guard(path, &directory::read(path)?, guard.fingerprint)?.guard;
    Ok(RollbackGuard {
        boot: guard.boot.max(mirror.boot),
        vote: match mirror.vote {
            Some(vote) if !vote_is_at_least(guard.vote, vote) => Some(vote),
            Some(_) | None => guard.vote,
        },
        committed: guard.committed.max(mirror.committed),
        synced_sequence: guard.synced_sequence.max(mirror.synced_sequence),
        ..guard
    })
}

/// Guesses whether a file is missing because its volume isn't mounted. That is plausible if its
/// directory is missing, empty or on the root file system.
///
/// The directory fails to open either way. The guess only decides whether the error counts as
/// transient, and what the operator is advised to do.
fn may_be_unmounted(file: &Path) -> bool {
    let dir = file.parent().unwrap_or(file);
    let Some(dir_id) = file_id(dir) else {
        return true;
    };

    let is_empty = fs::read_dir(dir).is_ok_and(|mut entries| entries.next().is_none());
    is_empty || file_id(Path::new("/")).is_some_and(|root| root.device == dir_id.device)
}

/// Decodes a guard, and checks that it belongs to this node.
fn decode_guard(path: &Path, bytes: &[u8], own: Fingerprint) -> Result<StoredGuard, DataDirError> {
    let stored = StoredGuard::decode(path, bytes)?;
    if stored.guard.fingerprint != own {
        let reason = format!(
            "this rollback guard belongs to another node ({})",
            stored.guard.fingerprint
        );
        return Err(DataDirError::damaged(path, reason));
    }
    Ok(stored)
}
