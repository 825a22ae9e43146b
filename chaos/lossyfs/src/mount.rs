//! Mounts the file system and serves it.

use std::{
    fmt,
    fs::{self, OpenOptions},
    io,
    os::unix::fs::MetadataExt as _,
    path::{Path, PathBuf},
    sync::Arc,
    thread,
};

use fuser::{BackgroundSession, Config, MountOption, SessionACL};
use rustix::{
    io::Errno,
    mount::{UnmountFlags, unmount},
};

use crate::{
    control::Control, disk::Disk, inode::Access, options::Options, server::Server, shared::Shared,
};

/// The file system cannot be mounted.
#[derive(Debug, thiserror::Error)]
pub enum MountError {
    /// The machine or the user cannot mount FUSE file systems.
    #[error("{0}")]
    Unavailable(#[from] Unavailable),
    /// The directory cannot be used.
    #[error("cannot mount on {}: {error}", point.display())]
    Point {
        /// The directory.
        point: PathBuf,
        /// The error of the system.
        error: io::Error,
    },
}

/// Something that FUSE needs.
#[derive(Debug, thiserror::Error)]
pub enum Unavailable {
    /// `/dev/fuse` cannot be opened.
    #[error("cannot open /dev/fuse: {0}; load the module `fuse`, or give the container the device")]
    Device(io::Error),
    /// `fusermount3` is missing, which other users than root need.
    #[error("not root, and there is no fusermount3; install the package fuse3")]
    Helper,
    /// Everything is installed, but the system refuses the mount.
    #[error("this user may not mount with FUSE here: {0}")]
    Forbidden(io::Error),
}

/// Checks whether FUSE file systems can be mounted here. It mounts one, because a container may have
/// the device without the right to use it.
pub fn available() -> Result<(), Unavailable> {
    check_installed()?;
    let point = tempfile::tempdir().map_err(Unavailable::Forbidden)?;
    match Mount::start(&point, Options::default()) {
        Ok(_unmounted) => Ok(()),
        Err(MountError::Unavailable(missing)) => Err(missing),
        Err(MountError::Point { error, .. }) => Err(Unavailable::Forbidden(error)),
    }
}

fn check_installed() -> Result<(), Unavailable> {
    OpenOptions::new()
        .read(true)
        .write(true)
        .open("/dev/fuse")
        .map_err(Unavailable::Device)?;
    if rustix::process::geteuid().is_root() || has_fusermount() {
        Ok(())
    } else {
        Err(Unavailable::Helper)
    }
}

fn has_fusermount() -> bool {
    let path = std::env::var_os("PATH").unwrap_or_default();
    std::env::split_paths(&path).any(|directory| directory.join("fusermount3").exists())
}

/// A mounted file system. Dropping it unmounts it, and open files return errors.
pub struct Mount {
    point: PathBuf,
    shared: Arc<Shared>,
    session: Option<BackgroundSession>,
}

impl fmt::Debug for Mount {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Mount")
            .field("point", &self.point)
            .finish_non_exhaustive()
    }
}

impl Mount {
    /// Mounts an empty file system on an existing directory. Threads of this process serve it.
    ///
    /// **Invariant:** these threads access no file system. Other threads may use the mount, unless
    /// they hold something that these threads need.
    pub fn start(point: impl AsRef<Path>, options: Options) -> Result<Self, MountError> {
        let point = point.as_ref();
        let refused = |error| MountError::Point {
            point: point.to_owned(),
            error,
        };
        let point = resolve_mount_point(point)?;
        let metadata = fs::metadata(&point).map_err(refused)?;
        let access = Access {
            mode: permissions(metadata.mode()),
            uid: metadata.uid(),
            gid: metadata.gid(),
        };
        let shared = Shared::new(Disk::new(options, access));
        let session = fuser::spawn_mount(Server::new(Arc::clone(&shared)), &point, &config())
            .map_err(refused)?;
        let mount = Self {
            point,
            shared: Arc::clone(&shared),
            session: Some(session),
        };
        thread::Builder::new()
            .name("lossyfs-slow".to_owned())
            .spawn(move || shared.complete_delayed_syncs())
            .map_err(refused)?;
        Ok(mount)
    }

    /// Returns a control. It may outlive the mount.
    pub fn control(&self) -> Control {
        Control::new(Arc::clone(&self.shared))
    }

    /// Returns the directory.
    pub fn path(&self) -> &Path {
        &self.point
    }

    /// Returns whether another process has unmounted the file system.
    #[must_use]
    pub fn has_ended(&self) -> bool {
        self.session
            .as_ref()
            .is_none_or(|session| session.guard.is_finished())
    }
}

impl Drop for Mount {
    fn drop(&mut self) {
        // Unmount first, so that no more files are opened. The thread ends with the last open file.
        if self.session.is_some() {
            detach(&self.point);
        }
        self.shared.shut_down();
    }
}

/// Returns the full path of the directory. A mount on a file would fail later and less clearly.
pub(crate) fn resolve_mount_point(point: &Path) -> Result<PathBuf, MountError> {
    check_installed()?;
    let refused = |error| MountError::Point {
        point: point.to_owned(),
        error,
    };
    detach_if_stale(point);
    let whole = point.canonicalize().map_err(refused)?;
    if whole.is_dir() {
        return Ok(whole);
    }
    let text = "not a directory; use an existing one";
    Err(refused(io::Error::new(io::ErrorKind::NotADirectory, text)))
}

/// Unmounts a directory, even if files are open. Returns false if that fails: another process has
/// unmounted it, or root is needed. In that case, the session uses `fusermount3` when it is
/// dropped.
pub(crate) fn detach(point: &Path) -> bool {
    unmount(point, UnmountFlags::DETACH).is_ok()
}

/// Unmounts what a killed process left. Otherwise, each access would fail with ENOTCONN.
fn detach_if_stale(point: &Path) {
    let dead = fs::metadata(point)
        .is_err_and(|error| error.raw_os_error() == Some(Errno::NOTCONN.raw_os_error()));
    if dead {
        detach(point);
    }
}

fn config() -> Config {
    let mut config = Config::default();
    config.mount_options = vec![
        MountOption::FSName("lossyfs".to_owned()),
        MountOption::Subtype("lossyfs".to_owned()),
        // The kernel checks modes and owners.
        MountOption::DefaultPermissions,
    ];
    if rustix::process::geteuid().is_root() {
        config.acl = SessionACL::All;
    }
    // One thread keeps the order of operations.
    config.n_threads = Some(1);
    config
}

fn permissions(mode: u32) -> u16 {
    u16::try_from(mode & 0o7777).unwrap_or(0)
}
