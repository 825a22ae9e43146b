//! Tests the system calls that RocksDB and a node rely on.

use std::{
    collections::BTreeSet,
    fs::{self, File, OpenOptions, Permissions, TryLockError},
    io::{ErrorKind, Read as _, Write as _},
    os::unix::{
        fs::{
            FileExt as _, FileTypeExt as _, MetadataExt as _, OpenOptionsExt as _,
            PermissionsExt as _, symlink,
        },
        net::{UnixListener, UnixStream},
    },
    process::{Command, Stdio},
};

use crate::test_mount::TestMount;
use lossyfs::{Mount, Options, Survival};
use rustix::{
    fs::{FallocateFlags, Mode, OFlags, RenameFlags, fallocate, renameat_with},
    io::Errno,
};
use test_kit::wait_for_blocking;

#[test]
#[ignore = "needs FUSE"]
fn open_flags_work() {
    let disk = TestMount::start(Options::default());
    disk.create("file").write_all(b"first").unwrap();
    let duplicate = OpenOptions::new()
        .write(true)
        .create_new(true)
        .open(disk.path("file"));
    assert_eq!(duplicate.unwrap_err().kind(), ErrorKind::AlreadyExists);

    let mut log = OpenOptions::new()
        .append(true)
        .open(disk.path("file"))
        .unwrap();
    let mut other = OpenOptions::new()
        .append(true)
        .open(disk.path("file"))
        .unwrap();
    log.write_all(b" second").unwrap();
    other.write_all(b" third").unwrap();
    assert_eq!(disk.read("file").unwrap(), b"first second third");

    File::create(disk.path("file")).unwrap();
    assert_eq!(disk.read("file").unwrap(), b"");

    let missing = File::open(disk.path("missing")).unwrap_err();
    assert_eq!(missing.kind(), ErrorKind::NotFound);

    let before = disk.control.stats().fsyncs;
    let mut synced = OpenOptions::new()
        .write(true)
        .custom_flags(i32::try_from(OFlags::DSYNC.bits()).unwrap())
        .open(disk.path("file"))
        .unwrap();
    synced.write_all(b"durable").unwrap();
    assert_eq!(
        disk.control.stats().fsyncs,
        before + 1,
        "O_DSYNC is an fsync"
    );
}

#[test]
#[ignore = "needs FUSE"]
fn sparse_files_support_writes_truncation_and_fallocate() {
    let disk = TestMount::start(Options::default());
    let file = disk.create("file");
    file.write_all_at(b"end", 10_000).unwrap();
    file.write_all_at(b"start", 0).unwrap();
    let mut bytes = [1; 12];
    assert_eq!(file.read_at(&mut bytes, 9_996).unwrap(), 7);
    assert_eq!(&bytes[..7], b"\0\0\0\0end");

    file.set_len(10_001).unwrap();
    file.set_len(20_000).unwrap();
    assert_eq!(file.metadata().unwrap().len(), 20_000);
    assert_eq!(file.read_at(&mut bytes, 9_999).unwrap(), 12);
    assert_eq!(
        &bytes, b"\0e\0\0\0\0\0\0\0\0\0\0",
        "truncated bytes should read as zero"
    );

    fallocate(&file, FallocateFlags::KEEP_SIZE, 0, 1 << 20).unwrap();
    assert_eq!(file.metadata().unwrap().len(), 20_000);
    assert_eq!(file.metadata().unwrap().blocks(), (1 << 20) / 512);
    fallocate(&file, FallocateFlags::empty(), 0, 2 << 20).unwrap();
    assert_eq!(file.metadata().unwrap().len(), 2 << 20);

    let punch = FallocateFlags::PUNCH_HOLE | FallocateFlags::KEEP_SIZE;
    fallocate(&file, punch, 0, 1 << 20).unwrap();
    assert_eq!(disk.read("file").unwrap(), vec![0; 2 << 20]);

    let error = fallocate(&file, FallocateFlags::COLLAPSE_RANGE, 0, 4096).unwrap_err();
    assert_eq!(error, Errno::OPNOTSUPP);
}

#[test]
#[ignore = "needs FUSE"]
fn rename_follows_posix_and_supports_noreplace() {
    let disk = TestMount::start(Options::default());
    let rename = |from: &str, to: &str| fs::rename(disk.path(from), disk.path(to));
    for (name, bytes) in [("a", b"a"), ("b", b"b")] {
        disk.create(name).write_all(bytes).unwrap();
    }

    let root = File::open(disk.root()).unwrap();
    let error = renameat_with(&root, "a", &root, "b", RenameFlags::NOREPLACE).unwrap_err();
    assert_eq!(error, Errno::EXIST);
    renameat_with(&root, "a", &root, "c", RenameFlags::NOREPLACE).unwrap();
    let error = renameat_with(&root, "b", &root, "c", RenameFlags::EXCHANGE).unwrap_err();
    assert_eq!(error, Errno::INVAL);

    let mut replaced = File::open(disk.path("b")).unwrap();
    rename("c", "b").unwrap();
    assert_eq!(disk.read("b").unwrap(), b"a");
    let mut bytes = String::new();
    replaced.read_to_string(&mut bytes).unwrap();
    assert_eq!(
        bytes, "b",
        "a replaced file should stay readable while open"
    );

    fs::create_dir_all(disk.path("empty")).unwrap();
    fs::create_dir_all(disk.path("full/inner")).unwrap();
    assert_eq!(
        rename("empty", "full").unwrap_err().kind(),
        ErrorKind::DirectoryNotEmpty
    );
    assert_eq!(
        rename("b", "empty").unwrap_err().kind(),
        ErrorKind::IsADirectory
    );
    assert_eq!(
        rename("empty", "b").unwrap_err().kind(),
        ErrorKind::NotADirectory
    );
    assert!(rename("full", "full/inner/itself").is_err());

    rename("full", "empty").unwrap();
    assert!(disk.path("empty/inner").is_dir());
    assert!(!disk.path("full").exists());
}

#[test]
#[ignore = "needs FUSE"]
fn a_file_exists_while_it_has_a_name_or_is_open() {
    let disk = TestMount::start(Options::default());
    let mut file = disk.create("one");
    fs::hard_link(disk.path("one"), disk.path("two")).unwrap();
    assert_eq!(file.metadata().unwrap().nlink(), 2);
    fs::remove_file(disk.path("one")).unwrap();
    assert_eq!(file.metadata().unwrap().nlink(), 1);

    fs::remove_file(disk.path("two")).unwrap();
    file.write_all(&[7; 9000]).unwrap();
    file.sync_all().unwrap();
    let mut bytes = [0; 10];
    file.read_exact_at(&mut bytes, 8990).unwrap();
    assert_eq!(bytes, [7; 10]);
    assert_eq!(disk.control.stats().used_bytes, 3 * 4096);

    drop(file);
    // The kernel reports the last close with a delay.
    let is_freed = || disk.control.stats().used_bytes == 0;
    wait_for_blocking(
        "the file's space to be freed",
        std::time::Duration::from_mins(1),
        is_freed,
    )
    .unwrap();
}

#[test]
#[ignore = "needs FUSE"]
fn directories_and_links_work() {
    let disk = TestMount::start(Options::default());
    fs::create_dir(disk.path("directory")).unwrap();
    for number in 0..1500 {
        disk.create(&format!("directory/a-rather-long-name-for-a-file-{number}"));
    }
    let error = fs::remove_dir(disk.path("directory")).unwrap_err();
    assert_eq!(error.kind(), ErrorKind::DirectoryNotEmpty);

    let mut names = BTreeSet::new();
    for entry in fs::read_dir(disk.path("directory")).unwrap() {
        let entry = entry.unwrap();
        assert!(entry.file_type().unwrap().is_file());
        fs::remove_file(entry.path()).unwrap();
        names.insert(entry.file_name());
    }
    assert_eq!(
        names.len(),
        1500,
        "removing entries should not disturb the listing"
    );
    fs::remove_dir(disk.path("directory")).unwrap();
    assert!(fs::remove_file(disk.path("directory")).is_err());

    symlink("target", disk.path("link")).unwrap();
    assert_eq!(
        fs::read_link(disk.path("link")).unwrap().to_str(),
        Some("target")
    );
    disk.create("target").write_all(b"through").unwrap();
    assert_eq!(disk.read("link").unwrap(), b"through");

    let long = "x".repeat(256);
    assert!(File::create(disk.path(&long)).is_err());
    File::create(disk.path(&long[1..])).unwrap();
}

#[test]
#[ignore = "needs FUSE"]
fn modes_and_times_are_kept() {
    let disk = TestMount::start(Options::default());
    let file = OpenOptions::new()
        .create_new(true)
        .write(true)
        .mode(0o700) // not the default, and no usual umask changes it
        .open(disk.path("file"))
        .unwrap();
    assert_eq!(file.metadata().unwrap().mode() & 0o7777, 0o700);

    fs::set_permissions(disk.path("file"), Permissions::from_mode(0o400)).unwrap();
    file.sync_all().unwrap();
    disk.sync_root();
    disk.control.reboot(Survival::Drop, 0);
    let metadata = fs::metadata(disk.path("file")).unwrap();
    assert_eq!(metadata.mode() & 0o7777, 0o400);

    let timestamp = std::time::UNIX_EPOCH + std::time::Duration::from_secs(1_000_000_000);
    File::options()
        .append(true)
        .open(disk.path("file"))
        .or_else(|_| File::open(disk.path("file")))
        .unwrap()
        .set_modified(timestamp)
        .unwrap();
    assert_eq!(
        fs::metadata(disk.path("file")).unwrap().modified().unwrap(),
        timestamp
    );

    // Make the file writable, or the kernel would reject a non-root user before lossyfs could.
    fs::set_permissions(disk.path("file"), Permissions::from_mode(0o600)).unwrap();
    let error = rustix::fs::setxattr(
        disk.path("file"),
        "user.name",
        b"value",
        rustix::fs::XattrFlags::empty(),
    );
    assert_eq!(error.unwrap_err(), Errno::OPNOTSUPP);

    let device = rustix::fs::mknodat(
        File::open(disk.root()).unwrap(),
        "device",
        rustix::fs::FileType::BlockDevice,
        Mode::from_raw_mode(0o600),
        0,
    );
    assert_eq!(device.unwrap_err(), Errno::PERM);
}

#[test]
#[ignore = "needs FUSE"]
fn a_file_lock_is_released_when_its_process_exits() {
    let disk = TestMount::start(Options::default());
    for target in [disk.root().to_owned(), disk.path("lock")] {
        if target != disk.root() {
            File::create(&target).unwrap();
        }

        // The child prints a line once it has the lock, and holds the lock until it exits.
        let mut holder = Command::new("flock")
            .arg("--no-fork")
            .arg(&target)
            .args(["sh", "-c", "echo locked; exec cat"])
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .spawn()
            .unwrap();
        let mut output = [0; 7];
        holder
            .stdout
            .as_mut()
            .unwrap()
            .read_exact(&mut output)
            .unwrap();
        assert_eq!(&output, b"locked\n");

        let file = File::open(&target).unwrap();
        std::assert_matches!(file.try_lock(), Err(TryLockError::WouldBlock));

        holder.kill().unwrap();
        holder.wait().unwrap();
        file.try_lock().unwrap();
        let second = File::open(&target).unwrap();
        std::assert_matches!(second.try_lock(), Err(TryLockError::WouldBlock));
    }
}

#[test]
#[ignore = "needs FUSE"]
fn a_unix_socket_works() {
    let disk = TestMount::start(Options::default());
    let path = disk.path("admin.sock");
    let listener = UnixListener::bind(&path).unwrap();
    fs::set_permissions(&path, Permissions::from_mode(0o600)).unwrap();
    let metadata = fs::symlink_metadata(&path).unwrap();
    assert!(metadata.file_type().is_socket());
    assert_eq!(metadata.mode() & 0o777, 0o600);

    let mut client = UnixStream::connect(&path).unwrap();
    client.write_all(b"x").unwrap();
    let (mut server, _) = listener.accept().unwrap();
    server.read_exact(&mut [0]).unwrap();

    disk.sync_root();
    drop((listener, client, server));
    // As on a real disk, the socket file survives a power cut, but its listener does not.
    disk.control.reboot(Survival::Drop, 0);
    let refused = UnixStream::connect(&path).unwrap_err();
    assert_eq!(refused.kind(), ErrorKind::ConnectionRefused);

    fs::remove_file(&path).unwrap();
    UnixListener::bind(&path).unwrap();
}

/// Executing a program maps it into memory, which tests `mmap` without unsafe code.
#[test]
#[ignore = "needs FUSE"]
fn a_mapped_file_shows_no_old_pages_after_a_power_cut() {
    let disk = TestMount::start(Options::default());
    let run = || {
        loop {
            match Command::new(disk.path("program")).status() {
                // A child process of another test may still have the new file open for writing.
                Err(busy) if busy.kind() == ErrorKind::ExecutableFileBusy => {}
                result => return result,
            }
        }
    };

    for (source, expected) in [("/bin/true", 0), ("/bin/false", 1)] {
        fs::copy(source, disk.path("program")).unwrap();
        fs::set_permissions(disk.path("program"), Permissions::from_mode(0o755)).unwrap();
        assert_eq!(run().unwrap().code(), Some(expected));
        if expected == 0 {
            File::open(disk.path("program"))
                .unwrap()
                .sync_all()
                .unwrap();
            disk.sync_root();
        }
    }

    disk.control.reboot(Survival::Drop, 0);
    assert_eq!(
        run().unwrap().code(),
        Some(0),
        "the fsynced version of the program should run"
    );
}

#[test]
#[ignore = "needs FUSE"]
fn open_files_return_errors_after_unmounting() {
    let disk = TestMount::start(Options::default());
    let directory = tempfile::tempdir().unwrap();
    let mount = Mount::start(directory.path(), Options::default()).unwrap();
    let mut file = File::create(directory.path().join("file")).unwrap();
    file.write_all(b"bytes").unwrap();

    drop(mount);
    assert_eq!(
        fs::read_dir(directory.path()).unwrap().count(),
        0,
        "the empty mount point should be visible again"
    );
    assert!(file.write_all(b"more").is_err());
    assert!(file.sync_all().is_err());
    directory
        .close()
        .expect("the directory should no longer be a mount point");

    // Other mounts keep working.
    disk.create("others").write_all(b"unaffected").unwrap();
}
