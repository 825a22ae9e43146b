use std::os::unix::fs::symlink;

use super::*;
use crate::disk::write_atomically;

type Texts<T> = &'static [T];
type Disk = (
    &'static str,
    Texts<(&'static str, &'static str)>,
    Texts<&'static str>,
);

/// The disks of the machines below, as `/sys` describes them: name, files and parts.
const DISKS: [Disk; 17] = [
    ("sda", &[("dev", "8:0")], &[]),
    ("sda/sda1", &[("dev", "8:1"), ("partition", "1")], &[]),
    ("zram0", &[("dev", "252:0")], &[]),
    (
        "zram0/zram0p1",
        &[("dev", "252:1"), ("partition", "1")],
        &[],
    ),
    ("ram1", &[("dev", "1:1")], &[]),
    (
        "sdb",
        &[("dev", "8:16"), ("device/model", "scsi_debug")],
        &[],
    ),
    ("nbd0", &[("dev", "43:0")], &[]),
    // `/etc` is a tmpfs in the test of the loop devices.
    (
        "loop0",
        &[("dev", "7:0"), ("loop/backing_file", "/etc/passwd")],
        &[],
    ),
    (
        "loop1",
        &[("dev", "7:1"), ("loop/backing_file", "/proc/version")],
        &[],
    ),
    (
        "loop2",
        &[("dev", "7:2"), ("loop/backing_file", "/overlay (deleted)")],
        &[],
    ),
    (
        "dm-0",
        &[
            ("dev", "253:0"),
            ("dm/name", "luks-1"),
            ("dm/uuid", "CRYPT-LUKS2-1"),
        ],
        &["sda"],
    ),
    (
        "dm-1",
        &[("dev", "253:1"), ("dm/uuid", "LVM-1")],
        &["dm-0", "zram0"],
    ),
    // The root of a live system, and an LVM volume on two disks.
    (
        "dm-2",
        &[("dev", "253:2"), ("dm/uuid", "")],
        &["sda", "dm-0"],
    ),
    (
        "dm-3",
        &[("dev", "253:3"), ("dm/uuid", "LVM-2")],
        &["sda", "dm-0"],
    ),
    (
        "sdc",
        &[
            ("dev", "8:32"),
            ("queue/write_cache", "write through"),
            ("device/scsi_disk/2:0:0:0/cache_type", "write back"),
        ],
        &[],
    ),
    (
        "vda",
        &[
            ("dev", "254:0"),
            ("queue/write_cache", "write back"),
            ("cache_type", "write back"),
        ],
        &[],
    ),
    ("sdd", &[("dev", "8:48")], &[]),
];

/// The devices of each btrfs.
const BTRFS: [(&str, &[&str]); 2] = [("one", &["dm-0", "sdd"]), ("two", &["sda", "zram0"])];

const ROOT: &str = "28 1 254:0 / / rw,relatime - ext4 /dev/vda rw,discard\n";

/// More mounts of real machines, a file, and a part of the reason to refuse it. A reason in brackets is
/// one that the operator may overrule.
const CASES: [(&str, &str, &str); 45] = [
    ("", "/var/lib/quorate", ""),
    // A volume of Docker, and one of Kubernetes.
    (
        "29 28 8:1 /var/lib/docker/volumes/q/_data /q rw,relatime master:1 - ext4 /dev/sda1 rw",
        "/q",
        "",
    ),
    (
        "29 28 253:3 / /q rw,relatime - xfs /dev/longhorn/pvc-1 rw,attr2,inode64,noquota",
        "/q",
        "",
    ),
    (
        "29 28 8:1 / /q rw - fuseblk /dev/sda1 rw,user_id=0,allow_other",
        "/q",
        "",
    ),
    (
        "29 28 0:33 / /q rw,noatime shared:9 - zfs tank/quorate rw,xattr,noacl",
        "/q",
        "",
    ),
    (
        "29 28 0:27 /@ /q rw shared:1 - btrfs /dev/mapper/luks-1 rw,ssd,subvol=/@",
        "/q",
        "",
    ),
    (
        "29 28 0:27 /@ /q rw shared:1 - btrfs /dev/sda rw,ssd",
        "/q",
        "zram0 is a disk in memory",
    ),
    (
        "29 28 0:27 /@ /q rw shared:1 - btrfs /dev/root rw,ssd",
        "/q",
        "zram0 is a disk in memory",
    ),
    // A Raspberry Pi after `raspi-config`: today, and with its older script.
    (
        "30 28 0:24 / / rw,relatime shared:1 - overlay overlayroot rw,lowerdir=/media/root-ro,upperdir=/media/root-rw/overlay,workdir=/media/root-rw/overlay-workdir/_\n\
         31 30 0:23 / /media/root-rw rw,relatime shared:2 - tmpfs tmpfs-root rw\n\
         32 30 179:2 / /media/root-ro ro,relatime shared:3 - ext4 /dev/mmcblk0p2 ro",
        "/var/lib/quorate",
        "the overlay on / keeps all changes in memory (tmpfs on /media/root-rw)",
    ),
    (
        "30 28 0:18 / / rw,noatime shared:1 - overlay overlay rw,lowerdir=/lower,upperdir=/upper/data,workdir=/upper/work",
        "/var/lib/quorate",
        "[the overlay on / may be in memory]",
    ),
    // The same overlay for a separate disk, and through a bind mount.
    (
        "30 28 0:24 / /data rw - overlay data rw,lowerdir=/ro,upperdir=/rw/overlay,workdir=/rw/work\n\
         31 28 0:23 / /rw rw - tmpfs tmpfs rw\n\
         32 28 0:24 /quorate /q rw - overlay data rw,lowerdir=/ro,upperdir=/rw/overlay,workdir=/rw/work",
        "/q/data",
        "the overlay on /q keeps all changes in memory (tmpfs on /rw)",
    ),
    // The changes are below another mount.
    (
        "30 28 0:24 / /q rw - overlay o rw,lowerdir=/ro,upperdir=/rw/overlay,workdir=/rw/work\n\
         31 28 0:23 / /rw rw - tmpfs tmpfs rw\n32 31 8:1 / /rw rw - ext4 /dev/sda1 rw",
        "/q",
        "in memory (tmpfs on /rw)",
    ),
    // An overlay on an overlay.
    (
        "30 28 0:24 / /a rw - overlay a rw,lowerdir=/ro,upperdir=/rw/a,workdir=/rw/work\n\
         31 28 0:23 / /rw rw - tmpfs tmpfs rw\n\
         32 28 0:25 / /q rw - overlay b rw,lowerdir=/ro,upperdir=/a/b,workdir=/a/work",
        "/q",
        "the overlay on /q keeps all changes in memory (the overlay on /a keeps",
    ),
    (
        r"30 28 0:24 / /q rw - overlay o rw,lowerdir=/l,upperdir=/a\040b\054c/d,workdir=/w
31 28 0:23 / /a\040b,c rw - tmpfs tmpfs rw",
        "/q",
        "tmpfs on /a b,c",
    ),
    (
        "30 28 0:24 / /q rw - overlay o rw,lowerdir=/l,upperdir=/u,workdir=/w,volatile",
        "/q",
        "`volatile`",
    ),
    (
        "30 28 0:24 / /q rw - overlay o rw,lowerdir=/l,upperdir=/u,workdir=/w",
        "/q",
        "[the overlay on /q may be in memory]",
    ),
    (
        "30 28 0:24 / /q ro - overlay o ro,lowerdir=/l:/m",
        "/q",
        "[the overlay on /q may be in memory]",
    ),
    (
        "29 28 0:24 / /dev/shm rw,nosuid,nodev shared:4 - tmpfs tmpfs rw",
        "/dev/shm/q",
        "in memory",
    ),
    ("29 28 0:24 / /q rw - ramfs none rw", "/q", "in memory"),
    (
        "29 28 252:0 / /q rw - ext4 /dev/zram0 rw",
        "/q",
        "zram0 is a disk in memory",
    ),
    (
        "29 28 252:1 / /q rw - ext4 /dev/zram0p1 rw",
        "/q",
        "zram0 is a disk in memory",
    ),
    (
        "29 28 1:1 / /q rw - ext2 /dev/ram1 rw",
        "/q",
        "ram1 is a disk in memory",
    ),
    (
        "29 28 8:16 / /q rw - ext4 /dev/sdb rw",
        "/q",
        "sdb is a disk in memory",
    ),
    (
        "29 28 8:32 / /q rw - ext4 /dev/sdc rw",
        "/q",
        "does not flush the write cache of sdc",
    ),
    (
        "29 28 43:0 / /q rw - ext4 /dev/nbd0 rw",
        "/q",
        "[cannot see where nbd0 stores data]",
    ),
    (
        "29 28 8:99 / /q rw - ext4 /dev/sdz rw",
        "/q",
        "[cannot see the disk of /q]",
    ),
    (
        "29 28 7:0 / /q rw - ext4 /dev/loop0 rw\n30 28 0:30 / /etc rw - tmpfs tmpfs rw",
        "/q",
        "loop0 is the file /etc/passwd, and tmpfs on /etc is in memory",
    ),
    ("29 28 7:1 / /q rw - ext4 /dev/loop1 rw", "/q", ""),
    (
        "29 28 7:2 / /q rw - ext4 /dev/loop2 rw",
        "/q",
        "[cannot see where loop2 stores data]",
    ),
    ("29 28 253:0 / /q rw - ext4 /dev/dm-0 rw", "/q", ""),
    (
        "29 28 253:1 / /q rw - ext4 /dev/dm-1 rw",
        "/q",
        "dm-1 uses another device, and zram0 is",
    ),
    (
        "29 28 253:2 / /q rw - ext4 /dev/dm-2 rw",
        "/q",
        "[cannot see where dm-2 stores data]",
    ),
    (
        "29 28 8:1 / /q rw - ext4 /dev/sda1 rw,nobarrier",
        "/q",
        "`nobarrier`",
    ),
    (
        "29 28 8:1 / /q rw - ext3 /dev/sda1 rw,barrier=0",
        "/q",
        "`barrier=0`",
    ),
    (
        "29 28 0:27 / /q rw - btrfs /dev/sdd rw,nobarrier,ssd",
        "/q",
        "`nobarrier`",
    ),
    (
        "29 28 8:1 / /q rw - f2fs /dev/sda1 rw,fsync_mode=nobarrier",
        "/q",
        "`fsync_mode=nobarrier`",
    ),
    (
        "29 28 8:1 / /q rw - f2fs /dev/sda1 rw,checkpoint=disable:0",
        "/q",
        "`checkpoint=disable:0`",
    ),
    (
        "29 28 0:45 / /q rw - nfs4 nas:/q rw,vers=4.2,hard,proto=tcp",
        "/q",
        "on another machine",
    ),
    (
        "29 28 0:45 / /q rw - fuse.glusterfs gfs1:/q rw,user_id=0",
        "/q",
        "on another machine",
    ),
    (
        "29 28 0:45 / /q rw - fuse.mergerfs a:b rw,user_id=0",
        "/q",
        "[does not know]",
    ),
    (
        "29 28 0:45 / /q rw - virtiofs shared rw",
        "/q",
        "[does not know]",
    ),
    (
        "29 28 0:45 / /q rw - aufs none rw,si=1",
        "/q",
        "[the aufs on /q may be in memory]",
    ),
    (
        "29 28 0:50 / /q rw - ecryptfs /e/.Private rw,ecryptfs_sig=1\n30 28 0:30 / /e rw - tmpfs t rw",
        "/q",
        "tmpfs on /e is in memory",
    ),
    (
        "29 28 0:50 / /q rw - ecryptfs /home/.Private rw,ecryptfs_sig=1",
        "/q",
        "",
    ),
    (
        "30 28 0:30 / /mnt rw - tmpfs t rw\n31 30 8:1 / /mnt/q rw - ext4 /dev/sda1 rw",
        "/mnt/q/data",
        "",
    ),
];

/// Creates the files of `/sys` that describe [`DISKS`] and [`BTRFS`]. As with Podman, `dev/block` has none.
fn create_sys(sys: &Path) {
    let blocks = sys.join("block");
    fs::create_dir_all(sys.join("class/block")).unwrap();
    for (name, files, parts) in DISKS {
        let dir = blocks.join(name);
        fs::create_dir_all(dir.join("slaves")).unwrap();
        for (file, text) in files {
            let file = dir.join(file);
            fs::create_dir_all(file.parent().unwrap()).unwrap();
            write_atomically(&file, &[text.as_bytes(), b"\n"]).unwrap();
        }
        for part in parts {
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
    for (mounts, path, expected) in CASES {
        let host = Host::new(&format!("{ROOT}{mounts}"), sys.path());
        let found = host.check(Path::new(path), LAYERS_MAX);
        let overruled = expected.strip_prefix('[');
        let reason = overruled.map_or(expected, |reason| reason.trim_end_matches(']'));
        match found {
            Ok(()) => assert_eq!(expected, "", "{mounts}"),
            Err(doubt) => assert!(
                !reason.is_empty()
                    && doubt.reason.contains(reason)
                    && doubt.is_certain == overruled.is_none(),
                "{mounts}: {doubt:?}"
            ),
        }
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
    let doubt = host.check_volume(Path::new("/var/lib/quorate"));
    assert!(!doubt.unwrap_err().is_certain);
    // A virtual machine that was made from an image of a container.
    let host = Host::new(ROOT, Path::new("/sys"));
    assert_eq!(host.check_volume(Path::new("/var/lib/quorate")), Ok(()));
}
