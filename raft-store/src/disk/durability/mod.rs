//! Decides whether fsynced files survive a power cut where they are.
//!
//! A file system that forgets them does not always lose them. An overlay that keeps its changes in
//! memory brings back the files of an earlier day at each boot, with old high watermarks.

use std::{
    env, fs, io,
    path::{Path, PathBuf},
    process::Command,
};
use tezos::printed::shell;

use super::mount::{self, Mount};

/// Why fsynced files may be missing or old after a power cut.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct DurabilityRisk {
    /// They will be. Otherwise, this process cannot know whether they are.
    pub is_certain: bool,
    /// Where they are, and what is wrong there.
    pub reason: String,
    /// Whether older files are below, which appear again.
    pub has_old_files: bool,
    /// What an operator can change there.
    pub remedy: Option<String>,
}

/// File systems in memory.
const IN_MEMORY: [&str; 4] = ["tmpfs", "ramfs", "rootfs", "devtmpfs"];
/// File systems on other machines, which decide what an fsync does.
const ON_NETWORK: [&str; 18] = [
    "9p",
    "afs",
    "beegfs",
    "ceph",
    "cifs",
    "davfs",
    "fuse.ceph",
    "fuse.ceph-fuse",
    "fuse.glusterfs",
    "fuse.rclone",
    "fuse.s3fs",
    "fuse.sshfs",
    "lustre",
    "nfs",
    "nfs4",
    "orangefs",
    "smb3",
    "smbfs",
];
/// Options with which an fsync returns before the data is on the disk.
const WITHOUT_FSYNC: [&str; 8] = [
    "barrier=0",
    "barrier=none",
    "checkpoint=disable",
    "fsync=volatile",
    "fsync_mode=nobarrier",
    "nobarrier",
    "nointegrity",
    "volatile",
];
/// Block devices in memory, without their number.
const RAM_DISKS: [&str; 3] = ["ram", "zram", "nullb"];
/// The models of SCSI disks in memory: those of `scsi_debug` and of `targetcli`.
const RAM_DISK_MODELS: [&str; 2] = ["scsi_debug", "RAMDISK-MCP"];
/// Block devices that another program provides, without their number.
const USERSPACE_DEVICES: [&str; 2] = ["nbd", "ublkb"];
/// Files that Docker and Podman create in their containers.
const CONTAINER_FILES: [&str; 2] = ["/.dockerenv", "/run/.containerenv"];
/// How many file systems and devices can be on top of each other.
const LAYERS_MAX: usize = 16;

/// Checks that fsynced files survive a power cut in a directory, or in its nearest parent that exists.
pub fn check(path: &Path) -> Result<(), DurabilityRisk> {
    // With the dot, the kernel mounts a directory that is mounted when it is used.
    let exists = |dir: &&Path| dir.join(".").try_exists().unwrap_or(true);
    let existing = path
        .ancestors()
        .find(exists)
        .unwrap_or_else(|| Path::new("."));
    let existing = match existing.as_os_str().is_empty() {
        true => Path::new("."),
        false => existing,
    };
    let existing = existing
        .canonicalize()
        .unwrap_or_else(|_| existing.to_owned());
    let mounts = fs::read("/proc/self/mountinfo").unwrap_or_default();
    let host = Host::new(&String::from_utf8_lossy(&mounts), Path::new("/sys"));
    host.check(&existing, LAYERS_MAX)?;
    let is_container = env::var_os("KUBERNETES_SERVICE_HOST").is_some()
        || CONTAINER_FILES.iter().any(|file| Path::new(file).exists());
    match is_container {
        true => host.check_volume(&existing),
        false => Ok(()),
    }
}

/// Checks that the volume which `/etc/fstab` has for a file is mounted. Otherwise, a node could start
/// with an old copy of its data.
pub fn check_mounted(path: &Path) -> io::Result<()> {
    let read = |file| fs::read(file).unwrap_or_default();
    let (fstab, mounts) = (read("/etc/fstab"), read("/proc/self/mountinfo"));
    let (fstab, mounts) = (
        String::from_utf8_lossy(&fstab),
        String::from_utf8_lossy(&mounts),
    );
    let mounts: Vec<_> = mounts.lines().filter_map(Mount::parse).collect();
    match mount::missing(&fstab, &mounts, path) {
        None => Ok(()),
        Some(point) => {
            let point = shell(point);
            let what = format!("{point}: the volume in /etc/fstab is missing; run `mount {point}`");
            Err(io::Error::new(io::ErrorKind::NotFound, what))
        }
    }
}

/// What the kernel says about file systems and disks.
#[derive(Debug)]
struct Host<'a> {
    mounts: Vec<Mount>,
    sys: &'a Path,
}

impl<'a> Host<'a> {
    fn new(mountinfo: &str, sys: &'a Path) -> Self {
        let mounts = mountinfo.lines().filter_map(Mount::parse).collect();
        Self { mounts, sys }
    }

    /// Checks that a file in a container is on a volume. Without an overlay, the root directory of a
    /// container is a directory on the disk of the machine.
    fn check_volume(&self, path: &Path) -> Result<(), DurabilityRisk> {
        let root = Path::new("/");
        match Mount::of(&self.mounts, path) {
            Some(mount) if mount.point == root && mount.root != root => Err(DurabilityRisk {
                remedy: Some("mount a volume".to_owned()),
                ..DurabilityRisk::unknown("this is the writable layer of a container".to_owned())
            }),
            Some(_) | None => Ok(()),
        }
    }

    fn check(&self, path: &Path, layers: usize) -> Result<(), DurabilityRisk> {
        let hidden = || {
            DurabilityRisk::unknown(format!(
                "this process cannot see the disk of {}",
                path.display()
            ))
        };
        let layers = layers.checked_sub(1).ok_or_else(hidden)?;
        let mount = Mount::of(&self.mounts, path).ok_or_else(hidden)?;
        let kind = mount.kind.as_str();
        let place = format!("{kind} on {}", mount.point.display());
        if IN_MEMORY.contains(&kind) {
            return Err(DurabilityRisk::certain(format!("{place} is in memory")));
        }
        if ON_NETWORK.contains(&kind) {
            return Err(DurabilityRisk::certain(format!(
                "{place} is on another machine"
            )));
        }
        // f2fs adds a number: `checkpoint=disable:0`.
        let name = |option: &str| option.split(':').next().unwrap_or_default().to_owned();
        let mut options = mount.options.iter();
        if let Some(option) = options.find(|option| WITHOUT_FSYNC.contains(&&*name(option))) {
            return Err(DurabilityRisk {
                remedy: Some(format!("mount it without `{option}`")),
                ..DurabilityRisk::certain(format!("{place} has the option `{option}`"))
            });
        }
        let devices = match kind {
            "overlay" | "overlayfs" | "aufs" | "fuse.fuse-overlayfs" => {
                return Err(self.overlay(mount, &place, layers));
            }
            "ecryptfs" => return self.check(&mount.source, layers),
            "zfs" => return check_zfs_dataset(&mount.source),
            "btrfs" => self.btrfs_devices(&mount.source),
            _ if !mount.device.starts_with("0:") => {
                self.devices(|device| text(&device.join("dev")).as_ref() == Some(&mount.device))
            }
            _ => {
                let reason = format!("{place} is a file system that Quorate does not know");
                return Err(DurabilityRisk::unknown(reason));
            }
        };
        if !devices.iter().any(|device| device.exists()) {
            return Err(hidden());
        }
        let mut devices = devices.iter();
        devices.try_for_each(|device| self.check_device(device, layers))
    }

    /// Explains an overlay. It is never a safe place: a container can begin again with the files of
    /// its image, and a machine with those of its disk.
    fn overlay(&self, mount: &Mount, place: &str, layers: usize) -> DurabilityRisk {
        let upper = mount.directory("upperdir").unwrap_or_default();
        // Also a mount below another one, which only the kernel can still use.
        let depth = |mount: &Mount| mount.point.components().count();
        let covering = || {
            let mounts = self.mounts.iter();
            mounts.filter(|mount| upper.starts_with(&mount.point))
        };
        let deepest = covering().map(depth).max();
        let in_memory = covering()
            .filter(|mount| Some(depth(mount)) == deepest)
            .find(|mount| IN_MEMORY.contains(&mount.kind.as_str()));
        let certain = match in_memory {
            Some(below) => Some(format!("{} on {}", below.kind, below.point.display())),
            None => match self.check(&upper, layers) {
                Err(below) if below.is_certain => Some(below.reason),
                Ok(()) | Err(_) => None,
            },
        };
        let turn_off = "turn off the \"Overlay File System\" in `raspi-config`";
        let (doubt, remedy) = match certain {
            Some(below) => (
                DurabilityRisk::certain(format!(
                    "the {place} keeps all changes in memory ({below})"
                )),
                turn_off.to_owned(),
            ),
            None => (
                DurabilityRisk::unknown(format!(
                    "the {place} may be in memory, or deleted with its container"
                )),
                format!("{turn_off} (on a Raspberry Pi), mount a volume (in a container)"),
            ),
        };
        DurabilityRisk {
            has_old_files: true,
            remedy: Some(remedy),
            ..doubt
        }
    }

    /// Searches all block devices, because Podman hides their index in `/sys/dev/block`.
    fn devices(&self, fits: impl Fn(&PathBuf) -> bool) -> Vec<PathBuf> {
        entries(&self.sys.join("class/block"))
            .into_iter()
            .filter(fits)
            .collect()
    }

    /// Returns the devices of a btrfs in `/sys`. Its mount names one of them, or `/dev/root`.
    fn btrfs_devices(&self, source: &Path) -> Vec<PathBuf> {
        let name = source.file_name().unwrap_or_default().to_string_lossy();
        let is_source = |device: &PathBuf| {
            device.ends_with(&*name) || text(&device.join("dm/name")).as_deref() == Some(&*name)
        };
        let file_systems = entries(&self.sys.join("fs/btrfs"));
        let devices = file_systems.iter().map(|dir| entries(&dir.join("devices")));
        let devices: Vec<Vec<PathBuf>> = devices.collect();
        match devices.iter().find(|devices| devices.iter().any(is_source)) {
            Some(devices) => devices.clone(),
            // Some containers see only the devices.
            None if devices.is_empty() => self.devices(is_source),
            None => devices.concat(),
        }
    }

    /// Checks a block device, and all devices that it consists of.
    fn check_device(&self, dir: &Path, layers: usize) -> Result<(), DurabilityRisk> {
        let dir = dir.canonicalize().unwrap_or_else(|_| dir.to_owned());
        if let Some(whole) = dir.parent().filter(|_| dir.join("partition").exists()) {
            return self.check_device(whole, layers);
        }
        let name = dir.file_name().unwrap_or_default().to_string_lossy();
        let unknown =
            || DurabilityRisk::unknown(format!("this process cannot see where {name} stores data"));
        let layers = layers.checked_sub(1).ok_or_else(unknown)?;
        let driver = name.trim_end_matches(|c: char| c.is_ascii_digit());
        let model = text(&dir.join("device/model")).unwrap_or_default();
        if RAM_DISKS.contains(&driver) || RAM_DISK_MODELS.contains(&&*model) {
            return Err(DurabilityRisk::certain(format!(
                "{name} is a disk in memory"
            )));
        }
        if USERSPACE_DEVICES.contains(&driver) {
            return Err(unknown());
        }
        if let Some(file) = text(&dir.join("loop/backing_file")) {
            // The file can be in a place that only the kernel can still use.
            if !Path::new(&file).try_exists().unwrap_or(true) {
                return Err(unknown());
            }
            return self
                .check(Path::new(&file), layers)
                .map_err(|below| DurabilityRisk {
                    reason: format!("{name} is the file {file}, and {}", below.reason),
                    ..below
                });
        }
        check_write_cache(&dir, &name)?;
        let parts = entries(&dir.join("slaves"));
        for part in &parts {
            self.check_device(part, layers)
                .map_err(|below| DurabilityRisk {
                    reason: format!("{name} uses another device, and {}", below.reason),
                    ..below
                })?;
        }
        // LVM, LUKS and multipath write their name into the id. Without one, this can be the snapshot
        // of a live system, which forgets its changes.
        match text(&dir.join("dm/uuid")) {
            Some(id) if id.is_empty() && parts.len() > 1 => Err(unknown()),
            Some(_) | None => Ok(()),
        }
    }
}

/// Checks that the kernel flushes the write cache of a disk. An administrator can tell the kernel that
/// there is none.
fn check_write_cache(dir: &Path, name: &str) -> Result<(), DurabilityRisk> {
    let mut files = vec![dir.join("cache_type")];
    let scsi = entries(&dir.join("device/scsi_disk"));
    files.extend(scsi.iter().map(|disk| disk.join("cache_type")));
    let cache = files.iter().find_map(|file| text(file));
    let used = text(&dir.join("queue/write_cache"));
    if used.as_deref() == Some("write through")
        && cache.is_some_and(|cache| cache.starts_with("write back"))
    {
        return Err(DurabilityRisk {
            remedy: Some(format!(
                "run `echo write back >/sys/block/{name}/queue/write_cache`"
            )),
            ..DurabilityRisk::certain(format!("Linux does not flush the write cache of {name}"))
        });
    }
    Ok(())
}

/// Asks ZFS whether an fsync does anything. A node under systemd cannot: then `quorate init` and
/// `quorate config check` have asked.
fn check_zfs_dataset(name: &Path) -> Result<(), DurabilityRisk> {
    let mut zfs = Command::new("zfs");
    let answer = zfs
        .args(["get", "-H", "-o", "value", "sync"])
        .arg(name)
        .output();
    if answer.is_ok_and(|answer| answer.stdout.trim_ascii() == b"disabled") {
        let name = shell(name);
        return Err(DurabilityRisk {
            remedy: Some(format!("run `zfs set sync=standard {name}`")),
            ..DurabilityRisk::certain(format!("{name} has `sync=disabled`"))
        });
    }
    Ok(())
}

fn entries(dir: &Path) -> Vec<PathBuf> {
    let entries = fs::read_dir(dir).into_iter().flatten().flatten();
    entries.map(|entry| entry.path()).collect()
}

fn text(file: &Path) -> Option<String> {
    Some(fs::read_to_string(file).ok()?.trim_end().to_owned())
}

impl DurabilityRisk {
    fn certain(reason: String) -> Self {
        Self {
            is_certain: true,
            reason,
            has_old_files: false,
            remedy: None,
        }
    }

    fn unknown(reason: String) -> Self {
        Self {
            is_certain: false,
            ..Self::certain(reason)
        }
    }
}

#[cfg(test)]
mod tests;
