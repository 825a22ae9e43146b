//! Runs the durability check against mount tables and a mock sysfs.

use std::os::unix::fs::symlink;

use super::*;
use crate::disk::write_atomically;

use Verdict::{Safe, Unknown, Unsafe};

/// A block device as sysfs describes it.
struct Disk {
    name: &'static str,
    attributes: &'static [(&'static str, &'static str)],
    backed_by: &'static [&'static str],
}

struct Case {
    /// The lines of `mountinfo` that follow [`ROOT`].
    mounts: &'static str,
    path: &'static str,
    expected: Verdict,
}

/// The expected result, with a fragment of the reason.
enum Verdict {
    Safe,
    Unsafe(&'static str),
    /// The storage can't be verified, so the operator is allowed to override the check.
    Unknown(&'static str),
}

const DISKS: [Disk; 17] = [
    Disk {
        name: "sda",
        attributes: &[("dev", "8:0")],
        backed_by: &[],
    },
    Disk {
        name: "sda/sda1",
        attributes: &[("dev", "8:1"), ("partition", "1")],
        backed_by: &[],
    },
    Disk {
        name: "zram0",
        attributes: &[("dev", "252:0")],
        backed_by: &[],
    },
    Disk {
        name: "zram0/zram0p1",
        attributes: &[("dev", "252:1"), ("partition", "1")],
        backed_by: &[],
    },
    Disk {
        name: "ram1",
        attributes: &[("dev", "1:1")],
        backed_by: &[],
    },
    Disk {
        name: "sdb",
        attributes: &[("dev", "8:16"), ("device/model", "scsi_debug")],
        backed_by: &[],
    },
    Disk {
        name: "nbd0",
        attributes: &[("dev", "43:0")],
        backed_by: &[],
    },
    // `/etc` is a tmpfs in the test of the loop devices.
    Disk {
        name: "loop0",
        attributes: &[("dev", "7:0"), ("loop/backing_file", "/etc/passwd")],
        backed_by: &[],
    },
    Disk {
        name: "loop1",
        attributes: &[("dev", "7:1"), ("loop/backing_file", "/proc/version")],
        backed_by: &[],
    },
    Disk {
        name: "loop2",
        attributes: &[("dev", "7:2"), ("loop/backing_file", "/overlay (deleted)")],
        backed_by: &[],
    },
    Disk {
        name: "dm-0",
        attributes: &[
            ("dev", "253:0"),
            ("dm/name", "luks-1"),
            ("dm/uuid", "CRYPT-LUKS2-1"),
        ],
        backed_by: &["sda"],
    },
    Disk {
        name: "dm-1",
        attributes: &[("dev", "253:1"), ("dm/uuid", "LVM-1")],
        backed_by: &["dm-0", "zram0"],
    },
    // The root of a live system, and an LVM volume on two disks.
    Disk {
        name: "dm-2",
        attributes: &[("dev", "253:2"), ("dm/uuid", "")],
        backed_by: &["sda", "dm-0"],
    },
    Disk {
        name: "dm-3",
        attributes: &[("dev", "253:3"), ("dm/uuid", "LVM-2")],
        backed_by: &["sda", "dm-0"],
    },
    Disk {
        name: "sdc",
        attributes: &[
            ("dev", "8:32"),
            ("queue/write_cache", "write through"),
            ("device/scsi_disk/2:0:0:0/cache_type", "write back"),
        ],
        backed_by: &[],
    },
    Disk {
        name: "vda",
        attributes: &[
            ("dev", "254:0"),
            ("queue/write_cache", "write back"),
            ("cache_type", "write back"),
        ],
        backed_by: &[],
    },
    Disk {
        name: "sdd",
        attributes: &[("dev", "8:48")],
        backed_by: &[],
    },
];

/// The devices of each btrfs.
const BTRFS: [(&str, &[&str]); 2] = [("one", &["dm-0", "sdd"]), ("two", &["sda", "zram0"])];

const ROOT: &str = "28 1 254:0 / / rw,relatime - ext4 /dev/vda rw,discard\n";

const CASES: [Case; 45] = [
    Case {
        mounts: "",
        path: "/var/lib/quorate",
        expected: Safe,
    },
    // A Docker volume and a Kubernetes volume.
    Case {
        mounts: "29 28 8:1 /var/lib/docker/volumes/q/_data /q rw,relatime master:1 - ext4 \
                 /dev/sda1 rw",
        path: "/q",
        expected: Safe,
    },
    Case {
        mounts: "29 28 253:3 / /q rw,relatime - xfs /dev/longhorn/pvc-1 rw,attr2,inode64,noquota",
        path: "/q",
        expected: Safe,
    },
    Case {
        mounts: "29 28 8:1 / /q rw - fuseblk /dev/sda1 rw,user_id=0,allow_other",
        path: "/q",
        expected: Safe,
    },
    Case {
        mounts: "29 28 0:33 / /q rw,noatime shared:9 - zfs tank/quorate rw,xattr,noacl",
        path: "/q",
        expected: Safe,
    },
    Case {
        mounts: "29 28 0:27 /@ /q rw shared:1 - btrfs /dev/mapper/luks-1 rw,ssd,subvol=/@",
        path: "/q",
        expected: Safe,
    },
    Case {
        mounts: "29 28 0:27 /@ /q rw shared:1 - btrfs /dev/sda rw,ssd",
        path: "/q",
        expected: Unsafe("zram0 is a RAM disk"),
    },
    Case {
        mounts: "29 28 0:27 /@ /q rw shared:1 - btrfs /dev/root rw,ssd",
        path: "/q",
        expected: Unsafe("zram0 is a RAM disk"),
    },
    // The overlay that `raspi-config` sets up, in its current and its older form.
    Case {
        mounts: "30 28 0:24 / / rw,relatime shared:1 - overlay overlayroot rw,\
                 lowerdir=/media/root-ro,upperdir=/media/root-rw/overlay,\
                 workdir=/media/root-rw/overlay-workdir/_\n\
                 31 30 0:23 / /media/root-rw rw,relatime shared:2 - tmpfs tmpfs-root rw\n\
                 32 30 179:2 / /media/root-ro ro,relatime shared:3 - ext4 /dev/mmcblk0p2 ro",
        path: "/var/lib/quorate",
        expected: Unsafe("the overlay on / keeps all changes in memory (tmpfs on /media/root-rw)"),
    },
    Case {
        mounts: "30 28 0:18 / / rw,noatime shared:1 - overlay overlay rw,lowerdir=/lower,\
                 upperdir=/upper/data,workdir=/upper/work",
        path: "/var/lib/quorate",
        expected: Unknown("the overlay on / may be in memory"),
    },
    // The same overlay for a separate disk, and through a bind mount.
    Case {
        mounts: "30 28 0:24 / /data rw - overlay data rw,lowerdir=/ro,upperdir=/rw/overlay,\
                 workdir=/rw/work\n\
                 31 28 0:23 / /rw rw - tmpfs tmpfs rw\n\
                 32 28 0:24 /quorate /q rw - overlay data rw,lowerdir=/ro,upperdir=/rw/overlay,\
                 workdir=/rw/work",
        path: "/q/data",
        expected: Unsafe("the overlay on /q keeps all changes in memory (tmpfs on /rw)"),
    },
    // The upper directory's mount is shadowed by another mount.
    Case {
        mounts: "30 28 0:24 / /q rw - overlay o rw,lowerdir=/ro,upperdir=/rw/overlay,\
                 workdir=/rw/work\n\
                 31 28 0:23 / /rw rw - tmpfs tmpfs rw\n\
                 32 31 8:1 / /rw rw - ext4 /dev/sda1 rw",
        path: "/q",
        expected: Unsafe("in memory (tmpfs on /rw)"),
    },
    // An overlay on an overlay.
    Case {
        mounts: "30 28 0:24 / /a rw - overlay a rw,lowerdir=/ro,upperdir=/rw/a,workdir=/rw/work\n\
                 31 28 0:23 / /rw rw - tmpfs tmpfs rw\n\
                 32 28 0:25 / /q rw - overlay b rw,lowerdir=/ro,upperdir=/a/b,workdir=/a/work",
        path: "/q",
        expected: Unsafe("the overlay on /q keeps all changes in memory (the overlay on /a keeps"),
    },
    Case {
        mounts: "30 28 0:24 / /q rw - overlay o rw,lowerdir=/l,upperdir=/a\\040b\\054c/d,\
                 workdir=/w\n\
                 31 28 0:23 / /a\\040b,c rw - tmpfs tmpfs rw",
        path: "/q",
        expected: Unsafe("tmpfs on /a b,c"),
    },
    Case {
        mounts: "30 28 0:24 / /q rw - overlay o rw,lowerdir=/l,upperdir=/u,workdir=/w,volatile",
        path: "/q",
        expected: Unsafe("`volatile`"),
    },
    Case {
        mounts: "30 28 0:24 / /q rw - overlay o rw,lowerdir=/l,upperdir=/u,workdir=/w",
        path: "/q",
        expected: Unknown("the overlay on /q may be in memory"),
    },
    Case {
        mounts: "30 28 0:24 / /q ro - overlay o ro,lowerdir=/l:/m",
        path: "/q",
        expected: Unknown("the overlay on /q may be in memory"),
    },
    Case {
        mounts: "29 28 0:24 / /dev/shm rw,nosuid,nodev shared:4 - tmpfs tmpfs rw",
        path: "/dev/shm/q",
        expected: Unsafe("in memory"),
    },
    Case {
        mounts: "29 28 0:24 / /q rw - ramfs none rw",
        path: "/q",
        expected: Unsafe("in memory"),
    },
    Case {
        mounts: "29 28 252:0 / /q rw - ext4 /dev/zram0 rw",
        path: "/q",
        expected: Unsafe("zram0 is a RAM disk"),
    },
    Case {
        mounts: "29 28 252:1 / /q rw - ext4 /dev/zram0p1 rw",
        path: "/q",
        expected: Unsafe("zram0 is a RAM disk"),
    },
    Case {
        mounts: "29 28 1:1 / /q rw - ext2 /dev/ram1 rw",
        path: "/q",
        expected: Unsafe("ram1 is a RAM disk"),
    },
    Case {
        mounts: "29 28 8:16 / /q rw - ext4 /dev/sdb rw",
        path: "/q",
        expected: Unsafe("sdb is a RAM disk"),
    },
    Case {
        mounts: "29 28 8:32 / /q rw - ext4 /dev/sdc rw",
        path: "/q",
        expected: Unsafe("does not flush the write cache of sdc"),
    },
    Case {
        mounts: "29 28 43:0 / /q rw - ext4 /dev/nbd0 rw",
        path: "/q",
        expected: Unknown("cannot determine where nbd0 stores data"),
    },
    Case {
        mounts: "29 28 8:99 / /q rw - ext4 /dev/sdz rw",
        path: "/q",
        expected: Unknown("cannot identify the disk that holds /q"),
    },
    Case {
        mounts: "29 28 7:0 / /q rw - ext4 /dev/loop0 rw\n\
                 30 28 0:30 / /etc rw - tmpfs tmpfs rw",
        path: "/q",
        expected: Unsafe("loop0 is backed by /etc/passwd, and tmpfs on /etc is in memory"),
    },
    Case {
        mounts: "29 28 7:1 / /q rw - ext4 /dev/loop1 rw",
        path: "/q",
        expected: Safe,
    },
    Case {
        mounts: "29 28 7:2 / /q rw - ext4 /dev/loop2 rw",
        path: "/q",
        expected: Unknown("cannot determine where loop2 stores data"),
    },
    Case {
        mounts: "29 28 253:0 / /q rw - ext4 /dev/dm-0 rw",
        path: "/q",
        expected: Safe,
    },
    Case {
        mounts: "29 28 253:1 / /q rw - ext4 /dev/dm-1 rw",
        path: "/q",
        expected: Unsafe("dm-1 is backed by another device, and zram0 is"),
    },
    Case {
        mounts: "29 28 253:2 / /q rw - ext4 /dev/dm-2 rw",
        path: "/q",
        expected: Unknown("cannot determine where dm-2 stores data"),
    },
    Case {
        mounts: "29 28 8:1 / /q rw - ext4 /dev/sda1 rw,nobarrier",
        path: "/q",
        expected: Unsafe("`nobarrier`"),
    },
    Case {
        mounts: "29 28 8:1 / /q rw - ext3 /dev/sda1 rw,barrier=0",
        path: "/q",
        expected: Unsafe("`barrier=0`"),
    },
    Case {
        mounts: "29 28 0:27 / /q rw - btrfs /dev/sdd rw,nobarrier,ssd",
        path: "/q",
        expected: Unsafe("`nobarrier`"),
    },
    Case {
        mounts: "29 28 8:1 / /q rw - f2fs /dev/sda1 rw,fsync_mode=nobarrier",
        path: "/q",
        expected: Unsafe("`fsync_mode=nobarrier`"),
    },
    Case {
        mounts: "29 28 8:1 / /q rw - f2fs /dev/sda1 rw,checkpoint=disable:0",
        path: "/q",
        expected: Unsafe("`checkpoint=disable:0`"),
    },
    Case {
        mounts: "29 28 0:45 / /q rw - nfs4 nas:/q rw,vers=4.2,hard,proto=tcp",
        path: "/q",
        expected: Unsafe("is a network file system"),
    },
    Case {
        mounts: "29 28 0:45 / /q rw - fuse.glusterfs gfs1:/q rw,user_id=0",
        path: "/q",
        expected: Unsafe("is a network file system"),
    },
    Case {
        mounts: "29 28 0:45 / /q rw - fuse.mergerfs a:b rw,user_id=0",
        path: "/q",
        expected: Unknown("unrecognized file system"),
    },
    Case {
        mounts: "29 28 0:45 / /q rw - virtiofs shared rw",
        path: "/q",
        expected: Unknown("unrecognized file system"),
    },
    Case {
        mounts: "29 28 0:45 / /q rw - aufs none rw,si=1",
        path: "/q",
        expected: Unknown("the aufs on /q may be in memory"),
    },
    Case {
        mounts: "29 28 0:50 / /q rw - ecryptfs /e/.Private rw,ecryptfs_sig=1\n\
                 30 28 0:30 / /e rw - tmpfs t rw",
        path: "/q",
        expected: Unsafe("tmpfs on /e is in memory"),
    },
    Case {
        mounts: "29 28 0:50 / /q rw - ecryptfs /home/.Private rw,ecryptfs_sig=1",
        path: "/q",
        expected: Safe,
    },
    Case {
        mounts: "30 28 0:30 / /mnt rw - tmpfs t rw\n\
                 31 30 8:1 / /mnt/q rw - ext4 /dev/sda1 rw",
        path: "/mnt/q/data",
        expected: Safe,
    },
];

/// Creates a mock sysfs for [`DISKS`] and [`BTRFS`]. As under Podman, it lacks `dev/block`.
fn create_sys(sys: &Path) {
    let blocks = sys.join("block");
    fs::create_dir_all(sys.join("class/block")).unwrap();

    for Disk {
        name,
        attributes,
        backed_by,
    } in DISKS
    {
        let dir = blocks.join(name);
        fs::create_dir_all(dir.join("slaves")).unwrap();
        for (file, text) in attributes {
            let file = dir.join(file);
            fs::create_dir_all(file.parent().unwrap()).unwrap();
            write_atomically(&file, &[text.as_bytes(), b"\n"]).unwrap();
        }
        for part in backed_by {
            symlink(blocks.join(part), dir.join("slaves").join(part)).unwrap();
        }
        symlink(&dir, sys.join("class/block").join(dir.file_name().unwrap())).unwrap();
    }

    for (id, disks) in BTRFS {
        let dir = sys.join("fs/btrfs").join(id).join("devices");
        fs::create_dir_all(&dir).unwrap();
        for disk in disks {
            symlink(blocks.join(disk), dir.join(disk)).unwrap();
        }
    }
}

#[test]
fn storage_that_can_lose_synced_files_is_refused() {
    let sys = tempfile::tempdir().unwrap();
    create_sys(sys.path());

    for Case {
        mounts,
        path,
        expected,
    } in CASES
    {
        let host = Host::new(&format!("{ROOT}{mounts}"), sys.path());
        let result = host.check(Path::new(path), LAYERS_MAX);
        let is_expected = match (expected, &result) {
            (Safe, Ok(())) => true,
            (Unsafe(reason), Err(risk)) => risk.is_certain && risk.reason.contains(reason),
            (Unknown(reason), Err(risk)) => !risk.is_certain && risk.reason.contains(reason),
            _ => false,
        };
        assert!(is_expected, "{mounts}: {result:?}");
    }
}

#[test]
fn a_btrfs_is_found_by_its_device_in_a_container() {
    let sys = tempfile::tempdir().unwrap();
    create_sys(sys.path());
    fs::remove_dir_all(sys.path().join("fs")).unwrap();

    for (source, is_found) in [("mapper/luks-1", true), ("sdz", false)] {
        let line = format!("28 1 0:27 /@ / rw - btrfs /dev/{source} rw");
        let host = Host::new(&line, sys.path());
        let found = host.check(Path::new("/q"), LAYERS_MAX);
        assert_eq!(found.is_ok(), is_found, "{source}: {found:?}");
    }
}

#[test]
fn a_container_without_an_overlay_needs_a_volume() {
    let mounts = "28 1 8:1 /var/lib/docker/vfs/dir/1 / rw - ext4 /dev/sda1 rw\n\
                  29 28 8:1 /var/lib/docker/volumes/q/_data /q rw - ext4 /dev/sda1 rw";
    let host = Host::new(mounts, Path::new("/sys"));
    assert_eq!(host.check_volume(Path::new("/q/data")), Ok(()));
    let result = host.check_volume(Path::new("/var/lib/quorate"));
    assert!(!result.unwrap_err().is_certain);

    // A virtual machine built from a container image looks like a container, but needs no volume.

    let host = Host::new(ROOT, Path::new("/sys"));
    assert_eq!(host.check_volume(Path::new("/var/lib/quorate")), Ok(()));
}
