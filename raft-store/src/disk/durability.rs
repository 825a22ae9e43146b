//! Checks whether a directory is on storage where fsynced files survive a power cut.
//!
//! Losing the files isn't the worst outcome. An overlay that keeps its changes in memory reverts to
//! older files at every boot, which rolls the high watermarks back and can lead to double signing.
//!
//! The check follows the storage stack down from the mount to the physical disks, using
//! `/proc/self/mountinfo` and `/sys`.
//!
//! A risk is either *certain* or *unknown*. The node refuses the directory in both cases, but the
//! operator can override an unknown risk with `data_dir_survives_reboots`. Storage that we merely
//! can't inspect must therefore be reported as unknown. The check stops at the first risk, so a
//! mount's type and options, which give certain results, are examined before its devices.

use std::{
    env, fs, io,
    path::{Path, PathBuf},
    process::Command,
};

use tezos::sanitize::shell_quote;

use super::mount::{self, Mount};

/// A reason why fsynced files could be lost or rolled back by a power cut.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct DurabilityRisk {
    /// Whether the storage is known to be unsafe, as opposed to impossible to verify.
    pub is_certain: bool,
    /// Which layer of the storage is at fault, and why.
    pub reason: String,
    /// Whether older versions of the files could reappear from a lower layer.
    pub has_old_files: bool,
    /// How the operator can make this storage safe, if that is possible.
    pub remedy: Option<String>,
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

    /// Turns a risk of the storage `backing` into a risk of the `device` that it backs.
    fn inherited_by(self, device: &str, backing: &str) -> Self {
        Self {
            reason: format!("{device} is backed by {backing}, and {}", self.reason),
            ..self
        }
    }

    fn with_remedy(self, remedy: String) -> Self {
        Self {
            remedy: Some(remedy),
            ..self
        }
    }
}

/// File systems in memory.
const IN_MEMORY: [&str; 4] = ["tmpfs", "ramfs", "rootfs", "devtmpfs"];
/// Network file systems, where the server decides what an fsync does.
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
/// Mount options that let an fsync return before the data has reached the disk.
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
/// The name prefixes of block devices in memory.
const RAM_DISKS: [&str; 3] = ["ram", "zram", "nullb"];
/// The models of SCSI disks in memory: those of `scsi_debug` and of `targetcli`.
const RAM_DISK_MODELS: [&str; 2] = ["scsi_debug", "RAMDISK-MCP"];
/// The name prefixes of block devices that are served by a user-space program.
const USERSPACE_DEVICES: [&str; 2] = ["nbd", "ublkb"];
/// Files that Docker and Podman create in their containers.
const CONTAINER_FILES: [&str; 2] = ["/.dockerenv", "/run/.containerenv"];
/// Limits the recursion through stacked file systems and devices.
const LAYERS_MAX: usize = 16;

/// Checks the storage of a directory, or of its nearest existing ancestor.
pub fn check(path: &Path) -> Result<(), DurabilityRisk> {
    let dir = nearest_existing(path);
    let host = Host::new(&read_table("/proc/self/mountinfo"), Path::new("/sys"));
    host.check(&dir, LAYERS_MAX)?;

    let is_container = env::var_os("KUBERNETES_SERVICE_HOST").is_some()
        || CONTAINER_FILES.iter().any(|file| Path::new(file).exists());
    if is_container {
        host.check_volume(&dir)?;
    }
    Ok(())
}

/// Checks that every volume that `/etc/fstab` lists above `path` is mounted. Otherwise, a node
/// could start from an old copy of its data that is normally hidden beneath the mount point.
pub fn check_mounted(path: &Path) -> io::Result<()> {
    let fstab = read_table("/etc/fstab");
    let mountinfo = read_table("/proc/self/mountinfo");
    let mounts: Vec<_> = mountinfo.lines().filter_map(Mount::parse).collect();

    let Some(point) = mount::find_unmounted(&fstab, &mounts, path) else {
        return Ok(());
    };
    let point = shell_quote(point);
    let message = format!("{point}: listed in /etc/fstab, but not mounted; run `mount {point}`");
    Err(io::Error::new(io::ErrorKind::NotFound, message))
}

fn nearest_existing(path: &Path) -> PathBuf {
    // Looking up `dir/.` rather than `dir` triggers any automount on it.
    let dir = path
        .ancestors()
        .find(|dir| dir.join(".").try_exists().unwrap_or(true))
        .filter(|dir| !dir.as_os_str().is_empty())
        .unwrap_or_else(|| Path::new("."));
    dir.canonicalize().unwrap_or_else(|_| dir.to_owned())
}

/// The kernel's description of this host's mounts and block devices.
#[derive(Debug)]
struct Host<'a> {
    mounts: Vec<Mount>,
    /// The root of sysfs, which tests replace.
    sys: &'a Path,
}

impl<'a> Host<'a> {
    fn new(mountinfo: &str, sys: &'a Path) -> Self {
        let mounts = mountinfo.lines().filter_map(Mount::parse).collect();
        Self { mounts, sys }
    }

    /// Checks that a path in a container is on a volume. This catches the storage drivers that use
    /// a plain directory of the host, rather than an overlay, as the container's root.
    fn check_volume(&self, path: &Path) -> Result<(), DurabilityRisk> {
        let root = Path::new("/");
        if let Some(mount) = Mount::containing(&self.mounts, path)
            && mount.point == root
            && mount.root != root
        {
            let reason = "this is the writable layer of a container".to_owned();
            return Err(DurabilityRisk::unknown(reason).with_remedy("mount a volume".to_owned()));
        }
        Ok(())
    }

    /// Checks the file system that contains `path`, descending through at most `layers_left`
    /// layers.
    fn check(&self, path: &Path, layers_left: usize) -> Result<(), DurabilityRisk> {
        let hidden = || {
            DurabilityRisk::unknown(format!(
                "Quorate cannot identify the disk that holds {}",
                path.display()
            ))
        };
        let layers_left = layers_left.checked_sub(1).ok_or_else(hidden)?;
        let mount = Mount::containing(&self.mounts, path).ok_or_else(hidden)?;

        let fs_type = mount.fs_type.as_str();
        let place = format!("{fs_type} on {}", mount.point.display());
        check_type_and_options(mount, &place)?;

        let devices = match fs_type {
            "overlay" | "overlayfs" | "aufs" | "fuse.fuse-overlayfs" => {
                return Err(self.overlay_risk(mount, &place, layers_left));
            }
            "ecryptfs" => return self.check(&mount.source, layers_left),
            "zfs" => return check_zfs_dataset(&mount.source),
            "btrfs" => self.btrfs_devices(&mount.source),
            _ if mount.has_block_device() => self.devices(|device| {
                read_attribute(&device.join("dev")).as_ref() == Some(&mount.device)
            }),
            _ => {
                let reason = format!("{place} is an unrecognized file system");
                return Err(DurabilityRisk::unknown(reason));
            }
        };
        if !devices.iter().any(|device| device.exists()) {
            return Err(hidden());
        }

        for device in &devices {
            self.check_device(device, layers_left)?;
        }
        Ok(())
    }

    /// Describes the risk of an overlay. No overlay is safe, because discarding its upper layer
    /// brings back the files of the container image or the read-only disk beneath it.
    fn overlay_risk(&self, mount: &Mount, place: &str, layers_left: usize) -> DurabilityRisk {
        let upper = mount.path_option("upperdir").unwrap_or_default();
        let turn_off = "turn off the \"Overlay File System\" in `raspi-config`";

        let risk = match self.volatile_storage(&upper, layers_left) {
            Some(storage) => {
                let reason = format!("the {place} keeps all changes in memory ({storage})");
                DurabilityRisk::certain(reason).with_remedy(turn_off.to_owned())
            }
            None => {
                let reason = format!("the {place} may be in memory, or deleted with its container");
                let remedy =
                    format!("{turn_off} (on a Raspberry Pi), mount a volume (in a container)");
                DurabilityRisk::unknown(reason).with_remedy(remedy)
            }
        };
        DurabilityRisk {
            has_old_files: true,
            ..risk
        }
    }

    /// Describes the storage of an overlay's upper directory, if it is known to be volatile.
    fn volatile_storage(&self, upper: &Path, layers_left: usize) -> Option<String> {
        // Consider shadowed mounts too, because the overlay keeps using the one it started with.
        let candidates = self
            .mounts
            .iter()
            .filter(|mount| upper.starts_with(&mount.point));
        let deepest = candidates.clone().map(Mount::depth).max();
        for mount in candidates {
            if Some(mount.depth()) == deepest && IN_MEMORY.contains(&mount.fs_type.as_str()) {
                return Some(format!("{} on {}", mount.fs_type, mount.point.display()));
            }
        }

        match self.check(upper, layers_left) {
            Err(risk) if risk.is_certain => Some(risk.reason),
            Ok(()) | Err(_) => None,
        }
    }

    /// Searches all block devices, because Podman hides their index in `/sys/dev/block`.
    fn devices(&self, predicate: impl Fn(&PathBuf) -> bool) -> Vec<PathBuf> {
        list_dir(&self.sys.join("class/block"))
            .into_iter()
            .filter(predicate)
            .collect()
    }

    /// Returns the sysfs directories of all devices in a btrfs file system. Its mount names only
    /// one of them, or just `/dev/root`.
    fn btrfs_devices(&self, source: &Path) -> Vec<PathBuf> {
        let name = source.file_name().unwrap_or_default().to_string_lossy();
        let is_source = |device: &PathBuf| {
            device.ends_with(&*name)
                || read_attribute(&device.join("dm/name")).as_deref() == Some(&*name)
        };

        let pools: Vec<Vec<PathBuf>> = list_dir(&self.sys.join("fs/btrfs"))
            .iter()
            .map(|dir| list_dir(&dir.join("devices")))
            .collect();
        match pools.iter().find(|devices| devices.iter().any(is_source)) {
            Some(devices) => devices.clone(),
            // Some containers hide `/sys/fs/btrfs`.
            None if pools.is_empty() => self.devices(is_source),
            // We can't tell which file system this is, so check them all.
            None => pools.concat(),
        }
    }

    /// Checks the block device with the sysfs directory `dir`, and every device that backs it.
    fn check_device(&self, dir: &Path, layers_left: usize) -> Result<(), DurabilityRisk> {
        let dir = dir.canonicalize().unwrap_or_else(|_| dir.to_owned());
        if let Some(disk) = dir.parent()
            && dir.join("partition").exists()
        {
            return self.check_device(disk, layers_left);
        }

        let name = dir.file_name().unwrap_or_default().to_string_lossy();
        let unknown = || {
            DurabilityRisk::unknown(format!("Quorate cannot determine where {name} stores data"))
        };
        let layers_left = layers_left.checked_sub(1).ok_or_else(unknown)?;

        let driver = name.trim_end_matches(|c: char| c.is_ascii_digit());
        let model = read_attribute(&dir.join("device/model")).unwrap_or_default();
        if RAM_DISKS.contains(&driver) || RAM_DISK_MODELS.contains(&model.as_str()) {
            return Err(DurabilityRisk::certain(format!("{name} is a RAM disk")));
        }
        if USERSPACE_DEVICES.contains(&driver) {
            return Err(unknown());
        }

        if let Some(file) = read_attribute(&dir.join("loop/backing_file")) {
            // The backing file can be deleted or outside of our mount namespace.
            if !Path::new(&file).try_exists().unwrap_or(true) {
                return Err(unknown());
            }
            return self
                .check(Path::new(&file), layers_left)
                .map_err(|risk| risk.inherited_by(&name, &file));
        }

        check_write_cache(&dir, &name)?;

        let parts = list_dir(&dir.join("slaves"));
        for part in &parts {
            self.check_device(part, layers_left)
                .map_err(|risk| risk.inherited_by(&name, "another device"))?;
        }

        // LVM, LUKS and multipath all set a UUID. A mapping over several devices without one could
        // be the copy-on-write snapshot of a live system, which discards its changes.
        let is_mapping_without_uuid = read_attribute(&dir.join("dm/uuid")).as_deref() == Some("");
        if is_mapping_without_uuid && parts.len() > 1 {
            return Err(unknown());
        }
        Ok(())
    }
}

/// Checks what the mount table alone reveals. `place` describes the mount in messages.
fn check_type_and_options(mount: &Mount, place: &str) -> Result<(), DurabilityRisk> {
    let fs_type = mount.fs_type.as_str();
    if IN_MEMORY.contains(&fs_type) {
        return Err(DurabilityRisk::certain(format!("{place} is in memory")));
    }
    if ON_NETWORK.contains(&fs_type) {
        return Err(DurabilityRisk::certain(format!(
            "{place} is a network file system"
        )));
    }

    for option in &mount.options {
        // f2fs appends a number, as in `checkpoint=disable:0`.
        let name = option.split(':').next().unwrap_or_default();
        if WITHOUT_FSYNC.contains(&name) {
            let risk = DurabilityRisk::certain(format!("{place} is mounted with `{option}`"));
            return Err(risk.with_remedy(format!("mount it without `{option}`")));
        }
    }
    Ok(())
}

/// Checks that the kernel flushes a disk's write cache. It doesn't if an administrator has declared
/// a write-back disk to be write-through.
fn check_write_cache(dir: &Path, name: &str) -> Result<(), DurabilityRisk> {
    let mut files = vec![dir.join("cache_type")];
    let scsi = list_dir(&dir.join("device/scsi_disk"));
    files.extend(scsi.iter().map(|disk| disk.join("cache_type")));

    let disk_mode = files.iter().find_map(|file| read_attribute(file));
    let kernel_mode = read_attribute(&dir.join("queue/write_cache"));
    if kernel_mode.as_deref() == Some("write through")
        && disk_mode.is_some_and(|mode| mode.starts_with("write back"))
    {
        let reason = format!("Linux does not flush the write cache of {name}");
        let remedy = format!("run `echo write back >/sys/block/{name}/queue/write_cache`");
        return Err(DurabilityRisk::certain(reason).with_remedy(remedy));
    }
    Ok(())
}

/// Checks that a ZFS dataset honors fsync. The check passes if `zfs` can't be run, as is the case
/// under systemd, where we rely on `quorate init` and `quorate config check` having run it.
fn check_zfs_dataset(name: &Path) -> Result<(), DurabilityRisk> {
    let output = Command::new("zfs")
        .args(["get", "-H", "-o", "value", "sync"])
        .arg(name)
        .output();

    if output.is_ok_and(|output| output.stdout.trim_ascii() == b"disabled") {
        let name = shell_quote(name);
        let risk = DurabilityRisk::certain(format!("{name} has `sync=disabled`"));
        return Err(risk.with_remedy(format!("run `zfs set sync=standard {name}`")));
    }
    Ok(())
}

/// Lists a directory, treating an unreadable one as empty.
fn list_dir(dir: &Path) -> Vec<PathBuf> {
    let Ok(entries) = fs::read_dir(dir) else {
        return Vec::new();
    };
    entries.flatten().map(|entry| entry.path()).collect()
}

fn read_attribute(file: &Path) -> Option<String> {
    Some(fs::read_to_string(file).ok()?.trim_end().to_owned())
}

/// Reads a mount table, treating an unreadable one as empty.
fn read_table(path: &str) -> String {
    fs::read(path).map_or_default(String::from_utf8_lossy_owned)
}

#[cfg(test)]
mod tests;
