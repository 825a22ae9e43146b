//! Parses the kernel's mount table and `/etc/fstab`, to find out which volume a path is on.

use std::{
    ffi::OsString,
    os::unix::ffi::OsStringExt as _,
    path::{Path, PathBuf},
};

/// A line of `/proc/self/mountinfo`.
#[derive(Debug)]
pub struct Mount {
    id: u64,
    parent: u64,
    /// `major:minor`. The major number is 0 if the file system has no block device.
    pub device: String,
    /// The directory within the file system that appears at the mount point.
    pub root: PathBuf,
    pub point: PathBuf,
    /// The file system type, such as `ext4`.
    pub(super) fs_type: String,
    /// The device, or an equivalent such as a ZFS dataset.
    pub(super) source: PathBuf,
    /// The options of the mount and of the file system.
    pub(super) options: Vec<String>,
}

impl Mount {
    /// Parses a line such as `36 25 8:1 /dir /mnt rw,noatime shared:1 - ext4 /dev/sda1 rw`.
    pub fn parse(line: &str) -> Option<Self> {
        let (mount, filesystem) = line.split_once(" - ")?;

        let mut fields = mount.split(' ');
        let id = fields.next()?;
        let parent = fields.next()?;
        let device = fields.next()?;
        let root = fields.next()?;
        let point = fields.next()?;
        let mount_options = fields.next()?.split(',');

        let mut fields = filesystem.split(' ');
        let fs_type = fields.next()?;
        let source = fields.next()?;
        let filesystem_options = fields.next()?.split(',');

        Some(Self {
            id: id.parse().ok()?,
            parent: parent.parse().ok()?,
            device: device.to_owned(),
            root: unescape(root),
            point: unescape(point),
            fs_type: fs_type.to_owned(),
            source: unescape(source),
            options: mount_options
                .chain(filesystem_options)
                .map(str::to_owned)
                .collect(),
        })
    }

    /// Returns the mount that contains `path`. Like the kernel, this walks down from the root, so
    /// it skips mounts that a later mount has shadowed.
    pub(super) fn containing<'a>(mounts: &'a [Self], path: &Path) -> Option<&'a Self> {
        // A root is a mount whose parent isn't in the table.
        let mut current = mounts
            .iter()
            .filter(|mount| !mounts.iter().any(|parent| mount.is_child_of(parent)))
            .find(|root| path.starts_with(&root.point))?;

        loop {
            // Of two siblings on the path, the shallower one hides the deeper one.
            let child = mounts
                .iter()
                .filter(|mount| mount.is_child_of(current) && path.starts_with(&mount.point))
                .min_by_key(|mount| mount.depth());
            match child {
                Some(child) => current = child,
                None => return Some(current),
            }
        }
    }

    pub(super) fn depth(&self) -> usize {
        self.point.components().count()
    }

    pub(super) fn has_block_device(&self) -> bool {
        !self.device.starts_with("0:")
    }

    /// Returns whether this is a bind mount of a directory onto itself. systemd creates one for
    /// each of a service's `ReadWritePaths=`, and it must not be mistaken for a mounted volume.
    fn is_self_bind_mount(&self, mounts: &[Self]) -> bool {
        mounts.iter().any(|parent| {
            let relative = self.point.strip_prefix(&parent.point);
            self.is_child_of(parent)
                && parent.device == self.device
                && relative.is_ok_and(|relative| parent.root.join(relative) == self.root)
        })
    }

    fn is_child_of(&self, other: &Self) -> bool {
        self.parent == other.id && self.id != other.id
    }

    /// Returns the value of an option such as `upperdir=/dir`.
    pub(super) fn path_option(&self, name: &str) -> Option<PathBuf> {
        self.options
            .iter()
            .find_map(|option| option.strip_prefix(name)?.strip_prefix('='))
            .map(unescape)
    }
}

/// Returns the first mount point at or above `path` that is listed in `fstab` but isn't mounted.
pub(super) fn find_unmounted(fstab: &str, mounts: &[Mount], path: &Path) -> Option<PathBuf> {
    fstab
        .lines()
        .filter_map(fstab_mount_point)
        .filter(|point| point.is_absolute() && path.starts_with(point))
        .find(|point| !is_mounted(mounts, point))
}

fn fstab_mount_point(line: &str) -> Option<PathBuf> {
    if line.trim_start().starts_with('#') {
        return None;
    }
    line.split_whitespace().nth(1).map(unescape)
}

fn is_mounted(mounts: &[Mount], point: &Path) -> bool {
    mounts
        .iter()
        .any(|mount| mount.point == point && !mount.is_self_bind_mount(mounts))
}

/// Decodes a path. The kernel writes special characters as `\` and three octal digits.
fn unescape(text: &str) -> PathBuf {
    let mut parts = text.split('\\');
    let mut bytes = parts.next().unwrap_or_default().as_bytes().to_vec();
    for part in parts {
        if let Some((digits, rest)) = part.split_at_checked(3)
            && let Ok(byte) = u8::from_str_radix(digits, 8)
        {
            bytes.push(byte);
            bytes.extend_from_slice(rest.as_bytes());
        } else {
            bytes.extend_from_slice(part.as_bytes());
        }
    }
    PathBuf::from(OsString::from_vec(bytes))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_volume_listed_in_fstab_must_be_mounted() {
        let fstab = r"
            # /dev/sdz1 /srv ext4 defaults 0 2
            UUID=1 / ext4 errors=remount-ro 0 1
            UUID=2 none swap sw 0 0
            UUID=3 /mnt/my\040disk ext4 nofail 0 2
            LABEL=data /var/lib/quorate/ ext4 nofail 0 2";
        let mounts = ["28 1 254:0 / / rw - ext4 /dev/vda rw"];
        let mut mounts: Vec<Mount> = mounts.into_iter().filter_map(Mount::parse).collect();
        let missing = |mounts: &[Mount], path| find_unmounted(fstab, mounts, Path::new(path));

        let data_volume = Some(PathBuf::from("/var/lib/quorate"));
        assert_eq!(missing(&mounts, "/var/lib/quorate"), data_volume);
        assert_eq!(missing(&mounts, "/var/lib/quorate/guard"), data_volume);
        let spaces = Some(PathBuf::from("/mnt/my disk"));
        assert_eq!(missing(&mounts, "/mnt/my disk/data"), spaces);
        for path in ["/srv/data", "/var/lib", "/var/lib/quorate2", "/none"] {
            assert_eq!(missing(&mounts, path), None, "{path}");
        }

        let service = "29 28 254:0 /var/lib/quorate /var/lib/quorate rw - ext4 /dev/vda rw";
        mounts.extend(Mount::parse(service));
        assert_eq!(missing(&mounts, "/var/lib/quorate"), data_volume);

        let mounted = "30 28 8:1 / /var/lib/quorate rw - ext4 /dev/sda1 rw";
        mounts.extend(Mount::parse(mounted));
        assert_eq!(missing(&mounts, "/var/lib/quorate"), None);
    }

    #[test]
    fn mount_lookup_skips_shadowed_mounts() {
        let mounts = [
            "28 1 254:0 / / rw - ext4 /dev/vda rw",
            "40 28 0:40 / /data rw - tmpfs one rw",
            r"41 28 8:1 / /data\040set rw shared:3 - xfs /dev/sda1 rw",
            "42 40 8:2 /b /data rw - ext4 /dev/sda2 rw",
            "43 28 0:41 / /mnt/inner rw - tmpfs hidden rw",
            "44 28 8:3 / /mnt rw - ext4 /dev/sda3 rw",
        ];
        let mounts: Vec<Mount> = mounts.into_iter().filter_map(Mount::parse).collect();

        for (path, id) in [
            ("/data/x", 42),
            ("/data set/x", 41),
            ("/database", 28),
            ("/mnt/inner/x", 44),
        ] {
            let found = Mount::containing(&mounts, Path::new(path)).unwrap();
            assert_eq!(found.id, id, "{path}");
        }
    }
}
