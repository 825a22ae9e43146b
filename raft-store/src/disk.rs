//! Crash-safe file operations, with errors that name the path and suggest a fix.
//!
//! Unless it says otherwise, no function returns after a failed fsync: see [`exit_on_io_error`].

pub mod durability;
mod error;
pub mod mount;

use std::{
    fs::{self, DirEntry, File, OpenOptions},
    io::{self, Read as _, Write as _},
    os::unix::fs::{DirBuilderExt as _, FileExt as _, MetadataExt as _, OpenOptionsExt as _},
    path::{Path, PathBuf},
};

use rustix::fs::{Advice, fadvise};

pub use self::error::FileError;

/// The exit code of a process whose disk failed (`EX_IOERR`).
pub const EXIT_IO: u8 = 74;

/// Reports a failed disk operation and exits with [`EXIT_IO`].
///
/// **Invariant:** nothing is retried or acknowledged after a failed write or fsync. The kernel can
/// discard the unwritten pages and report success for the next fsync, so this process can no longer
/// know what is on the disk.
#[expect(
    clippy::exit,
    reason = "no acknowledgement may leave after a failed fsync"
)]
pub fn exit_on_io_error(operation: &str, path: &Path, error: &dyn std::error::Error) -> ! {
    let path = path.display();
    // Bypass `tracing`, whose background thread might not write the line before we exit.
    writeln!(
        io::stderr(),
        "quorate: {operation} failed at {path}: {error}; exiting with code {EXIT_IO}"
    )
    .ok();
    std::process::exit(EXIT_IO.into())
}

/// Durably replaces a file with the concatenation of `pieces`, and gives it mode 0600. A crash at
/// any point leaves either the old or the new contents.
pub fn write_atomically(path: &Path, pieces: &[&[u8]]) -> Result<(), FileError> {
    let (file, staged) = stage(path, pieces)?;
    sync(&file, &staged);
    rename(&staged, path)
}

/// Like [`write_atomically`], but returns after a failed fsync. It can safely be repeated, because
/// each call writes a new file.
pub(crate) fn try_write_atomically(path: &Path, content: &[u8]) -> Result<(), FileError> {
    let (file, staged) = stage(path, &[content])?;

    #[expect(clippy::disallowed_methods, reason = "the directory is synced next")]
    file.sync_all()
        .and_then(|()| fs::rename(staged, path))
        .and_then(|()| File::open(parent(path))?.sync_all())
        .map_err(FileError::at(path))
}

/// Writes the temporary file that will replace `path`, without syncing it.
fn stage(path: &Path, pieces: &[&[u8]]) -> Result<(File, PathBuf), FileError> {
    let staged = staging_path(path);
    let mut file = create_private(&staged).map_err(FileError::at(&staged))?;
    for piece in pieces {
        file.write_all(piece).map_err(FileError::at(&staged))?;
    }
    Ok((file, staged))
}

/// Creates a file that only this user can access. An existing file is removed rather than reused,
/// because it could be a link or have a different owner or mode.
fn create_private(path: &Path) -> io::Result<File> {
    let mut options = OpenOptions::new();
    options.write(true).create_new(true).mode(0o600);

    match options.open(path) {
        Err(error) if error.kind() == io::ErrorKind::AlreadyExists => {
            fs::remove_file(path)?;
            options.open(path)
        }
        result => result,
    }
}

/// Overwrites part of a file in place and syncs it. A power cut can leave anything in that range.
///
/// Returns `false` without writing unless the file can be opened and contains exactly `expected`.
/// The file could have been deleted or restored from a copy, in which case the caller must replace
/// it. The same applies after an error, which can be a failed fsync.
pub(crate) fn overwrite(
    path: &Path,
    expected: &[u8],
    offset: usize,
    bytes: &[u8],
) -> Result<bool, FileError> {
    let Ok(mut file) = OpenOptions::new().read(true).write(true).open(path) else {
        return Ok(false);
    };
    let mut found = Vec::new();
    file.read_to_end(&mut found).map_err(FileError::at(path))?;
    if found != expected {
        return Ok(false);
    }

    let offset = u64::try_from(offset)
        .map_err(io::Error::other)
        .map_err(FileError::at(path))?;
    file.write_all_at(bytes, offset)
        .and_then(|()| file.sync_data())
        .map_err(FileError::at(path))?;
    Ok(true)
}

/// Durably renames a file or directory within one file system.
pub fn rename(from: &Path, to: &Path) -> Result<(), FileError> {
    #[expect(
        clippy::disallowed_methods,
        reason = "this is the durable wrapper around `fs::rename`"
    )]
    fs::rename(from, to).map_err(FileError::at(to))?;

    sync_dir(parent(to))?;
    if parent(from) != parent(to) {
        sync_dir(parent(from))?;
    }
    Ok(())
}

/// Returns whether `path` exists. Unlike [`Path::exists`], this doesn't mistake an error for
/// absence.
pub fn exists(path: &Path) -> Result<bool, FileError> {
    fs::exists(path).map_err(FileError::at(path))
}

/// Removes a file or a directory tree, and succeeds if it doesn't exist.
pub fn remove(path: &Path) -> Result<(), FileError> {
    let removed = match fs::symlink_metadata(path) {
        Ok(found) if found.is_dir() => fs::remove_dir_all(path),
        Ok(_) => fs::remove_file(path),
        Err(error) => Err(error),
    };
    match removed {
        Err(error) if error.kind() != io::ErrorKind::NotFound => Err(FileError::new(path, error)),
        Ok(()) | Err(_) => Ok(()),
    }
}

/// Returns the entries of a directory, in no particular order.
pub fn list(dir: &Path) -> Result<Vec<DirEntry>, FileError> {
    fs::read_dir(dir)
        .and_then(Iterator::collect)
        .map_err(FileError::at(dir))
}

/// Copies the files in `from` to the new directory `to`, without syncing them.
pub fn copy_files(from: &Path, to: &Path) -> Result<(), FileError> {
    fs::create_dir(to).map_err(FileError::at(to))?;
    for entry in list(from)? {
        let copy = to.join(entry.file_name());
        fs::copy(entry.path(), &copy).map_err(FileError::at(&copy))?;
    }
    Ok(())
}

/// Drops a file, or the files in a directory, from the page cache, so that the next read tests the
/// disk. Any error is left for that read to report.
pub fn evict_from_cache(path: &Path) {
    let entries = fs::read_dir(path).into_iter().flatten().flatten();
    for path in entries.map(|entry| entry.path()).chain([path.to_owned()]) {
        if has_content(&path)
            && let Ok(file) = File::open(&path)
        {
            fadvise(file, 0, None, Advice::DontNeed).ok();
        }
    }
}

/// Returns whether `path` is a regular file that isn't empty. Check this before opening an
/// arbitrary file in the database, because closing RocksDB's empty `LOCK` would release its lock.
pub(crate) fn has_content(path: &Path) -> bool {
    fs::metadata(path).is_ok_and(|found| found.is_file() && found.len() > 0)
}

/// Returns the first of `<prefix>1`, `<prefix>2` and so on that doesn't exist.
#[must_use]
pub fn first_unused_path(prefix: &Path) -> PathBuf {
    let mut number = 0_u64;
    loop {
        number = number.saturating_add(1);
        let mut path = prefix.as_os_str().to_owned();
        path.push(number.to_string());
        let path = PathBuf::from(path);
        if path.symlink_metadata().is_err() {
            return path;
        }
    }
}

/// Fsyncs an existing file and its directory. Call this before relying on a file that a killed
/// process could have left only in the page cache.
pub fn sync_file(path: &Path) -> Result<(), FileError> {
    sync(&File::open(path).map_err(FileError::at(path))?, path);
    sync_dir(parent(path))
}

/// Durably truncates a file to `length` bytes.
pub fn truncate(path: &Path, length: u64) -> Result<(), FileError> {
    let file = OpenOptions::new()
        .write(true)
        .open(path)
        .map_err(FileError::at(path))?;
    file.set_len(length).map_err(FileError::at(path))?;
    sync(&file, path);
    Ok(())
}

/// Fsyncs a directory, so that its entries survive a power cut.
pub fn sync_dir(path: &Path) -> Result<(), FileError> {
    sync(&File::open(path).map_err(FileError::at(path))?, path);
    Ok(())
}

/// Durably creates a directory and any missing parents, with mode 0700.
pub fn create_dir(path: &Path) -> Result<(), FileError> {
    fs::DirBuilder::new()
        .recursive(true)
        .mode(0o700)
        .create(path)
        .map_err(FileError::at(path))?;
    sync_ancestors(path)
}

/// Fsyncs a directory and its ancestors, up to the mount point or the first one that this user
/// can't open. RocksDB, for example, syncs its own directory but not the entry in the parent.
pub fn sync_ancestors(path: &Path) -> Result<(), FileError> {
    let absolute = path.canonicalize().map_err(FileError::at(path))?;
    let device = fs::metadata(&absolute)
        .map_err(FileError::at(&absolute))?
        .dev();

    for dir in absolute.ancestors() {
        if !fs::metadata(dir).is_ok_and(|metadata| metadata.dev() == device) {
            break;
        }
        match File::open(dir) {
            Ok(file) => sync(&file, dir),
            Err(error) if error.kind() == io::ErrorKind::PermissionDenied => break,
            Err(error) => return Err(FileError::new(dir, error)),
        }
    }
    Ok(())
}

/// Returns the temporary path that [`write_atomically`] uses. A crash can leave a file there, but
/// it is never read.
#[must_use]
pub fn staging_path(path: &Path) -> PathBuf {
    let mut name = path.file_name().unwrap_or_default().to_os_string();
    name.push(".new");
    path.with_file_name(name)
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
        assert!(!staging_path(&path).exists());
    }
}
