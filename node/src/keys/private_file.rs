//! Reads files that contain secrets, refusing any that other users could read or replace.

use std::fs::{self, OpenOptions};
use std::io;
use std::os::unix::fs::{OpenOptionsExt as _, PermissionsExt as _};
use std::path::{Path, PathBuf};

use rustix::fs::OFlags;
use tezos::sanitize::shell_quote;
use zeroize::Zeroizing;

use super::error::damaged;
use crate::exit::{Exit, ExitError};
use crate::input;

pub(super) const GROUP_OR_OTHER_ACCESS: u32 = 0o077;
pub(super) const OTHER_ACCESS: u32 = 0o007;
const GROUP_OR_OTHER_WRITE: u32 = 0o022;

/// Reads a small regular file, provided that none of the `forbidden` permission bits are set.
pub(super) fn read(
    path: &Path,
    forbidden: u32,
    bytes_max: usize,
) -> Result<Zeroizing<Vec<u8>>, ExitError> {
    let unreadable = |error| {
        ExitError::io(format!(
            "cannot read {}: {error}; check its permissions and that its disk is mounted",
            path.display()
        ))
    };

    // Without O_NONBLOCK, opening a named pipe would wait for a writer.
    let file = OpenOptions::new()
        .read(true)
        .custom_flags(OFlags::NONBLOCK.bits().cast_signed())
        .open(path)
        .map_err(unreadable)?;

    // Inspect the open file rather than the path, so that it can't be swapped after the check.
    let metadata = file.metadata().map_err(unreadable)?;
    check_permissions(path, metadata.permissions().mode(), forbidden)?;
    if !metadata.is_file() {
        return Err(damaged(path, "it is not a regular file"));
    }

    input::read_bytes(file, bytes_max).map_err(|reason| damaged(path, &format!("it {reason}")))
}

/// Lists the files with the given extension in a key directory, sorted by name.
pub(super) fn list(dir: &Path, extension: &str) -> Result<Vec<PathBuf>, ExitError> {
    let unreadable = |error| unreadable_dir(dir, &error);

    // Anyone who can write to the directory can replace the files in it.
    let metadata = fs::metadata(dir).map_err(unreadable)?;
    check_permissions(dir, metadata.permissions().mode(), GROUP_OR_OTHER_WRITE)?;

    let mut files = Vec::new();
    for entry in fs::read_dir(dir).map_err(unreadable)? {
        let path = entry.map_err(unreadable)?.path();
        if path.extension().is_some_and(|found| found == extension) && !input::is_hidden(&path) {
            files.push(path);
        }
    }
    files.sort();
    Ok(files)
}

/// Fails if `mode` contains any of the `forbidden` permission bits.
pub(super) fn check_permissions(path: &Path, mode: u32, forbidden: u32) -> Result<(), ExitError> {
    if mode & forbidden == 0 {
        return Ok(());
    }

    let path = shell_quote(path);
    let mode = mode & 0o7777;
    let message =
        format!("other users can access {path} (mode {mode:04o}); run `chmod go-rwx {path}`");
    Err(ExitError::new(Exit::Config, message))
}

fn unreadable_dir(dir: &Path, error: &io::Error) -> ExitError {
    let dir = dir.display();
    if error.kind() != io::ErrorKind::NotFound {
        return ExitError::new(Exit::Io, format!("cannot read {dir}: {error}"));
    }

    let message = format!(
        "the key directory {dir} does not exist; mount its disk, or create it with `quorate init`"
    );
    ExitError::new(Exit::Config, message)
}
