//! A file that keeps space for the time when other programs have filled the disk.
//!
//! A node that cannot write stops, and fails again at each start. So a node whose disk is almost full
//! first deletes this file. Then it can still follow a leader, until an operator has made space.

use std::{fs, io, path::Path};

use rustix::fs::{FallocateFlags, fallocate, statvfs};

use rules::member::DiskHealth;

/// The size of the file. The next files of RocksDB fit into it.
const BYTES: u64 = 64 << 20;
/// A disk with less free space is full, if this node has no reserve.
const FULL: u64 = 2 * BYTES;
/// A disk with less free space than this is almost full, which is a warning.
const ALMOST_FULL: u64 = 1 << 30;
/// So is one that has room for fewer files.
const FEW_INODES: u64 = 100;

/// Checks the disk, and deletes the file `path` if the disk is full. Creates it when there is enough
/// space again.
pub(super) fn update(path: &Path) -> io::Result<DiskHealth> {
    let stat = statvfs(path.parent().unwrap_or(path))?;
    let health = update_for(path, stat.f_bavail.saturating_mul(stat.f_frsize));
    // Some file systems have no fixed number of inodes.
    let lacks_inodes = stat.f_files > 0 && stat.f_favail < FEW_INODES;
    Ok(if lacks_inodes && health == DiskHealth::Healthy {
        DiskHealth::AlmostFull
    } else {
        health
    })
}

fn update_for(path: &Path, free: u64) -> DiskHealth {
    let reserve = fs::metadata(path).map(|file| file.len());
    if reserve.is_err() && free >= FULL.saturating_add(BYTES) {
        // Some file systems cannot reserve space. Then an empty file remains, and nothing is tried
        // again.
        let created = fs::File::create(path)
            .and_then(|file| Ok(fallocate(file, FallocateFlags::empty(), 0, BYTES)?));
        if let Err(error) = created {
            tracing::warn!(%error, "cannot reserve space on the disk");
        }
    }
    let has_reserve = reserve.is_ok_and(|bytes| bytes > 0);
    match free {
        ALMOST_FULL.. => DiskHealth::Healthy,
        FULL.. => DiskHealth::AlmostFull,
        BYTES.. if has_reserve => DiskHealth::AlmostFull,
        _ => {
            if has_reserve && fs::remove_file(path).is_ok() {
                tracing::error!(
                    free,
                    "the disk is full, so this node now uses its reserve of {BYTES} bytes; \
                     make space before that is full too"
                );
            }
            DiskHealth::Full
        }
    }
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::MetadataExt as _;

    use super::*;

    #[test]
    fn the_reserve_is_released_when_the_disk_is_full_r17() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("reserve");
        assert_eq!(update_for(&path, FULL), DiskHealth::AlmostFull);
        assert!(!path.exists(), "there is too little space");
        update_for(&path, FULL + BYTES);
        let file = fs::metadata(&path).unwrap();
        assert!(file.len() == 0 || file.blocks() * 512 >= BYTES);
        // Also where this machine cannot reserve space.
        let file = fs::File::options().write(true).open(&path).unwrap();
        file.set_len(BYTES).unwrap();
        assert_eq!(update_for(&path, BYTES), DiskHealth::AlmostFull);
        assert!(path.exists());
        assert_eq!(update_for(&path, BYTES - 1), DiskHealth::Full);
        assert!(!path.exists());
        // The space of the file is free now. That does not make the node a leader again.
        assert_eq!(update_for(&path, FULL - 1), DiskHealth::Full);
    }
}
