//! Monitors free disk space, and reserves some in case other programs fill the disk.
//!
//! A node that can't write exits, and would then fail again at every start. To postpone that, it
//! keeps a reserve file and deletes it when space runs out. This lets the node continue as a
//! follower while the operator frees up space.

use std::os::unix::fs::MetadataExt as _;
use std::{fs, io, path::Path, sync::Once};

use rules::health::DiskHealth;
use rustix::fs::{FallocateFlags, fallocate, statvfs};

/// The size of the reserve, which is enough for RocksDB's next few files.
const RESERVE_BYTES: u64 = 64 << 20;
/// `stat` counts blocks of 512 bytes on every file system.
const RESERVE_BLOCKS: u64 = RESERVE_BYTES / 512;

/// Without a reserve, a disk with less free space than this counts as full. The threshold is high
/// enough that releasing the reserve doesn't make the disk look usable again.
const FULL_BELOW_BYTES: u64 = 2 * RESERVE_BYTES;

const ALMOST_FULL_BELOW_BYTES: u64 = 1 << 30;
const ALMOST_FULL_BELOW_INODES: u64 = 100;

/// Returns the disk's health. Deletes the reserve file at `path` if the disk is full, and recreates
/// it once there is enough space.
pub(super) fn update(path: &Path) -> io::Result<DiskHealth> {
    let stat = statvfs(path.parent().unwrap_or(path))?;
    let health = update_for(path, stat.f_bavail.saturating_mul(stat.f_frsize));

    // Some file systems have no fixed number of inodes.
    let lacks_inodes = stat.f_files > 0 && stat.f_favail < ALMOST_FULL_BELOW_INODES;
    if lacks_inodes && health == DiskHealth::Healthy {
        return Ok(DiskHealth::AlmostFull);
    }
    Ok(health)
}

/// Updates the reserve, given the `free` bytes outside of it.
///
/// The thresholds are staggered so that our own actions can't make the disk alternate between full
/// and usable. The reserve is released below `RESERVE_BYTES`, which leaves less than
/// `FULL_BELOW_BYTES`, and is created only if at least `FULL_BELOW_BYTES` remain afterward.
fn update_for(path: &Path, free: u64) -> DiskHealth {
    // A power cut soon after its creation can leave the file without its length or its blocks.
    let reserve = fs::metadata(path).ok().filter(|file| file.len() > 0);
    let has_reserve = reserve.is_some();
    let is_allocated = reserve.is_some_and(|file| file.blocks() >= RESERVE_BLOCKS);
    if !is_allocated && free >= FULL_BELOW_BYTES.saturating_add(RESERVE_BYTES) {
        create(path);
    }

    match free {
        ALMOST_FULL_BELOW_BYTES.. => DiskHealth::Healthy,
        FULL_BELOW_BYTES.. => DiskHealth::AlmostFull,
        RESERVE_BYTES.. if has_reserve => DiskHealth::AlmostFull,
        _ => {
            if has_reserve {
                release(path, free);
            }
            DiskHealth::Full
        }
    }
}

fn create(path: &Path) {
    static WARNING: Once = Once::new();

    // If the file system can't preallocate, every update fails here. Warn only once, and don't
    // truncate the file, which would cost a disk write each time.
    let created = fs::File::options()
        .write(true)
        .create(true)
        .truncate(false)
        .open(path)
        .and_then(|file| Ok(fallocate(file, FallocateFlags::empty(), 0, RESERVE_BYTES)?));
    if let Err(error) = created {
        WARNING.call_once(|| tracing::warn!(%error, "cannot reserve emergency disk space"));
    }
}

fn release(path: &Path, free: u64) {
    let Ok(()) = fs::remove_file(path) else {
        return;
    };
    tracing::error!(
        free,
        "the disk is full, so this node has released its emergency reserve of {RESERVE_BYTES} \
         bytes; free up disk space now, or the node will stop"
    );
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_reserve_that_a_power_cut_left_empty_is_allocated_again() {
        let dir = tempfile::tempdir().unwrap();
        let new = dir.path().join("new");
        let emptied = dir.path().join("emptied");
        let file = fs::File::create(&emptied).unwrap();
        // Its blocks can survive without its length.
        fallocate(file, FallocateFlags::KEEP_SIZE, 0, RESERVE_BYTES).ok();

        update_for(&new, ALMOST_FULL_BELOW_BYTES);
        update_for(&emptied, ALMOST_FULL_BELOW_BYTES);

        let length = |path: &Path| fs::metadata(path).unwrap().len();
        assert_eq!(length(&emptied), length(&new));
    }

    #[test]
    fn a_sparse_reserve_is_allocated_again() {
        let dir = tempfile::tempdir().unwrap();
        let new = dir.path().join("new");
        let sparse = dir.path().join("sparse");
        fs::File::create(&sparse)
            .unwrap()
            .set_len(RESERVE_BYTES)
            .unwrap();

        update_for(&new, ALMOST_FULL_BELOW_BYTES);
        update_for(&sparse, ALMOST_FULL_BELOW_BYTES);

        // Not every file system can preallocate.
        let is_allocated = |path: &Path| fs::metadata(path).unwrap().blocks() >= RESERVE_BLOCKS;
        assert_eq!(is_allocated(&sparse), is_allocated(&new));
    }

    #[test]
    fn the_reserve_is_released_when_the_disk_is_full_r17() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("reserve");
        assert_eq!(update_for(&path, FULL_BELOW_BYTES), DiskHealth::AlmostFull);
        assert!(!path.exists(), "there is too little space");

        update_for(&path, FULL_BELOW_BYTES + RESERVE_BYTES);
        let file = fs::metadata(&path).unwrap();
        assert!(file.len() == 0 || file.blocks() * 512 >= RESERVE_BYTES);

        // Set the length ourselves, in case this file system can't preallocate.
        let file = fs::File::options().write(true).open(&path).unwrap();
        file.set_len(RESERVE_BYTES).unwrap();
        assert_eq!(update_for(&path, RESERVE_BYTES), DiskHealth::AlmostFull);
        assert!(path.exists());
        assert_eq!(update_for(&path, RESERVE_BYTES - 1), DiskHealth::Full);
        assert!(!path.exists());

        // The released space alone must not make the node eligible for leadership again.
        assert_eq!(update_for(&path, FULL_BELOW_BYTES - 1), DiskHealth::Full);
    }
}
