//! Creates, replaces and fsyncs files.

pub mod durability;
mod mount;

use std::{
    fs::{self, File, OpenOptions},
    io::{self, Read as _, Write as _},
    os::unix::fs::{DirBuilderExt as _, FileExt as _, MetadataExt as _, OpenOptionsExt as _},
    path::{Path, PathBuf},
};

use rustix::process::geteuid;
use tezos::printed::shell;

/// The exit code of a process whose disk failed (`EX_IOERR`).
pub const EXIT_IO: u8 = 74;

/// Ends the process with [`EXIT_IO`].
///
/// **Invariant:** after a failed fsync or write, nothing is retried or acknowledged. The kernel
/// drops the unwritten pages and reports success the next time, so only a new process can know what
/// is on the disk.
#[expect(
    clippy::exit,
    reason = "no acknowledgement may leave after a failed fsync"
)]
pub fn exit_on_io_error(what: &str, path: &Path, error: &dyn std::error::Error) -> ! {
    let path = path.display();
    // Not through `tracing`, which may write after this process has ended.
    writeln!(
        io::stderr(),
        "quorate: {what} failed at {path}: {error}; stopping with exit code {EXIT_IO}"
    )
    .ok();
    std::process::exit(EXIT_IO.into())
}

/// Replaces a file in one step: write `<name>.new`, fsync, rename, fsync the directory. After a
/// crash at any point, the old or the new content is complete. The mode is 0600. A failed fsync
/// ends the process.
pub fn write_atomically(path: &Path, pieces: &[&[u8]]) -> io::Result<()> {
    let staged = staged(path);
    // What has this name already may be a link, or have another owner or mode.
    let create = || {
        OpenOptions::new()
            .write(true)
            .create_new(true)
            .mode(0o600)
            .open(&staged)
    };
    let mut file = create()
        .or_else(|error| match error.kind() == io::ErrorKind::AlreadyExists {
            true => fs::remove_file(&staged).and_then(|()| create()),
            false => Err(error),
        })
        .map_err(|error| at(&staged, error))?;
    for piece in pieces {
        file.write_all(piece).map_err(|error| at(&staged, error))?;
    }
    sync(&file, &staged);
    rename(&staged, path)
}

/// Overwrites part of a file in place and syncs it. A power cut can leave anything in that range. A
/// failed fsync ends the process.
///
/// Returns `false` without writing unless the file can be opened and contains exactly `expected`.
/// The file could have been deleted or restored from a copy, in which case the caller must replace it.
pub(crate) fn overwrite(
    path: &Path,
    expected: &[u8],
    offset: usize,
    bytes: &[u8],
) -> io::Result<bool> {
    let Ok(mut file) = OpenOptions::new().read(true).write(true).open(path) else {
        return Ok(false);
    };
    let mut found = Vec::new();
    file.read_to_end(&mut found)
        .map_err(|error| at(path, error))?;
    if found != expected {
        return Ok(false);
    }

    let offset = u64::try_from(offset).map_err(io::Error::other)?;
    file.write_all_at(bytes, offset)
        .map_err(|error| at(path, error))?;
    if let Err(error) = file.sync_data() {
        exit_on_io_error("fsync", path, &error);
    }
    Ok(true)
}

/// Renames a file or directory on the same disk, and fsyncs both directories. A failed fsync ends the
/// process.
pub fn rename(from: &Path, to: &Path) -> io::Result<()> {
    #[expect(
        clippy::disallowed_methods,
        reason = "this is the function it points to"
    )]
    fs::rename(from, to).map_err(|error| at(to, error))?;
    sync_dir(parent(to))?;
    match parent(from) == parent(to) {
        true => Ok(()),
        false => sync_dir(parent(from)),
    }
}

/// Returns whether there is a file or directory.
///
/// # Errors
/// Returns an error if that cannot be found out. It must not mean that there is none.
pub fn exists(path: &Path) -> io::Result<bool> {
    fs::exists(path).map_err(|error| at(path, error))
}

/// Removes a file, or a directory with everything in it, if there is one.
pub fn remove(path: &Path) -> io::Result<()> {
    let removed = match fs::symlink_metadata(path) {
        Ok(found) if found.is_dir() => fs::remove_dir_all(path),
        Ok(_) => fs::remove_file(path),
        Err(error) => Err(error),
    };
    match removed {
        Err(error) if error.kind() != io::ErrorKind::NotFound => Err(at(path, error)),
        Ok(()) | Err(_) => Ok(()),
    }
}

/// Copies the files of a directory, without a sync.
pub fn copy_files(from: &Path, to: &Path) -> io::Result<()> {
    fs::create_dir(to).map_err(|error| at(to, error))?;
    for entry in fs::read_dir(from).map_err(|error| at(from, error))? {
        let entry = entry?;
        let copy = to.join(entry.file_name());
        fs::copy(entry.path(), &copy).map_err(|error| at(&copy, error))?;
    }
    Ok(())
}

/// Returns the first of the paths `<start>1`, `<start>2` and so on that does not exist.
#[must_use]
pub fn free_path(start: &Path) -> PathBuf {
    let mut number = 0_u64;
    loop {
        number = number.saturating_add(1);
        let mut path = start.as_os_str().to_owned();
        path.push(number.to_string());
        let path = PathBuf::from(path);
        if path.symlink_metadata().is_err() {
            return path;
        }
    }
}

/// Fsyncs an existing file and its directory. What was read from it may have been only in the page
/// cache of a killed process. A failed fsync ends the process.
pub fn sync_file(path: &Path) -> io::Result<()> {
    sync(&File::open(path).map_err(|error| at(path, error))?, path);
    sync_dir(parent(path))
}

/// Cuts a file to its first `length` bytes and fsyncs it. A failed fsync ends the process.
pub fn truncate(path: &Path, length: u64) -> io::Result<()> {
    let file = OpenOptions::new()
        .write(true)
        .open(path)
        .map_err(|error| at(path, error))?;
    file.set_len(length).map_err(|error| at(path, error))?;
    sync(&file, path);
    Ok(())
}

/// Fsyncs a directory, so that the names in it survive a power cut. A failed fsync ends the
/// process.
pub fn sync_dir(path: &Path) -> io::Result<()> {
    sync(&File::open(path).map_err(|error| at(path, error))?, path);
    Ok(())
}

/// Creates a directory (mode 0700) with all missing parents, and fsyncs every directory up to the
/// root. RocksDB does not fsync the parent of its own directory.
pub fn create_dir(path: &Path) -> io::Result<()> {
    fs::DirBuilder::new()
        .recursive(true)
        .mode(0o700)
        .create(path)
        .map_err(|error| at(path, error))?;
    sync_ancestors(path)
}

/// Fsyncs a directory and all its parents on the same device that this user may open.
pub fn sync_ancestors(path: &Path) -> io::Result<()> {
    let whole = path.canonicalize().map_err(|error| at(path, error))?;
    let device = fs::metadata(&whole)
        .map_err(|error| at(&whole, error))?
        .dev();
    for dir in whole.ancestors() {
        let same = fs::metadata(dir).is_ok_and(|metadata| metadata.dev() == device);
        match File::open(dir) {
            Ok(file) if same => sync(&file, dir),
            Err(error) if same && error.kind() != io::ErrorKind::PermissionDenied => {
                return Err(at(dir, error));
            }
            Ok(_) | Err(_) => break,
        }
    }
    Ok(())
}

/// Returns the temporary name that [`write_atomically`] uses. A file with this name is left after a
/// crash, and never read.
#[must_use]
pub fn staged(path: &Path) -> PathBuf {
    let mut name = path.file_name().unwrap_or_default().to_os_string();
    name.push(".new");
    path.with_file_name(name)
}

/// Adds the path to an error of the file system, which has none, and what to do.
#[must_use]
pub fn at(path: &Path, error: io::Error) -> io::Error {
    let text = format!(
        "{}: {error}; {}",
        path.display(),
        advice(parent(path), error.kind())
    );
    io::Error::new(error.kind(), text)
}

/// Returns what to do after an error in a directory.
fn advice(dir: &Path, kind: io::ErrorKind) -> String {
    let is_own = || fs::metadata(dir).is_ok_and(|dir| dir.uid() == geteuid().as_raw());
    let dir = shell(dir);
    if kind == io::ErrorKind::PermissionDenied && is_own() {
        return format!("another user has created it: run `sudo chown -R --reference={dir} {dir}`");
    }
    if kind == io::ErrorKind::ReadOnlyFilesystem {
        return format!(
            "mount this disk writable. If it is, systemd protects it from this node: run `systemctl edit \
             quorate`, and add the lines `[Service]` and `ReadWritePaths=-{dir}`"
        );
    }
    let known = [
        (io::ErrorKind::NotFound, "check that its disk is mounted"),
        (io::ErrorKind::StorageFull, "make room on this disk"),
        (
            io::ErrorKind::QuotaExceeded,
            "make room, or raise the quota",
        ),
        (
            io::ErrorKind::PermissionDenied,
            "run this as the user who owns it",
        ),
    ];
    let found = known.into_iter().find(|(known, _)| *known == kind);
    let advice = found.map_or("check this disk with `dmesg`", |(_, advice)| advice);
    advice.to_owned()
}

fn sync(file: &File, path: &Path) {
    if let Err(error) = file.sync_all() {
        exit_on_io_error("fsync", path, &error);
    }
}

fn parent(path: &Path) -> &Path {
    match path.parent() {
        Some(parent) if !parent.as_os_str().is_empty() => parent,
        Some(_) | None => Path::new("."),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_atomic_write_replaces_the_file_and_leaves_no_temporary_file() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("file");
        write_atomically(&path, &[b"one"]).unwrap();
        write_atomically(&path, &[b"tw", b"o"]).unwrap();
        assert_eq!(fs::read(&path).unwrap(), b"two");
        assert!(!staged(&path).exists());
    }
}
