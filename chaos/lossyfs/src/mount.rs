//! Mounts and unmounts the file system, and checks whether the host supports FUSE.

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
    /// Mounting on this directory failed.
    #[error("cannot mount on {}: {error}", point.display())]
    Point { point: PathBuf, error: io::Error },
}

/// Why FUSE can't be used on this host.
#[derive(Debug, thiserror::Error)]
pub enum Unavailable {
    /// `/dev/fuse` cannot be opened.
    #[error(
        "cannot open /dev/fuse: {0}; run `modprobe fuse`, or start the container with `--device \
         /dev/fuse`"
    )]
    Device(io::Error),
    /// `fusermount3` is missing, and only root can mount without it.
    #[error("fusermount3 was not found; install the fuse3 package, or run as root")]
    Helper,
    /// `fusermount3` would mount, but it can't unmount without this link, which is created at boot.
    #[error("/etc/mtab is missing; run `ln -s /proc/self/mounts /etc/mtab` as root")]
    MountTable,
    /// Everything is installed, but the system refuses the mount.
    #[error("cannot mount a FUSE file system: {0}; a container needs `--cap-add SYS_ADMIN`")]
    Forbidden(io::Error),
}

/// Checks that FUSE works by mounting a temporary file system. Finding `/dev/fuse` isn't enough,
/// because a container can have the device without permission to mount.
pub fn available() -> Result<(), Unavailable> {
    check_installed()?;

    let point = tempfile::tempdir().map_err(Unavailable::Forbidden)?;
    match Mount::start(&point, Options::default()) {
        Ok(_mount) => Ok(()),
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

    if rustix::process::geteuid().is_root() {
        return Ok(());
    }
    if !has_fusermount() {
        return Err(Unavailable::Helper);
    }
    if !Path::new("/etc/mtab").exists() {
        return Err(Unavailable::MountTable);
    }
    Ok(())
}

fn has_fusermount() -> bool {
    let path = std::env::var_os("PATH").unwrap_or_default();
    std::env::split_paths(&path).any(|directory| directory.join("fusermount3").exists())
}

/// A mounted file system. Dropping it unmounts it, after which any open files return errors.
pub struct Mount {
    point: PathBuf,
    shared: Arc<Shared>,
    _session: BackgroundSession,
}

impl fmt::Debug for Mount {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Mount")
            .field("point", &self.point)
            .finish_non_exhaustive()
    }
}

impl Mount {
    /// Mounts an empty file system on an existing directory and serves it from background threads.
    ///
    /// **Invariant:** those threads never access a file system themselves. The rest of this process
    /// can therefore use the mount without deadlocking, unless it holds a lock that they need.
    pub fn start(point: impl AsRef<Path>, options: Options) -> Result<Self, MountError> {
        let point = point.as_ref();
        let mount_error = |error| MountError::Point {
            point: point.to_owned(),
            error,
        };

        // The root directory inherits the mount point's mode and owner.
        let point = resolve_mount_point(point)?;
        let metadata = fs::metadata(&point).map_err(mount_error)?;
        let access = Access {
            mode: permission_bits(metadata.mode()),
            uid: metadata.uid(),
            gid: metadata.gid(),
        };

        let shared = Shared::new(Disk::new(options, access));
        let session = fuser::spawn_mount(Server::new(Arc::clone(&shared)), &point, &config())
            .map_err(mount_error)?;
        let mount = Self {
            point,
            shared: Arc::clone(&shared),
            _session: session,
        };

        // If the thread can't be started, dropping `mount` unmounts the file system again.
        thread::Builder::new()
            .name("lossyfs-slow".to_owned())
            .spawn(move || shared.complete_delayed_syncs())
            .map_err(mount_error)?;
        Ok(mount)
    }

    /// Returns a handle for injecting faults, which can outlive the mount.
    pub fn control(&self) -> Control {
        Control::new(Arc::clone(&self.shared))
    }

    /// Returns the canonical path of the mount point.
    pub fn path(&self) -> &Path {
        &self.point
    }
}

impl Drop for Mount {
    fn drop(&mut self) {
        // Unmount first, so that no more files can be opened. The FUSE thread exits once the last
        // open file is closed.
        detach(&self.point);
        self.shared.shut_down();
    }
}

/// Extracts the permission bits from a mode that also contains the file type.
fn permission_bits(mode: u32) -> u16 {
    u16::try_from(mode & 0o7777).unwrap_or(0)
}

/// Returns the canonical path of a mount point, after removing any stale mount from it.
pub(crate) fn resolve_mount_point(point: &Path) -> Result<PathBuf, MountError> {
    check_installed()?;
    let mount_error = |error| MountError::Point {
        point: point.to_owned(),
        error,
    };

    detach_if_stale(point);
    let canonical = point.canonicalize().map_err(mount_error)?;

    // Mounting on a file would fail later, with a more confusing error.
    if !canonical.is_dir() {
        let text = "not a directory; choose an existing directory as the mount point";
        return Err(mount_error(io::Error::new(
            io::ErrorKind::NotADirectory,
            text,
        )));
    }
    Ok(canonical)
}

/// Unmounts a directory even if files are open, and returns whether that succeeded.
///
/// It fails if nothing is mounted or the user isn't root. For other users, dropping the FUSE
/// session unmounts with `fusermount3` instead.
pub(crate) fn detach(point: &Path) -> bool {
    unmount(point, UnmountFlags::DETACH).is_ok()
}

/// Removes a mount whose server was killed, on which every access fails with ENOTCONN.
fn detach_if_stale(point: &Path) {
    let is_stale = fs::metadata(point)
        .is_err_and(|error| error.raw_os_error() == Some(Errno::NOTCONN.raw_os_error()));
    if is_stale {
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

    // Let the program under test run as another user.
    if rustix::process::geteuid().is_root() {
        config.acl = SessionACL::All;
    }

    // A single thread keeps the operations in order.
    config.n_threads = Some(1);
    config
}
