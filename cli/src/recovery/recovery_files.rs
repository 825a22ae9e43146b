//! Keeps the watermarks of an unfinished recovery, so that it can resume after an interruption.
//!
//! Without these files, the next `quorate setup` would create a cluster that knows nothing about
//! the old nodes.

use std::cmp::Reverse;
use std::fs;
use std::io::ErrorKind;
use std::path::{Path, PathBuf};

use node::cluster::MemberSpec;
use node::exit::ExitError;
use raft_store::disk::{self, FileError};
use status::Status;

use super::backups::{self, read_each};
use crate::Result;
use crate::local::machine::Machine;
use crate::local::signer_files::list_dir;
use crate::ui::output;

const DIR: &str = "recovering";

/// Distinguishes the backups that the operator supplied from the export of this machine's disk.
const BACKUP_PREFIX: &str = "given-";

/// Exists once the recovery has passed its preflight check, and identifies the node that ran it.
const STARTED: &str = "started";

/// Returns the files of an unfinished recovery. An unreadable directory is an error, because it may
/// contain watermarks.
pub(crate) fn pending(machine: &Machine) -> Result<Vec<PathBuf>> {
    let dir = machine.path_in_config_dir(DIR);
    if matches!(dir.try_exists(), Ok(false)) {
        return Ok(Vec::new());
    }

    let mut files = list_dir(&dir).map_err(ExitError::io)?;
    files.retain(|file| file.extension().is_some_and(|suffix| suffix == "json"));
    Ok(files)
}

/// Returns whether the unfinished recovery began with a surviving node on this machine.
pub(crate) fn has_disk_export(machine: &Machine) -> Result<bool> {
    Ok(pending(machine)?.iter().any(|file| !is_backup(file)))
}

/// Records that the running node is about to enroll the keys in the stored files, if there are any.
pub(crate) fn mark_started(machine: &Machine, status: &Status) -> Result<()> {
    if pending(machine)?.is_empty() {
        return Ok(());
    }

    let marker = machine.path_in_config_dir(DIR).join(STARTED);
    Ok(disk::write_atomically(
        &marker,
        &[own_fingerprint(status)?.as_bytes()],
    )?)
}

/// Returns whether the running node has started the recovery. A machine that has since joined another
/// cluster runs a different node.
pub(crate) fn is_under_way(machine: &Machine, status: &Status) -> Result<bool> {
    Ok(started_by(machine)? == Some(own_fingerprint(status)?))
}

fn own_fingerprint(status: &Status) -> Result<String> {
    let member: MemberSpec = status.member.parse()?;
    Ok(member.fingerprint.to_string())
}

/// Returns the fingerprint of the node that has [started](mark_started) the recovery, if any.
pub(super) fn started_by(machine: &Machine) -> Result<Option<String>> {
    let marker = machine.path_in_config_dir(DIR).join(STARTED);
    match fs::read_to_string(&marker) {
        Ok(fingerprint) => Ok(Some(fingerprint)),
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(None),
        Err(error) => Err(FileError::new(&marker, error).into()),
    }
}

/// Exports the watermarks of the local node, which must be stopped.
pub(crate) fn export_disk(machine: &Machine) -> Result<()> {
    let dir = machine.path_in_config_dir(DIR);
    disk::create_dir(&dir)?;

    backups::write(&machine.export_disk()?, &dir)?;
    Ok(())
}

/// Stores these backups in place of earlier ones. If there are none, the earlier ones stay in use.
pub(crate) fn store_backups(machine: &Machine, backups: &[PathBuf]) -> Result<()> {
    let dir = machine.path_in_config_dir(DIR);
    let mut earlier = pending(machine)?;
    earlier.retain(|file| is_backup(file));

    if backups.is_empty() {
        if !earlier.is_empty() {
            output::paragraph(&format!(
                "Resuming the recovery from the backups in {}.",
                dir.display()
            ));
        }
        return Ok(());
    }

    // Write the newest backup first and remove the earlier files last, so that an interruption
    // leaves the highest watermarks in place.
    let mut backups = read_each(backups)?;
    backups.sort_by_key(|backup| Reverse(backup.applied));
    disk::create_dir(&dir)?;

    let unused_paths = (0..usize::MAX)
        .map(|number| dir.join(format!("{BACKUP_PREFIX}{number}.json")))
        .filter(|path| !earlier.contains(path));
    for (backup, path) in backups.iter().zip(unused_paths) {
        let json =
            serde_json::to_vec(backup).map_err(|error| FileError::new(&path, error.into()))?;
        disk::write_atomically(&path, &[&json])?;
    }
    for file in earlier {
        disk::remove(&file)?;
    }
    Ok(())
}

/// Moves the files aside once the recovery is complete or no longer needed.
pub(crate) fn archive(machine: &Machine) -> Result<()> {
    let dir = machine.path_in_config_dir(DIR);
    if !dir.exists() {
        return Ok(());
    }
    Ok(disk::rename(
        &dir,
        &disk::first_unused_path(&machine.path_in_config_dir("recovered-")),
    )?)
}

fn is_backup(file: &Path) -> bool {
    file.file_name()
        .is_some_and(|name| name.to_string_lossy().starts_with(BACKUP_PREFIX))
}

#[cfg(test)]
mod tests {
    use super::*;

    const BACKUP: &[u8] = br#"{"format": 1, "cluster_id": "01", "node": 1, "from_disk": false,
        "voters": {}, "at_s": 1, "applied": 1, "confirmed": true, "keys": []}"#;

    #[test]
    fn earlier_backups_are_removed_only_after_the_new_ones_are_stored() {
        let home = tempfile::tempdir().unwrap();
        let machine = Machine {
            config_file: home.path().join("node.toml"),
        };
        let dir = home.path().join(DIR);
        let given = [home.path().join("backup.json")];
        disk::write_atomically(&given[0], &[BACKUP]).unwrap();
        store_backups(&machine, &given).unwrap();
        store_backups(&machine, &given).unwrap();

        // A directory in place of the staging file makes a write fail.
        for name in ["given-0.json", "given-1.json"] {
            fs::create_dir(disk::staging_path(&dir.join(name))).unwrap();
        }
        store_backups(&machine, &given).unwrap_err();
        assert_eq!(read_each(&[dir]).unwrap().len(), 1);
    }

    #[test]
    fn unreadable_recovery_directory_is_an_error() {
        let home = tempfile::tempdir().unwrap();
        let machine = Machine {
            config_file: home.path().join("node.toml"),
        };
        store_backups(&machine, &[]).unwrap();

        // Not even root can list a regular file.
        fs::File::create(home.path().join(DIR)).unwrap();
        store_backups(&machine, &[]).unwrap_err();
    }
}
