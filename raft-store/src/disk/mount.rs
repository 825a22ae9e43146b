//! Reads the table of mounts.

use std::{
    ffi::OsString,
    os::unix::ffi::OsStringExt as _,
    path::{Path, PathBuf},
};

/// A line of `/proc/self/mountinfo`.
#[derive(Debug)]
pub(super) struct Mount {
    id: u64,
    parent: u64,
    /// `major:minor`. The major number is 0 if the file system has no block device.
    pub(super) device: String,
    /// The directory of the file system that is mounted.
    pub(super) root: PathBuf,
    pub(super) point: PathBuf,
    /// The name of the file system, such as `ext4`.
    pub(super) kind: String,
    /// The device, or what the file system has instead.
    pub(super) source: PathBuf,
    /// The options of the mount and of the file system.
    pub(super) options: Vec<String>,
}

impl Mount {
    /// Parses a line such as `36 25 8:1 /dir /mnt rw,noatime shared:1 - ext4 /dev/sda1 rw,nobarrier`.
    pub(super) fn parse(line: &str) -> Option<Self> {
        let (mount, filesystem) = line.split_once(" - ")?;
        let mut mount = mount.split(' ');
        let (id, parent, device) = (mount.next()?, mount.next()?, mount.next()?);
        let (root, point, options) = (mount.next()?, mount.next()?, mount.next()?);
        let mut filesystem = filesystem.split(' ');
        let (kind, source) = (filesystem.next()?, filesystem.next()?);
        let all = options.split(',').chain(filesystem.next()?.split(','));
        Some(Self {
            id: id.parse().ok()?,
            parent: parent.parse().ok()?,
            device: device.to_owned(),
            root: unescape(root),
            point: unescape(point),
            kind: kind.to_owned(),
            source: unescape(source),
            options: all.map(str::to_owned).collect(),
        })
    }

    /// Returns the mount that has a file. Like the kernel, it goes from the root to the file, so that
    /// a mount below another one is not found.
    pub(super) fn of<'a>(mounts: &'a [Self], path: &Path) -> Option<&'a Self> {
        let is_root = |mount: &&Self| !mounts.iter().any(|above| mount.is_child_of(above));
        let mut found = mounts
            .iter()
            .filter(is_root)
            .find(|root| path.starts_with(&root.point))?;
        loop {
            let inner = mounts
                .iter()
                .filter(|inner| inner.is_child_of(found) && path.starts_with(&inner.point));
            match inner.min_by_key(|inner| inner.point.components().count()) {
                Some(inner) => found = inner,
                None => return Some(found),
            }
        }
    }

    /// Returns whether this only makes a directory writable for a service: it shows the same files as
    /// the mount above it. systemd does that for each of `ReadWritePaths=`.
    fn is_self_bind_mount(&self, mounts: &[Self]) -> bool {
        let mut above = mounts.iter().filter(|above| self.is_child_of(above));
        above.any(|above| {
            let inner = self.point.strip_prefix(&above.point);
            above.device == self.device
                && inner.is_ok_and(|inner| above.root.join(inner) == self.root)
        })
    }

    fn is_child_of(&self, other: &Self) -> bool {
        self.parent == other.id && self.id != other.id
    }

    /// Returns the directory in an option such as `upperdir=/dir`.
    pub(super) fn directory(&self, option: &str) -> Option<PathBuf> {
        let mut values = self.options.iter().filter_map(|text| {
            let value = text.strip_prefix(option)?;
            value.strip_prefix('=')
        });
        values.next().map(unescape)
    }
}

/// Returns the volume that `/etc/fstab` has for a file, if it is not mounted. Below it, there may be
/// old files from the time before it was added.
pub(super) fn missing(fstab: &str, mounts: &[Mount], path: &Path) -> Option<PathBuf> {
    let points = fstab.lines().filter_map(|line| {
        let mut fields = line.split_whitespace();
        let is_comment = fields.next()?.starts_with('#');
        let point = unescape(fields.next()?);
        let is_above = path.starts_with(&point) && point.is_absolute();
        (is_above && !is_comment).then_some(point)
    });
    let is_mounted = |point: &PathBuf| {
        let mut at_point = mounts.iter().filter(|mount| mount.point == *point);
        at_point.any(|mount| !mount.is_self_bind_mount(mounts))
    };
    points.into_iter().find(|point| !is_mounted(point))
}

/// Decodes a path. The kernel writes special characters as `\` and three octal digits.
fn unescape(text: &str) -> PathBuf {
    let mut parts = text.split('\\');
    let mut bytes = parts.next().unwrap_or_default().as_bytes().to_vec();
    for part in parts {
        let code = part
            .get(..3)
            .and_then(|code| u8::from_str_radix(code, 8).ok());
        bytes.extend(code);
        let rest = if code.is_some() {
            part.get(3..)
        } else {
            Some(part)
        };
        bytes.extend_from_slice(rest.unwrap_or_default().as_bytes());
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
        let missing = |mounts: &[Mount], path| missing(fstab, mounts, Path::new(path));
        let late = Some(PathBuf::from("/var/lib/quorate"));
        assert_eq!(missing(&mounts, "/var/lib/quorate"), late);
        assert_eq!(missing(&mounts, "/var/lib/quorate/guard"), late);
        let spaces = Some(PathBuf::from("/mnt/my disk"));
        assert_eq!(missing(&mounts, "/mnt/my disk/data"), spaces);
        for path in ["/srv/data", "/var/lib", "/var/lib/quorate2", "/none"] {
            assert_eq!(missing(&mounts, path), None, "{path}");
        }
        let service = "29 28 254:0 /var/lib/quorate /var/lib/quorate rw - ext4 /dev/vda rw";
        mounts.extend(Mount::parse(service));
        assert_eq!(missing(&mounts, "/var/lib/quorate"), late);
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
            let found = Mount::of(&mounts, Path::new(path)).unwrap();
            assert_eq!(found.id, id, "{path}");
        }
    }
}
