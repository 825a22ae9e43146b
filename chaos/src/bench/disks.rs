//! The directory of a benchmarked cluster, optionally with a journaled ext4 file system for each
//! node.

use std::os::unix::process::CommandExt as _;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::{env, fs};

use tempfile::TempDir;

use super::{Error, run_tool};
use crate::results::results_dir;
use crate::screen;

/// Set once this program is running in its own mount namespace.
const PRIVATE_MOUNTS: &str = "QUORATE_BENCH_PRIVATE_MOUNTS";

/// Lazy initialization would write in the background during the measurements.
const MKFS_OPTIONS: [&str; 5] = [
    "-q",
    "-j",
    "-b4096",
    "-E",
    "lazy_itable_init=0,lazy_journal_init=0",
];

/// A temporary directory for three nodes. Stop the nodes before dropping it.
pub(super) struct Disks {
    dir: TempDir,
    mounts: Vec<PathBuf>,
}

/// Restarts this program in its own mount namespace, so that an interrupted run leaves nothing
/// mounted.
pub(super) fn isolate_mounts() -> Result<(), Error> {
    if env::var_os(PRIVATE_MOUNTS).is_some() {
        return Ok(());
    }
    if !rustix::process::geteuid().is_root() {
        return Err("--ext4 mounts loop devices; run it as root".into());
    }

    let mut unshare = Command::new("unshare");
    unshare
        .arg("--mount")
        .arg(env::current_exe()?)
        .args(env::args_os().skip(1))
        .env(PRIVATE_MOUNTS, "yes");
    Err(format!("cannot run unshare: {}", unshare.exec()).into())
}

impl Disks {
    pub(super) fn create(ext4: bool) -> Result<Self, Error> {
        fs::create_dir_all(results_dir())?;
        let dir = TempDir::with_prefix_in("bench-", results_dir().canonicalize()?)?;
        let mut disks = Self {
            dir,
            mounts: Vec::new(),
        };
        if ext4 {
            (1..=3).try_for_each(|id| disks.mount_ext4(id))?;
        }
        Ok(disks)
    }

    pub(super) fn path(&self) -> &Path {
        self.dir.path()
    }

    pub(super) fn node_dir(&self, id: u64) -> PathBuf {
        self.path().join(format!("node{id}"))
    }

    fn mount_ext4(&mut self, id: u64) -> Result<(), Error> {
        let mount = self.node_dir(id);
        let image = mount.with_extension("img");
        fs::create_dir(&mount)?;
        run_tool(
            Command::new("mkfs.ext4")
                .args(MKFS_OPTIONS)
                .arg(&image)
                .arg("2G"),
        )?;
        run_tool(
            Command::new("mount")
                .args(["-o", "loop,noatime"])
                .arg(&image)
                .arg(&mount),
        )?;
        self.mounts.push(mount);
        Ok(())
    }
}

impl Drop for Disks {
    fn drop(&mut self) {
        for mount in &self.mounts {
            if let Err(error) = run_tool(Command::new("umount").arg("--lazy").arg(mount)) {
                screen::error(error.as_ref());
            }
        }
    }
}
